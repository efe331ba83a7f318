"""A server writes each outline after its acknowledgement, but in the same turn."""

from tests.lifecycle.clusters import OK, founded, leads


def test_a_node_that_is_killed_after_a_write_has_its_outline():
    with founded() as (site, *hosts):
        leader, follower, other = sorted(hosts, key=lambda host: not leads(host))
        site.kill(other)  # so that the write needs both others
        outlines = [max(host.directory.glob("outline-*")) for host in (leader, follower)]
        sizes = [path.stat().st_size for path in outlines]
        assert site.redis(leader, "SET a 1") == OK
        site.kill(follower)
        site.kill(leader)
        assert all(path.stat().st_size > size for path, size in zip(outlines, sizes, strict=True))

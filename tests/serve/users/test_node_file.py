"""`[users]`, `insecure` and the warnings about a lone password."""

import pytest

from concur.errors import BadInput
from concur.serve.config import read
from concur.serve.lifecycle.preflight import check_security
from tests.serve.users.clusters import Guarded, entry, run

PEERS = {"peer_password_file": "peers.password"}


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"users": {"app": entry("app", "root")}}, r"users\.app\.role: Invalid enum value 'root'"),
        ({"users": {"app": {"password_file": "p"}}}, r"users\.app: .* `role`"),
        ({"users": {"app": {"role": "read"}}}, "expected a password_file, or the name"),
        ({"users": {"app": {"role": "read", "password": "secret-"}}}, "unknown field 'password'"),
        ({"users": {"app": {"role": "read", "certificate": "app"}}}, "has no TLS"),
        ({"users": {"app": entry("app", "read", groups=["x"])}}, "expected some of default"),
        ({"users": {"app": entry("app", "read", groups=[])}}, "expected some of default"),
        ({"users": {"a": entry("a", "read")}}, "has the name of a node"),
        ({"security": {}}, "nodes need a credential too"),
        ({"security": PEERS | {"password_file": "p"}}, "a user named default"),
        ({"security": PEERS | {"certificate": "c"}}, "both peer_password_file and a certificate"),
        ({"security": PEERS | {"insecure": ["http"]}}, r"security\.insecure\[0\]"),
    ],
)
def test_a_bad_file_gets_one_line(tmp_path, changes, why):
    with pytest.raises(BadInput, match=why) as caught:
        read(Guarded(tmp_path, **changes).file, node="a")
    assert "\n" not in str(caught.value)
    assert "secret-" not in str(caught.value)


@pytest.mark.parametrize(
    ("file", "why"), [("peers.password", "could act as a node"), ("missing", "No such file")]
)
def test_a_new_node_does_not_start_with_an_unusable_password(tmp_path, file, why):
    async def main():
        await Guarded(tmp_path, users={"app": {"role": "read", "password_file": file}}).launch("a")

    with pytest.raises(BadInput, match=why):
        run(main())


@pytest.mark.parametrize("users", [None, {}])
@pytest.mark.parametrize("exposed", ["peers", "redis", "etcd", "admin"])
def test_insecure_opens_only_the_listeners_that_it_names(tmp_path, users, exposed):
    def check(insecure):
        security, listen = PEERS | {"insecure": insecure}, {exposed: "0.0.0.0:1"}
        file = Guarded(tmp_path, users=users, security=security, listen=listen).file
        check_security(read(file, node="a"))

    check(True)
    check([exposed])
    with pytest.raises(BadInput, match=rf'insecure = \["{exposed}"\]'):
        check([name for name in ("peers", "redis", "etcd", "admin") if name != exposed])


def test_a_lone_password_gets_a_warning_for_each_other_listener(tmp_path, caplog):
    async def main():
        async with Guarded(tmp_path, users=None, security={"password_file": "peers.password"}):
            pass

    run(main())
    lines = [r.getMessage() for r in caplog.records if r.levelname == "WARNING"]
    uncovered = [line.split()[7] for line in lines if line.startswith("the password does not")]
    assert uncovered == ["peers", "admin"]

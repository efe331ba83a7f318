"""The options with which `concur status` and `concur admin` act as a user."""

import asyncio

import pytest

from concur.cli.cluster.endpoints import Nodes
from concur.errors import BadInput
from tests.serve.users.clusters import NOTHING, Guarded, entry, run


def test_a_password_or_a_certificate_replaces_the_token(tmp_path, authority):
    users = {"read": entry("read"), "ops": {"role": "admin", "certificate": "ops"}}
    certificate, key, _ = authority.certify("ops")

    def statuses(address, **options):
        given = {"addresses": [f"https://{address}"], "authority": authority.file} | options
        [endpoint] = Nodes(**NOTHING | given).find()
        return [endpoint.request(*line.split())[0] for line in ("GET /status", "POST /snapshot")]

    async def main():
        async with Guarded(tmp_path, authority=authority, users=users) as cluster:
            for options, expected in (
                ({}, [401, 401]),
                ({"user": "read", "password_file": tmp_path / "read.password"}, [200, 403]),
                ({"certificate": certificate, "key": key}, [200, 200]),
            ):
                address = cluster["a"].addresses["admin"]
                assert await asyncio.to_thread(statuses, address, **options) == expected

    run(main())


@pytest.mark.parametrize(
    ("names", "why"),
    [
        (["user"], "--user and --password-file together"),
        (["key"], "--certificate and --key together"),
        (["certificate", "key"], "expected an https:// address"),
        (["certificate", "key", "token_file"], "either a token or a user"),
    ],
)
def test_incomplete_options_are_refused(names, why):
    with pytest.raises(BadInput, match=why):
        Nodes(**NOTHING | {"addresses": ["127.0.0.1:1"]} | dict.fromkeys(names, "x")).find()

"""Nodes, Python clients, `status`, `admin` and `bench` accept the same certificates."""

import asyncio
import re
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from concur.machines.redis import Get, Set
from concur.protocols.raft import Raft
from concur.serve.client import AsyncClient
from concur.serve.config import Security
from concur.serve.load.target import server_info, target
from concur.serve.ops.readiness import Readiness
from tests.cli.helpers import concur
from tests.serve.servers import Nodes
from tests.serve.sites import playing_on

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="needs the openssl command")

DOCS = Path(__file__).parents[2] / "docs" / "cluster.md"
(RECIPE,) = re.findall(r"```sh\n(umask.*?)```", DOCS.read_text("utf-8"), re.DOTALL)
MINIMAL = re.sub(r'-addext "[^"]*"|,DNS:db\$i,IP:127.0.0.1', "", RECIPE)
"""An authority from plain `openssl req -x509`, and certificates that name no host."""


@pytest.mark.parametrize("recipe", [RECIPE, MINIMAL], ids=["documented", "minimal"])
def test_every_client_accepts_the_certificates(tmp_path, monkeypatch, recipe):
    subprocess.run(["sh", "-ec", recipe], cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.chdir(tmp_path)
    password, token = (Path(name).read_text().strip() for name in ("password", "token"))

    async def run(*arguments):
        done = await asyncio.to_thread(concur, *arguments)
        assert done.exit_code == 0, done.output

    async def use(server):
        admin = f"https://{server.addresses['admin']}"
        redis = f"rediss://:{password}@{server.addresses['redis']}"
        tls = ("client.pem", "client.key", "ca.pem")
        async with await AsyncClient.connect(admin, tls=tls, token=token) as client:
            await client.propose(Set(b"x", b"1"))
            assert await client.read(Get(b"x")) == b"1"
        while await Readiness(server).why_not():
            await asyncio.sleep(0.01)
        await run("status", admin, "--authority", "ca.pem")
        await run("admin", "snapshot", admin, "--authority", "ca.pem", "--token-file", "token")
        load = ("--seconds", "0.1", "--warmup", "0", "--connections", "1", "--keys", "1")
        await run("bench", redis, "--ca", "ca.pem", *load)
        if recipe is RECIPE:  # other clients compare host names, and may verify strictly
            strict = ssl.create_default_context(cafile="ca.pem")
            strict.verify_flags |= ssl.VERIFY_X509_STRICT
            assert (await server_info(target(redis), strict))["node"] == "r1"

    async def main():
        cluster = Nodes(tmp_path / "cluster", Raft(), 3, "redis")
        cluster.configs = [
            replace(
                config,
                base=str(tmp_path),
                directory=f"cluster/{config.node}/storage",
                security=Security(
                    f"{config.node}.pem", f"{config.node}.key", "ca.pem", "password", "token"
                ),
            )
            for config in cluster.configs
        ]
        try:
            for name in ("r3", "r2", "r1"):
                await cluster.start(name)
            await use(cluster.servers["r1"])
        finally:
            for name in list(cluster.servers):
                await cluster.crash(name)

    playing_on("asyncio")(main)

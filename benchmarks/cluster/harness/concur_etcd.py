"""Concur as a system under test that serves etcd's API."""

import tomllib

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.etcd_wire import EtcdWire
from benchmarks.cluster.harness.system import HOST, http_get
from concur._internal.text import toml_text
from concur.serve import local


class ConcurEtcd(ConcurSystem):
    """A cluster with the settings of `concur up` and the `coordination` machine."""

    wire = EtcdWire

    def prepare(self) -> None:
        self.configs = local.make(
            self.folder, self.protocol, self.replicas, "coordination", 0, named=self.named
        )
        self.about += f" ({self.configs[0].parameters})"
        self.endpoints = [(HOST, port) for port in local.free_ports(self.replicas)]
        for config, (host, port) in zip(self.configs, self.endpoints, strict=True):
            path = self.folder / config.node / "node.toml"
            values = tomllib.loads(path.read_text())
            values["listen"]["etcd"] = f"{host}:{port}"
            path.write_text(toml_text(values))

    def serves_read(self, index: int) -> bool:
        return http_get(self.endpoints[index][1], "/v3/kv/range", '{"key": "LQ=="}') is not None

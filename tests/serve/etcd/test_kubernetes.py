"""An unmodified kube-apiserver keeps its objects and its watches through faults and a restore."""

import json

import pytest

from tests.polling import until
from tests.serve.etcd.deployment import deployed, needs
from tests.serve.etcd.kubernetes import (
    CREATE,
    DELETE,
    Watch,
    api_server,
    patch,
)

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("processes"),
    needs("kube-apiserver", "kubectl", "etcdctl"),
]
OBJECTS = [f"object-{number:04}" for number in range(1000)]


@pytest.mark.parametrize(
    ("tls", "cache"), [(True, "true"), (False, "false")], ids=["tls-cached", "plain-uncached"]
)
def test_objects_and_watches_survive_faults_switches_and_a_restore(tmp_path, tls, cache):
    """Without its cache, kube-apiserver passes every page and every watch on to the store."""

    def kill_the_leader():
        cluster.kill(leader := cluster.leader())
        cluster.leader()
        cluster.start(leader)

    def switch(protocol):
        cluster.admin("switch", protocol)
        name = next(iter(cluster.processes))
        until(lambda: until(lambda: cluster.status(name))["chain"][-1]["loglet"] == protocol)

    backup = tmp_path / "apps.backup"
    flags = f"--watch-cache={cache}", "--etcd-compaction-interval=0"  # a continue token must last
    with (
        deployed(tmp_path, "virtual-log", tls) as cluster,
        api_server(tmp_path, cluster, *flags) as kubectl,
    ):
        with Watch(kubectl) as watch:
            kubectl.change(CREATE, OBJECTS, kill_the_leader)
            assert kubectl.states() == dict.fromkeys(OBJECTS, "new")
            first = json.loads(kubectl.page(limit=100))

            kubectl.change(patch("a"), OBJECTS, lambda: cluster.replace(cluster.leader(), "db4"))
            assert kubectl.states() == dict.fromkeys(OBJECTS, "a")
            kubectl.change(patch("b"), OBJECTS, lambda: switch("multi-paxos"))
            assert kubectl.states() == dict.fromkeys(OBJECTS, "b")
            cluster.admin("backup", str(backup))
            kubectl.change(DELETE, OBJECTS, lambda: switch("epaxos"))
            assert kubectl.states() == {}

            rest = json.loads(kubectl.page(**{"continue": first["metadata"]["continue"]}))
            listed = [(i["metadata"]["name"], i["data"]["state"]) for i in rest["items"]]
            assert listed == [(name, "new") for name in OBJECTS[100:]]
            kubectl.change(CREATE, ["last"])
            life = [("ADDED", "new"), ("MODIFIED", "a"), ("MODIFIED", "b"), ("DELETED", "b")]
            assert watch.histories("last") == dict.fromkeys(OBJECTS, life)

        # kube-apiserver keeps running. Its watches find their revisions compacted, and list again.
        cluster.kill(*(names := list(cluster.processes)))
        cluster.found(names, backup)
        until(lambda: kubectl.page(resourceVersion=0).count('"state":"b"') == len(OBJECTS))
        assert kubectl.states() == dict.fromkeys(OBJECTS, "b")
        with Watch(kubectl) as watch:
            kubectl.change(DELETE, OBJECTS[:100])
            kubectl.change(CREATE, ["last"])
            assert watch.histories("last") == dict.fromkeys(OBJECTS[:100], life[-1:])


def test_kubernetes_continues_when_the_store_compacts_first_or_is_full(tmp_path):
    def is_compacted(revision):
        return not cluster.etcdctl("get", "x", f"--rev={revision}") and cluster.etcdctl("get", "x")

    flags = "--watch-cache=false", "--etcd-compaction-interval=20s"
    with deployed(tmp_path) as cluster, api_server(tmp_path, cluster, *flags) as kubectl:
        cluster.admin("limits", "--history-revisions", "100")
        with Watch(kubectl) as watch:
            kubectl.change(CREATE, OBJECTS[:10])
            token = json.loads(kubectl.page(limit=5))["metadata"]["continue"]
            kubectl.change(CREATE, OBJECTS[10:400])
            assert "(Expired)" in kubectl.page(**{"continue": token})
            kubectl.change(CREATE, ["last"])
            assert watch.histories("last") == {name: [("ADDED", "new")] for name in OBJECTS[:400]}

        # The store's limit keeps this revision, so only Kubernetes' compactor can remove it.
        revision = until(lambda: cluster.etcdctl("put", "x", "1"))["header"]["revision"]
        until(lambda: is_compacted(revision))
        assert until(lambda: cluster.etcdctl("get", "x"))["header"]["revision"] < revision + 100

        cluster.admin("limits", "--store-mib", "1")
        large = kubectl.manifest(["large"], "x" * 900_000)
        assert "database space exceeded" in kubectl(*CREATE, large)
        kubectl.change(DELETE, OBJECTS[:10])
        cluster.admin("limits", "--store-mib", "8")
        assert "created" in kubectl(*CREATE, kubectl.manifest(["large"], "x" * 900_000))
        assert len(kubectl.states()) == 392

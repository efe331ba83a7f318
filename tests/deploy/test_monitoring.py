"""The alerts and the dashboard are valid, and use only metrics that a node has."""

import json
import re
import shutil
import ssl
import subprocess
from contextlib import closing, suppress
from http.client import HTTPSConnection

import pytest
import yaml

from tests.cli.helpers import concur_json
from tests.deploy.hosts import DEPLOY
from tests.polling import until
from tests.processes import CONCUR
from tests.serve.etcd.deployment import needs, spawn
from tests.serve.named import addresses

FOLDER = DEPLOY / "monitoring"
RULES = yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"][0]["rules"]
DASHBOARD = (FOLDER / "dashboard.json").read_text()


def test_every_alert_has_a_unit_test():
    tested = re.findall(r"alertname: (\w+)", (FOLDER / "alerts.test.yml").read_text())
    assert set(tested) == {rule["alert"] for rule in RULES}


@needs("promtool")
def test_promtool_accepts_the_configuration_the_alerts_and_the_dashboards_queries(tmp_path):
    shutil.copytree(FOLDER, tmp_path, dirs_exist_ok=True)
    concur_json("certs", "db1", "--dir", str(tmp_path))
    panels = json.loads(DASHBOARD.replace("$__rate_interval", "1m"))["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    rules = [{"record": f"query{i}", "expr": query} for i, query in enumerate(queries)]
    (tmp_path / "queries").write_text(json.dumps({"groups": [{"name": "all", "rules": rules}]}))
    for line in "check config prometheus.yml", "test rules alerts.test.yml", "check rules queries":
        subprocess.run(["promtool", *line.split()], cwd=tmp_path, check=True)


@pytest.mark.xdist_group("processes")
def test_a_node_has_every_metric_that_they_name(tmp_path):
    def exported():
        with suppress(OSError), closing(HTTPSConnection(admin, context=tls)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
            # These two have no series until there is a finding, and a round trip.
            if 'concur_findings{check="certificate",severity="warning"}' in text:
                return "round_trip_seconds{" in text and set(re.findall(r"^\w+", text, re.M))

    a, b, admin = addresses(3)
    (tmp_path / "node.toml").write_text(f"""
        cluster = "c"
        protocol = "raft"
        directory = "{{node}}"
        nodes = {{ a = "{a}", b = "{b}" }}
        listen.admin = {{ a = "{admin}", b = "" }}
        security = {{ certificate = "{{node}}.pem", key = "{{node}}.key", authority = "ca.pem" }}
    """)
    config = "--config", str(tmp_path / "node.toml")
    concur_json("certs", *config, "--dir", str(tmp_path), "--days", "0.01")
    tls = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    serve = *CONCUR, "serve", *config, "--bootstrap", "--log-format=json", "--node"
    nodes = [spawn([*serve, name], tmp_path / "log") for name in "ab"]
    try:
        names = until(exported)
    finally:
        for node in nodes:
            node.kill()
            node.wait()
    assert set(re.findall(r"\b(?:concur|process)_\w+", f"{RULES} {DASHBOARD}")) - names == set()
    lines = (tmp_path / "log").read_text().splitlines()
    assert {json.loads(line)["node"] for line in lines} == {"a", "b"}

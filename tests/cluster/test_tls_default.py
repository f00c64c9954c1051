"""Real nodes that listen on all addresses, and are reached through loopback."""

import hashlib
import os
import ssl
from urllib.parse import urlsplit

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.nodes.fleet import Fleet, FleetNode, free_ports, run_cli, wait_for
from tests.support.releases import releases

pytestmark = pytest.mark.cluster

LATEST = releases()[-1]


def expose(node):
    node.listen = f"0.0.0.0:{urlsplit(node.url).port}"


def restart(node, *options, release=None):
    assert node.stop() == 0
    node.release = release
    node._arguments = [*node._arguments, *options]
    node.start()
    wait_for(node.is_ready, what=f"{node.name} ready")


def problems(node):
    return {it["kind"]: it["name"] for it in node.get("/api/v1/problems")["items"]}


def test_a_node_that_leaves_loopback_serves_tls_and_the_local_cli_finds_it(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        expose(node)
        node.url = node.url.replace("http:", "https:")
        node.ca = node.data_dir / "ca.pem"
        restart(node)
        restart(node)  # it has now run on that address
        pem = ssl.get_server_certificate(("127.0.0.1", urlsplit(node.url).port))
        digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).digest().hex(":").upper()
        assert f"Certificate fingerprint (SHA-256): {digest}" in node.log.read_text()
        environment = os.environ | {"CRONCORD_DATA_DIR": str(node.data_dir)}
        wait_for(lambda: digest in run_cli("node", "show", "n1", env=environment).stdout)


def test_a_plain_cluster_is_upgraded_and_grows_with_a_problem_until_its_admin_chooses(tmp_path):
    fleet = Fleet(tmp_path, 3)
    for node in fleet.nodes:
        expose(node)
        node.release = LATEST
    with fleet:
        first = fleet.nodes[0]
        restart(first)
        first.post("/api/v1/cluster/hold-level")
        for node in fleet.nodes[1:]:
            restart(node)
        restart(first, release=LATEST)
        assert "plain_http" not in problems(first)
        restart(first)
        first.post("/api/v1/cluster/release-level")
        wait_for(lambda: first.get("/api/v1/cluster")["level"]["agreed"] == LEVEL)

        def start(name, *options):
            secret = ["--secret-file", str(tmp_path / "secret")]
            node = FleetNode(fleet, name, *free_ports(2), [*secret, *options])
            expose(node)
            node._arguments += ["--advertise-http", node.url]
            node.start()
            return node

        joined = start("n4", "--join", first.url)
        start("w1", "--join", first.url, "--role", "worker")
        wait_for(lambda: first.call("GET", "/api/v1/nodes/w1").status == 200)
        wait_for(joined.is_ready)
        for node in fleet.nodes:
            restart(node, "--no-tls")
        wait_for(lambda: problems(first).get("plain_http") == "the HTTP traffic of n4")
        assert "--no-tls" in first.post("/api/v1/cluster/join-token")["command"]
        restart(joined, "--no-tls")
        wait_for(lambda: "plain_http" not in problems(first))

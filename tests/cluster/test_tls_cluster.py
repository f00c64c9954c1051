"""Three real nodes under TLS: they do all they do without it, and refuse who does not belong."""

import contextlib
import random
import re
import signal
import socket
import ssl
import subprocess
from datetime import UTC, datetime

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, TOKEN, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet, start_in_vain
from tests.support.nodes.tls_fleet import (
    TlsFleet,
    arguments_of,
    croncord,
    init_tls,
    refuses_plain_http,
)
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.script_probes import EverySecond, Gate

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def certified(tmp_path_factory):
    with TlsFleet(tmp_path_factory.mktemp("tls")).running(tuned(STEADY)) as running:
        yield running


def serial_shown(node):
    """Return the serial number of the certificate that the node shows on its web port."""
    host, _, port = node.url.rpartition("/")[2].partition(":")
    context = ssl.create_default_context(cafile=node.ca)
    with (
        socket.create_connection((host, int(port)), timeout=HANG_SECONDS) as plain,
        context.wrap_socket(plain, server_hostname=host) as shown,
    ):
        return shown.getpeercert()["serialNumber"]


def metric(node, name):
    text = node.call("GET", "/metrics").body.decode()
    return float(re.search(rf"^{name} (\S+)$", text, re.MULTILINE)[1])


def _certified(shown):
    return shown if shown["certificate_expires_at"] and shown["state"] == "up" else None


def test_a_job_is_created_runs_on_each_node_and_its_output_is_read_through_others(certified):
    fleet = certified
    fields = {
        "name": "everywhere",
        "script": 'echo "hello from $CRONCORD_NODE"\n',
        "schedule": "@manual",
        "target": {"every_node": True},
    }
    fleet["n2"].post("/api/v1/jobs", fields)
    fleet["n3"].post("/api/v1/jobs/everywhere/run")

    def all_done():
        runs = fleet["n1"].get("/api/v1/runs?job=everywhere&state=succeeded")["items"]
        return runs if len(runs) == 3 else None

    runs = wait_for(all_done, what="three runs")
    assert {run["node"] for run in runs} == {"n1", "n2", "n3"}
    for run in runs:
        path = f"/api/v1/runs/{run['id']}"
        wait_for(lambda path=path: len(fleet["n1"].get(path)["log"]["copies"]) == 3, what="copies")
        for node in fleet.nodes:
            log = node.call("GET", f"{path}/log").body
            assert log == f"hello from {run['node']}\n".encode()
    for node in fleet.nodes:
        assert node.get("/api/v1/logs/search?q=hello")["nodes_not_answering"] == []
        path = f"/api/v1/nodes/{node.name}"
        shown = wait_for(  # told with the vitals, which may not have come yet
            lambda node=node, path=path: _certified(node.get(path)), what="vitals of all nodes"
        )
        assert shown["http"] == node.url
        assert datetime.fromisoformat(shown["certificate_expires_at"]) > datetime.now(UTC)


def wait_all_is_well(*arguments, **environment):
    """The command must succeed each time. A busy machine may cause a warning for a while."""

    def is_well():
        done = croncord(*arguments, **environment)
        assert done.returncode == 0, done.stderr
        return done.stdout.startswith("Healthy")

    wait_for(is_well, what="all to be well")


def test_curl_and_the_cli_connect_and_misconfigured_clients_get_advice(certified):
    fleet, node = certified, certified["n1"]
    assert fleet.curl(node, "/api/v1/cluster").json()["quorum"]
    ask = ("cluster", "status", "--url", node.url)
    wait_all_is_well(*ask, "--token", TOKEN, "--ca", fleet.tls / "ca.pem")
    wait_all_is_well(*ask, CRONCORD_DATA_DIR=str(node.data_dir))
    unknown = croncord(*ask, "--token", TOKEN, CRONCORD_DATA_DIR=str(fleet.directory))
    assert unknown.returncode == 3
    assert "--ca FILE" in unknown.stderr
    plain = croncord(
        "cluster", "status", "--token", TOKEN, "--url", node.url.replace("https", "http")
    )
    assert plain.returncode == 2
    assert "https://" in plain.stderr
    assert "HTTPS" in refuses_plain_http(node.url)
    refused = subprocess.run(["curl", "-sS", node.url], capture_output=True, check=False)
    assert b"certificate" in refused.stderr


def test_a_signed_in_browser_has_a_cookie_for_https_only(certified):
    node = certified["n1"]
    link = node.post("/api/v1/signin-link")["url"]
    assert link.startswith("https://")
    page = certified.curl(
        node, "/login", "-i", "-d", f"link={link.partition('token=')[2]}"
    ).body.decode()
    cookie = re.search(r"(?im)^set-cookie: (.*)$", page)[1]
    assert cookie.startswith("__Host-croncord_")
    assert "Secure" in cookie


def test_a_renewed_certificate_is_taken_on_hup_while_a_script_runs(certified):
    fleet, node = certified, certified["n1"]
    gate = Gate(fleet.directory / "long")
    script = f"echo begun; {gate.wait}; echo done\n"
    target = {"nodes": ["n1"]}
    node.post(
        "/api/v1/jobs",
        {"name": "long", "script": script, "schedule": "@manual", "target": target},
    )
    run = node.post("/api/v1/jobs/long/run")["id"]
    fleet.wait_run(run, "running")
    before, pid = serial_shown(node), node.process.pid
    left = metric(node, "croncord_certificate_expires_seconds")
    init_tls(fleet.tls, "--renew", "--name", "n1", "--days", "500")
    assert serial_shown(node) == before
    node.signal(signal.SIGHUP)
    wait_for(lambda: serial_shown(node) != before, what="the new certificate")
    assert metric(node, "croncord_certificate_expires_seconds") > left + 86400
    # The other nodes' next connections to it, on both ports, meet the new certificate.
    others = [other for other in fleet.nodes if other is not node]
    for other in others:
        wait_for(lambda o=other: o.get("/api/v1/nodes/n1")["state"] == "up", what="n1 to be up")
    gate.open()
    assert fleet.wait_run(run, node=others[0])["state"] == "succeeded"
    assert node.process.pid == pid
    assert node.is_alive
    log = node.log.read_text()
    assert "reloaded the TLS certificate for new connections; it expires at" in log

    good = (fleet.tls / "n1/cert.pem").read_bytes()
    (fleet.tls / "n1/cert.pem").write_text("half a file")
    shown = serial_shown(node)
    node.signal(signal.SIGHUP)
    wait_for(
        lambda: "could not reload the TLS certificate; keeping the old one" in node.log.read_text(),
        what="the refusal",
    )
    assert serial_shown(node) == shown
    (fleet.tls / "n1/cert.pem").write_bytes(good)


def test_a_node_of_another_ca_is_kept_out_on_both_ports(certified, tmp_path):
    """It has the secret, the right name and place; only its certificate is somebody else's."""
    fleet, node = certified, certified.followers()[0]
    leader = fleet.leader()
    init_tls(tmp_path, *("--name", node.name))
    term = leader.get("/api/v1/cluster")["term"]
    assert node.stop() == 0
    ours = node._arguments
    node._arguments = [*fleet.plain_arguments[node.name], *arguments_of(tmp_path, node.name)]
    node.start()
    try:
        wait_for(lambda: "not signed by this cluster's CA" in node.log.read_text(), what="it told")
        down = f"/api/v1/nodes/{node.name}"
        wait_for(lambda: leader.get(down)["state"] == "down", what="it counted as down")
        status = leader.get("/api/v1/cluster")
        assert (status["leader"], status["term"], status["quorum"]) == (leader.name, term, True)
    finally:
        node.kill()
        node._arguments = ours
        node.start()
        fleet.wait_ready()


def is_closed_by_node(connection):
    try:
        return connection.recv(65536, socket.MSG_DONTWAIT) == b""
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


def test_unauthenticated_connections_on_both_ports_cost_nothing(certified):
    fleet, node = certified, certified["n2"]
    lines = len(node.log.read_text().splitlines())
    status = node.get("/api/v1/cluster")
    ports = [int(text.rpartition(":")[2]) for text in (node.url, node.raft)]
    outsiders, noise = [], random.Random(1)
    for _ in range(100):
        for port in ports:
            outsider = socket.create_connection(("127.0.0.1", port))
            outsiders.append(outsider)
            with contextlib.suppress(ConnectionError):  # the node may close the connection first
                if len(outsiders) % 3:
                    outsider.sendall(b"\x16\x03\x01\x02\x00" + noise.randbytes(200))
                if len(outsiders) % 7 == 0:
                    outsider.sendall(noise.randbytes(3000))

    def are_all_dropped():
        assert node.get("/api/v1/cluster?stale=allow")["leader"] == status["leader"]
        return all(map(is_closed_by_node, outsiders))

    try:
        wait_for(are_all_dropped, what="the node to close the connections")
    finally:
        for outsider in outsiders:
            outsider.close()
    after = fleet["n1"].get("/api/v1/cluster")
    assert (after["leader"], after["term"]) == (status["leader"], status["term"])
    told = node.log.read_text().splitlines()[lines:]
    assert len([line for line in told if "an unidentified client" in line]) <= 1
    assert [line for line in told if "Traceback" in line or "ERROR" in line] == []


def test_a_running_cluster_moves_to_tls_by_two_rolling_restarts_and_back(tmp_path):
    with TlsFleet(tmp_path, certified=False) as fleet:
        node = fleet["n1"]
        ticks = EverySecond(fleet)
        for arguments in (("--tls-mode", "allow"), ()):
            for each in fleet.nodes:
                fleet.restart(each, *arguments)
        for each in fleet.nodes:
            path = f"/api/v1/nodes/{each.name}"
            wait_for(lambda n=each, path=path: n.get(path)["http"] == n.url, what="its new URL")
            assert each.url.startswith("https:")
            assert "HTTPS" in refuses_plain_http(each.url)
        ticks.wait_runs(7)
        ticks.assert_ran_once_each_second()
        fleet.restart(node, "--tls-mode", "allow")


def certify(node, tls, *arguments):
    node._arguments = [*node._arguments, *arguments]
    node.url = node.url.replace("http:", "https:")
    node.ca = tls / "ca.pem"


def test_a_machine_joins_with_its_own_certificate_and_receives_the_ca(tmp_path):
    tls = tmp_path / "tls"
    init_tls(tls, "--name", "n1", "--name", "n2")
    fleet = GrowingFleet(tmp_path)
    certify(fleet["n1"], tls, *arguments_of(tls, "n1"))
    with fleet:
        without = fleet.machine("n3")
        fleet.give(without, fleet.make_token()["token"])
        assert "croncord cluster init-tls --name n3" in start_in_vain(without)
        files = ("--tls-cert", "cert.pem", "--tls-key", "key.pem")
        for role in ("auto", "worker"):
            early = fleet.machine("w1", "--role", role, *files)
            fleet.give(early, fleet.make_token(role=role)["token"])
            assert "cert.pem: No such file" in start_in_vain(early)
        assert fleet.roles() == {"n1": "leader"}
        second = fleet.machine("n2")
        certify(second, tls, *arguments_of(tls, "n2")[:4])
        fleet.give(second, fleet.make_token()["token"])
        fleet.take(second)
        assert (second.data_dir / "cluster-ca.pem").read_bytes() == (tls / "ca.pem").read_bytes()
        fleet.wait_voters("n1", "n2")
        assert second.stop() == 0
        second.start()
        wait_for(lambda: fleet.is_member(second), what="the restarted node")

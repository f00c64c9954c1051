"""A node stays who it is: under another host name, in another container, at another address."""

import os
import subprocess
import sys

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.servers.http_relay import HttpRelay

pytestmark = pytest.mark.cluster

HOST = ["unshare", "--uts"] if os.geteuid() == 0 else ["unshare", "--uts", "--map-root-user"]


def move(node):
    """Give a stopped node other addresses, as a new lease or container does."""
    http, raft = free_ports(2)
    node.url, node.raft = f"http://127.0.0.1:{http}", f"127.0.0.1:{raft}"


def knows_places(fleet, node):
    """Whether a node has heard where all others are now, and that they are up."""
    try:
        known = {it["name"]: (it["http"], it["state"]) for it in node.get("/api/v1/nodes")["items"]}
    except (OSError, AssertionError):
        return False
    return known == {it.name: (it.url, "up") for it in fleet.nodes}


@pytest.fixture(scope="module")
def grown(tmp_path_factory):
    """Three nodes, of which the second and third know the first by a URL that follows its moves."""
    with GrowingFleet(tmp_path_factory.mktemp("grown")) as fleet, HttpRelay(fleet["n1"]) as relay:
        for name in ("n2", "n3"):
            fleet.grow(name, "--join", relay.url)
        yield fleet


@pytest.mark.parametrize("moving", [1, 2, 3])
def test_nodes_whose_addresses_changed_are_reached_again(grown, moving):
    """All at once only where the others name one by something that outlives its address."""
    movers = grown.nodes[-moving:]
    for node in movers:
        assert node.stop() == 0
    for node in movers:
        move(node)
    for node in movers:
        node.start()
    for node in grown.nodes:
        wait_for(lambda node=node: knows_places(grown, node), what=f"{node.name} to know all")


@pytest.mark.full
def test_the_advice_for_new_addresses_reconnects_all_members_and_a_worker(tmp_path):
    with GrowingFleet(tmp_path) as fleet:
        first, others = fleet["n1"], [fleet.grow(name) for name in ("n2", "n3")]
        worker = fleet.machine("w1", "--role", "worker")
        fleet.give(worker, fleet.make_token(role="worker")["token"])
        worker.start()
        wait_for(lambda: "connected to" in worker.log.read_text(), what="the worker")
        for node in (worker, *fleet.nodes):
            assert node.stop() == 0
            move(node)
        first.start()

        def has_advice():
            report = " ".join(fleet.command("doctor", "--token", local_token).stdout.split())
            return "every other member and worker with --join" in report and report

        local_token = (first.data_dir / "admin.token").read_text().strip()
        report = wait_for(has_advice, what="the advice")
        assert "n1 is missing 2 voters" in report
        assert "one more failure" not in report
        for node in (*others, worker):
            node._arguments = [*node._arguments, "--join", first.url]
            node.start()
        fleet.nodes.append(worker)
        wait_for(lambda: fleet._is_ready(first), what="reports of all nodes")


def known_names(node):
    answer = node.call("GET", "/api/v1/nodes")
    return answer.status == 200 and [it["name"] for it in answer.json()["items"]]


class Container(FleetNode):
    """A node that is told no name, on a host with the name that a test gives it."""

    def start(self, host):
        command = [*HOST, "sh", "-c", 'hostname "$1"; shift; exec "$@"', "sh", host]
        command += [sys.executable, "-m", "croncord", "serve", "--data-dir", str(self.data_dir)]
        command += ["--http", self.url.rpartition("/")[2], "--raft", self.raft]
        command += ["--bootstrap-token-file", str(self.fleet.token_file)]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)


@pytest.mark.skipif(
    subprocess.run([*HOST, "true"], capture_output=True, check=False).returncode != 0,
    reason="host names of their own are not to be had here",
)
def test_a_node_keeps_its_name_when_its_host_gets_another(tmp_path, request):
    fleet = Fleet(tmp_path, 1)
    request.addfinalizer(fleet.close)
    node = Container(fleet, "volume", *free_ports(2), [])
    fleet.nodes = [node]
    for host in ("4f1c9b2a77de", "9e03aa51c0f4", "0b7d55e1f2a3"):
        node.start(host)
        wait_for(node.is_ready, what=f"the node on {host}")
        assert wait_for(lambda: known_names(node), what="its list of nodes") == ["4f1c9b2a77de"]
        assert node.stop() == 0
        if host == "9e03aa51c0f4":
            (node.data_dir / "node.json").unlink()  # as an earlier release leaves it
    refused = subprocess.run(
        [
            *(sys.executable, "-m", "croncord", "serve", "--name", "other"),
            *("--data-dir", str(node.data_dir)),
        ],
        capture_output=True,
        text=True,
        timeout=HANG_SECONDS,
        check=False,
    )
    assert refused.returncode == 78
    assert (
        f"name is 'other', but the data directory {node.data_dir} belongs to node '4f1c9b2a77de'"
        in refused.stderr
    )

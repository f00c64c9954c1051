"""Real nodes that `cluster init` and `join` have configured, with automatic certificates."""

import json
import subprocess
import sys

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.tls_fleet import croncord

pytestmark = pytest.mark.cluster


class Host(FleetNode):
    """A node that starts from its configuration file alone, as under systemd."""

    def __init__(self, fleet, name):
        http, raft = free_ports(2)
        super().__init__(fleet, name, http, raft, [])
        self.url = f"https://127.0.0.1:{http}"
        self.ca = self.data_dir / "cluster-ca.pem"
        self.config = fleet.directory / f"{name}.toml"
        self.places = ["--config", self.config, "--data-dir", self.data_dir, "--name", name]
        self.addresses = ["--http", f"127.0.0.1:{http}", "--raft", self.raft]

    def set_up(self, *words, status=0):
        done = croncord(*words, "--no-service", *self.places, *self.addresses)
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    def join(self, member, token, *options, status=0):
        return self.set_up("join", member.url, "--token", token, *options, status=status)

    def start(self, *arguments):
        command = [sys.executable, "-m", "croncord", "serve", "--config", self.config, *arguments]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def cli(self, *words):
        done = croncord(*words, "--json", CRONCORD_DATA_DIR=str(self.data_dir))
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def found_cluster(self):
        self.set_up("cluster", "init")
        self.start()
        wait_for(self.is_ready, what=f"{self.name} to be ready")
        wait_for(
            lambda: self.cli("cluster", "status")["level"]["agreed"] == LEVEL,
            what="the newest level",
        )

    def token(self, *options):
        return self.cli("cluster", "join-token", *options)["token"]

    def wait_up(self, *names):
        def nodes():
            listed = {node["name"]: node for node in self.cli("node", "list")}
            up = {name for name, node in listed.items() if node["state"] == "up"}
            return up == set(names) and listed

        return wait_for(nodes, what=f"{names} to be up")


@pytest.fixture
def fleet(tmp_path):
    fleet = Fleet(tmp_path, 0)
    yield fleet
    fleet.close()


def test_members_and_a_worker_join_with_one_command_and_again_after_a_restore(fleet, tmp_path):
    n1, n2, worker, restored = (Host(fleet, name) for name in ("n1", "n2", "w1", "r1"))
    n1.found_cluster()
    token = n1.token("--role", "observer", "--only-for", "team-a")
    assert "the join token" in n2.join(n1, token[:-1], status=2)
    assert "unknown join token" in n2.join(n1, token.replace("join_", "join_0"), status=2)
    assert not n2.config.exists()
    assert "n2 joined" in n2.join(n1, token)
    assert "join_" not in n2.config.read_text()
    assert "had already joined" in n2.join(n1, token, "--replace-data")
    assert "as a worker" in worker.join(n1, n1.token("--label", "rack=a"))
    assert not {"tls", "cluster.secret"} & {path.name for path in worker.data_dir.iterdir()}
    n2.start()
    worker.start()
    nodes = n1.wait_up("n1", "n2", "w1")
    assert (nodes["n2"]["role"], nodes["n2"]["only_for"]) == ("observer", ["team-a"])
    assert (nodes["w1"]["role"], nodes["w1"]["labels"]) == ("worker", {"rack": "a"})
    assert "had already joined" in n2.join(n1, token)
    assert "already a member" in n2.join(n1, token, "--role", "worker", status=6)
    assert "already a worker" in worker.join(n1, token, "--role", "voter", status=6)
    assert n2.is_alive
    assert n2.token().rpartition(".")[2] == token.rpartition(".")[2]

    n2.cli("cluster", "backup", tmp_path / "backup")
    for node in (worker, n2, n1):
        assert node.stop() == 0
    secret = ["--old-secret-file", n1.data_dir / "cluster.secret"]
    done = croncord("cluster", "restore", tmp_path / "backup", *secret, *restored.places[2:])
    assert "The cluster keeps its CA" in done.stderr
    restored.ca = n1.ca
    restored.found_cluster()
    token = restored.token("--uses", "2", "--role", "worker")
    assert "belongs to another cluster" in worker.join(restored, token, status=6)
    assert "Moved the previous data" in worker.join(restored, token, "--replace-data")
    assert len(list(worker.data_dir.glob("replaced-*/worker.key"))) == 1
    worker.start()
    restored.wait_up("r1", "w1")


def test_a_node_that_ran_alone_says_so_and_keeps_its_data_until_it_may_replace_it(fleet):
    n1, n2 = Host(fleet, "n1"), Host(fleet, "n2")
    n1.found_cluster()
    n2.found_cluster()
    assert n2.stop() == 0
    token = n1.token()
    (fleet.directory / "join-token").write_text(token)
    n2.start("--join", n1.url, "--join-token-file", fleet.directory / "join-token")
    assert n2.process.wait(HANG_SECONDS) == 78
    assert "has already run as a cluster of its own" in n2.log.read_text()

    assert "--replace-data" in n2.join(n1, token, status=6)
    (n2.data_dir / "notes.txt").touch()
    n2.join(n1, token, "--replace-data")
    assert (n2.data_dir / "notes.txt").exists()

    n1.cli("node", "remove", "n2")
    token = n1.token()
    assert "The token was not used" in n2.join(n1, token)
    assert "Moved the previous data" in n2.join(n1, token, "--replace-data")
    assert "Moved" not in n2.join(n1, token, "--replace-data")
    n2.config.unlink()
    n2.join(n1, token)
    n2.start()
    n1.wait_up("n1", "n2")

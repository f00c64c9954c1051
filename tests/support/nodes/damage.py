"""Nodes that are set up as in the README, and a user who follows their error messages."""

import json
import os
import re
import shlex
import subprocess

from croncord.daemon.recovery.unpack import check_backup
from croncord.domain.feature_level import LEVEL
from croncord.errors import StoreError
from croncord.features.backups.files import automatic_backups
from tests.support.nodes import fork_server
from tests.support.nodes.fleet import FleetNode, free_ports, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.nodes.tuned_nodes import tuned

QUICK = {
    "features.backups.automatic.DELAY_SECONDS": 0.3,
    "features.backups.automatic.BYTES_PER_SECOND": 1e9,
}


class UserNode(FleetNode):
    """A plain `croncord serve`, or after `set_up` one that starts from its configuration file."""

    PROGRAM = tuned(QUICK)

    def __init__(self, fleet, name):
        http, raft = free_ports(2)
        super().__init__(fleet, name, http, raft, [])
        self.config = fleet.directory / f"{name}.toml"
        self.options = ["--data-dir", self.data_dir, "--name", name]
        self.options += ["--http", f"127.0.0.1:{http}", "--raft", self.raft]
        self.token = ""
        """An API token that is in the replicated state; if empty, the node's admin token is used."""

    def set_up(self, *words):
        done = croncord(*words, "--no-service", "--config", self.config, *self.options)
        assert done.returncode == 0, done.stderr
        self.url, self.ca = self.url.replace("http:", "https:"), self.data_dir / "cluster-ca.pem"

    def join(self, member, command="croncord cluster join-token", *options):
        words = [*shlex.split(command, comments=True)[1:], "--json"]
        done = croncord(*words, CRONCORD_DATA_DIR=str(member.data_dir))
        assert done.returncode == 0, done.stderr
        self.set_up("join", member.url, "--token", json.loads(done.stdout)["token"], *options)

    def start(self):
        options = ["--config", self.config] if self.config.exists() else self.options
        self.log.write_text("")
        with self.log.open("ab") as log:
            command = [*self.PROGRAM, "serve", "--discovery", "off", *options]
            self.process = fork_server.start(command, stdout=log, stderr=log)

    def open(self, *arguments, **options):
        token = self.token or (self.data_dir / "admin.token").read_text().strip()
        return super().open(*arguments, **options, Authorization=f"Bearer {token}")


def refusal_of(node) -> str:
    """Start the node. Return its message if it exits or waits for lost data; empty if it runs."""

    def has_settled():
        text = node.log.read_text()
        return not node.is_alive or "CronCord is running" in text or "This node waits" in text

    node.start()
    wait_for(has_settled, what=f"{node.name} to start or refuse")
    text = node.log.read_text()
    assert "Traceback" not in text, text
    assert node.is_alive or node.process.poll() == 78, text
    return "" if "CronCord is running" in text else text


def start_ready(node):
    assert not refusal_of(node)
    wait_for(node.is_ready, what=f"{node.name} to be ready")


def commands_in(message: str, containing: str = "") -> list[str]:
    return [it for it in re.findall(r"`([^`]+)`", message) if containing in it]


def run_command(command: str) -> str:
    """Run a command from a message, and return what it prints."""
    if command.startswith("croncord "):
        done = croncord(*shlex.split(command)[1:])
    else:
        done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout + done.stderr


def fill(node):
    """Create a secret, an API token and a job `uses` whose log is too large for the index."""
    wait_for(lambda: node.get("/api/v1/cluster")["level"]["agreed"] == LEVEL, what="the level")
    node.change("PUT", "/api/v1/secrets/PASSWORD", {"value": "hunter22"})
    node.token = node.post("/api/v1/tokens", {"name": "ci", "role": "admin"})["token"]
    script = 'head -c 30000 /dev/urandom | base64; test "$PASSWORD" = hunter22\n'
    node.post("/api/v1/jobs", {"name": "uses", "script": script, "secrets": ["PASSWORD"]})


def run_job(node, job="uses") -> str:
    run_id = node.post(f"/api/v1/jobs/{job}/run")["id"]
    assert node.fleet.wait_run(run_id, node=node)["state"] == "succeeded"
    return run_id


def wait_for_backup(node, *, jobs: int, nodes: int):
    def is_current():
        for backup in automatic_backups(node.data_dir / "backups")[:1]:
            try:
                state, _ = check_backup(backup.path, lambda *_: None)
            except StoreError:  # rotated meanwhile
                return False
            return (len(state.jobs), len(state.nodes)) == (jobs, nodes)
        return False

    wait_for(is_current, what="an automatic backup")


DAMAGE = {
    "deleted": lambda path: path.unlink(),
    "emptied": lambda path: os.truncate(path, 0),
    "truncated": lambda path: os.truncate(path, path.stat().st_size // 2),
}

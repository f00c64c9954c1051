"""Real nodes for tests: `croncord serve` processes on loopback, asked over HTTP like a user would."""

import contextlib
import fcntl
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections import deque
from functools import cache
from pathlib import Path
from typing import Self

import psutil

from croncord.node.process.cgroup_root import remove_home
from tests.support.nodes import fork_server
from tests.support.releases import Release

TOKEN = "fleet-token-0123456789"
HANG_SECONDS = 120
"""Ends a test that hangs. It says nothing about how fast the product must be."""
POLL_SECONDS = 0.05
LOGS: deque[Path] = deque(maxlen=12)
"""The logs of the newest nodes, for the report of a failed test."""

_UNUSED_PORTS = iter(range(11_000, 32_768))
"""Above the ports that browsers refuse, and below those that Linux gives to outgoing connections."""


def free_ports(count: int) -> list[int]:
    """Return unused ports and reserve them until this process ends.

    A node needs its ports again after a restart, so no other test may get them while it is down.
    """
    ports, locks = [], _port_locks()
    while len(ports) < count:
        port = next(_UNUSED_PORTS)
        with contextlib.suppress(OSError), socket.socket() as probe:  # reserved, or in use
            fcntl.lockf(locks, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
            probe.bind(("127.0.0.1", port))
            ports.append(port)
    return ports


@cache
def _port_locks() -> int:
    """Open the file in which each test process locks one byte per port."""
    path = Path(tempfile.gettempdir()) / f"croncord-test-ports-{os.getuid()}"
    return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)


class Answer:
    """An HTTP answer, read whole."""

    def __init__(self, status: int, headers, body: bytes) -> None:
        self.status = status
        self.headers = headers
        self.body = body

    def json(self):
        return json.loads(self.body)


class FleetNode:
    """One `croncord serve` process, of the present code or of an earlier release."""

    PROGRAM = ("-m", "croncord")

    def __init__(self, fleet: "Fleet", name: str, http: int, raft: int, arguments: list[str]):
        self.fleet = fleet
        self.name = name
        self.url = f"http://127.0.0.1:{http}"
        self.listen = ""
        """Its `http` setting, if that is not the address in `url`."""
        self.raft = f"127.0.0.1:{raft}"
        self.data_dir = fleet.directory / name
        self.log = fleet.directory / f"{name}.log"
        self._arguments = arguments
        self.process: subprocess.Popen | None = None
        self.inside: list[str] = []
        """A program that starts it in surroundings of its own, with its options."""
        self.release: Release | None = None
        """Which release it starts; None for the present code."""
        self.ca: Path | None = None
        """The authority that signed its certificate, once it has one."""
        fleet.created.append(self)
        LOGS.append(self.log)

    def start(self, *, environment: dict[str, str] | None = None) -> None:
        command = [*self.PROGRAM, "serve", *self._arguments]
        command += ["--name", self.name, "--data-dir", str(self.data_dir)]
        command += ["--http", self.listen or self.url.rpartition("/")[2], "--raft", self.raft]
        command += ["--bootstrap-token-file", str(self.fleet.token_file)]
        place = None
        if self.release is not None:
            place = self.release.source
            environment = self.release.environment(environment)
        if any(str(it).startswith("--reuid") for it in self.inside):  # it cannot run jobs as root
            environment = {**(environment or os.environ), "CRONCORD_JOB_USER": ""}
        with self.log.open("ab") as log:
            options = {"stdout": log, "stderr": log, "env": environment, "cwd": place}
            if self.inside:
                self.process = subprocess.Popen([*self.inside, sys.executable, *command], **options)
            else:
                self.process = fork_server.start(command, **options)

    def kill(self) -> None:
        """Pull the plug on the daemon: SIGKILL, no goodbye."""
        self.signal(signal.SIGKILL)
        self.process.wait(HANG_SECONDS)

    def stop(self, seconds: float = HANG_SECONDS) -> int:
        """Ask it to end and return its exit status."""
        self.signal(signal.SIGTERM)
        return self.process.wait(seconds)

    def signal(self, number: int) -> None:
        os.kill(self.process.pid, number)

    @property
    def is_alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_ready(self) -> bool:
        """Whether `/readyz` answers 200. Fails with the node's log if its process has ended."""
        assert self.is_alive, f"{self.name} ended:\n{self.log.read_text()[-2000:]}"
        try:
            return self.call("GET", "/readyz").status == 200
        except OSError:
            return False

    def why_not_ready(self) -> str:
        """Return the answer of `/readyz`, and end the node, which then logs its threads' stacks."""
        try:
            reason = self.call("GET", "/readyz", timeout_seconds=5).body.decode(errors="replace")
        except OSError as error:
            reason = repr(error)
        if self.is_alive:
            self.signal(signal.SIGABRT)
            self.process.wait(HANG_SECONDS)
        return f"/readyz of {self.name}: {reason}"

    def call(self, method: str, path: str, body=None, **options) -> Answer:
        """Make one request with the admin token; HTTP errors are answers too."""
        try:
            with self.open(method, path, body, **options) as answer:
                return Answer(answer.status, answer.headers, answer.read())
        except urllib.error.HTTPError as error:
            with error:
                return Answer(error.code, error.headers, error.read())

    def open(self, method: str, path: str, body=None, *, timeout_seconds=HANG_SECONDS, **headers):
        """Make one request with the admin token and return the response with its body unread."""
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data=data, method=method)  # noqa: S310
        request.add_header("Authorization", f"Bearer {TOKEN}")
        if data is not None and not isinstance(body, bytes):
            request.add_header("Content-Type", "application/json")
        for key, value in headers.items():
            request.add_header(key.replace("_", "-"), value)
        return urllib.request.urlopen(  # noqa: S310
            request, timeout=timeout_seconds, context=self._trust()
        )

    def _trust(self) -> ssl.SSLContext | None:
        return ssl.create_default_context(cafile=self.ca) if self.ca else None

    def get(self, path: str, **headers):
        """GET and return the JSON of a 200."""
        answer = self.call("GET", path, **headers)
        assert answer.status == 200, (path, answer.status, answer.body[:300])
        return answer.json()

    def post(self, path: str, body=None, *, expect=(200, 201, 202, 204)):
        """POST and return the JSON."""
        return self.change("POST", path, body if body is not None else {}, expect=expect)

    def change(self, method: str, path: str, body=None, *, expect=(200, 201, 202, 204)):
        """Make a change and return the JSON.

        After a 503, which means that nothing was changed, it is sent again: an election may be under way.
        """

        deadline = time.monotonic() + HANG_SECONDS
        answer = self.call(method, path, body)
        while answer.status == 503 and 503 not in expect and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            answer = self.call(method, path, body)
        assert answer.status in expect, (path, answer.status, answer.body[:500])
        return answer.json() if answer.body else None


class Fleet:
    """A cluster of real processes in a directory of its own; use as a context manager."""

    def __init__(self, directory: Path, count: int = 3, *arguments: str) -> None:
        self.directory = directory
        self.created: list[FleetNode] = []
        """All nodes to stop at the end, including those that never joined or have left."""
        self.token_file = directory / "token"
        self.token_file.write_text(TOKEN)
        secret = directory / "secret"
        secret.write_text("a secret for tests only, 32 chars")
        secret.chmod(0o600)
        ports = free_ports(2 * count)
        names = [f"n{index + 1}" for index in range(count)]
        common = list(arguments)
        if count > 1:
            common += ["--secret-file", str(secret)]
            for index, name in enumerate(names):
                http, raft = ports[2 * index : 2 * index + 2]
                common += ["--peer", f"{name}=127.0.0.1:{raft},http://127.0.0.1:{http}"]
        self.nodes = [
            FleetNode(self, name, ports[2 * index], ports[2 * index + 1], common)
            for index, name in enumerate(names)
        ]

    def __enter__(self) -> Self:
        try:
            self.start_cluster()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_error) -> None:
        self.close()

    def running(self, program: tuple[str, ...]) -> Self:
        """Use that program for all nodes from their next start on, see `tuned_nodes`."""
        for node in self.nodes:
            node.PROGRAM = program
        return self

    def start_cluster(self) -> None:
        """Start all nodes and wait until every feature can be used."""
        self.start_nodes()
        self.wait_ready()
        if len({node.release for node in self.nodes}) == 1:
            wait_for(self._has_newest_level, what="the newest cluster feature level")

    def start_nodes(self) -> None:
        """Start the nodes that do not run."""
        for node in self.nodes:
            if not node.is_alive:
                node.start()

    def _has_newest_level(self) -> bool:
        level = self.nodes[0].get("/api/v1/cluster").get("level")  # 0.1.0 has none
        return level is None or level["agreed"] == level["newest"]

    def upgrade_together(self, release: Release | None = None) -> None:
        """Stop all members, and start them with a release or the present code."""
        for node in self.alive():
            assert node.stop() == 0
        for node in self.nodes:
            node.release = release
        self.start_cluster()

    def close(self) -> None:
        """Stop all nodes, and the scripts that would outlive them."""
        for node in self.created:
            if node.is_alive:
                with contextlib.suppress(ProcessLookupError):
                    node.signal(signal.SIGCONT)
                    node.signal(signal.SIGTERM)
        for node in self.created:
            if node.process is not None:
                try:
                    node.process.wait(15)
                except subprocess.TimeoutExpired:
                    node.kill()
        for shim in self.shims():
            with contextlib.suppress(psutil.NoSuchProcess):
                for process in [shim, *shim.children(recursive=True)]:
                    with contextlib.suppress(psutil.NoSuchProcess):
                        process.kill()
        for node in self.created:
            remove_home(node.data_dir / "runs")

    def shims(self) -> list[psutil.Process]:
        """Return the processes that work in the run directories of this fleet's nodes."""
        inside = re.compile(rf"{re.escape(str(self.directory.resolve()))}/[^/]+/runs\b")
        found = []
        for pid in psutil.pids():
            with contextlib.suppress(psutil.Error):  # ended meanwhile, or of another user
                process = psutil.Process(pid)
                if inside.match(process.cwd()):
                    found.append(process)
        return found

    def __getitem__(self, name: str) -> FleetNode:
        return next(node for node in self.nodes if node.name == name)

    def alive(self) -> list[FleetNode]:
        return [node for node in self.nodes if node.is_alive]

    def wait_ready(self, seconds: float = HANG_SECONDS) -> None:
        """Wait until every living node says it is caught up, knows all and has heard of the living."""
        for node in self.alive():
            try:
                wait_for(lambda node=node: self._is_ready(node), seconds, f"{node.name} ready")
            except AssertionError as error:
                error.add_note(node.why_not_ready())
                raise

    def _is_ready(self, node: FleetNode) -> bool:
        if not node.is_ready():
            return False
        try:
            known = node.get("/api/v1/nodes")["items"]
        except (OSError, AssertionError):
            return False
        up = [each for each in known if each["state"] != "down"]
        heard = {each["name"] for each in up if each["cpu_percent"] is not None}
        return len(known) == len(self.nodes) and heard >= {each.name for each in self.alive()}

    def leader(self) -> FleetNode:
        """Return the living node that the living ones agree on."""

        def agreed():
            names = set()
            for node in self.alive():
                try:
                    names.add(node.get("/api/v1/cluster?stale=allow")["leader"])
                except (OSError, AssertionError):
                    return None
            if len(names) != 1 or None in names:
                return None
            found = self[names.pop()]
            return found if found.is_alive else None

        return wait_for(agreed, what="a leader that all agree on")

    def followers(self) -> list[FleetNode]:
        return self.leader_first()[1:]

    def leader_first(self) -> list[FleetNode]:
        """Return the living nodes, the leader first. Unlike two calls, it names no node twice."""
        leader = self.leader()
        return [leader, *(node for node in self.alive() if node is not leader)]

    def wait_run(self, run_id: str, *states: str, node=None, seconds: float = HANG_SECONDS) -> dict:
        """Wait until a run is in one of the states (any final one when none is named)."""
        final = states or (
            "succeeded",
            "failed",
            "timed_out",
            "killed",
            "skipped",
            "missed",
            "lost",
        )

        def reached():
            try:
                run = (node or self.alive()[0]).get(f"/api/v1/runs/{run_id}")
            except (OSError, AssertionError):
                return None
            return run if run["state"] in final else None

        return wait_for(reached, seconds, f"run {run_id} in {final}")


def wait_for(check, seconds: float = HANG_SECONDS, what: str = "a condition"):
    """Return the first true value of `check`; fail after `seconds`.

    A node that is too busy to answer, or just starting, is asked again.
    """
    began, silence = time.monotonic(), None
    while True:
        try:
            if found := check():
                return found
        except OSError as error:
            silence = error
        waited = time.monotonic() - began
        assert waited < seconds, f"waited {seconds} s for {what} ({silence=})"
        # Each check costs a node CPU time, so a long wait asks less often.
        time.sleep(min(max(POLL_SECONDS, waited / 10), 4 * POLL_SECONDS))


def is_active(run: dict) -> bool:
    """Whether a run is still going to end. One that a pause holds is not."""
    is_held = run["reason"] in ("paused", "cluster_paused")
    return run["state"] in ("pending", "running") and not is_held


def run_cli(*words, **options) -> subprocess.CompletedProcess:
    """Run `croncord` in a process of its own. The options are `env`, `cwd` and the text `stdin`."""
    return fork_server.run(["-m", "croncord", *words], timeout=HANG_SECONDS, **options)

"""Dkron servers on loopback, for the comparison: started, asked and ended by this program only."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any, Self

from harness import free_ports, wait_for

READY_SECONDS = 60
BEGIN_SECONDS = 15
BEGINS_MAX = 4
APART_SECONDS = 1.3
"""Nodes that begin in the same moment often find no leader."""
ONE_NODE = {"server": "true:1"}
"""Without it Dkron runs a job on every node."""


class DkronNode:
    """One `dkron agent` process, with the processes that it starts scripts through."""

    def __init__(self, command: list[str], name: str, http: int, log: Path) -> None:
        self.name = name
        self.url = f"http://127.0.0.1:{http}"
        self._command, self._log = command, log
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def start(self) -> None:
        """Start it in a session of its own, so that it can be ended with all that it started."""
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, stdout=log, stderr=log, start_new_session=True
            )

    def kill(self) -> None:
        """Pull the plug."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait(10)
            self._process = None

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Ask, and return the JSON."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/v1{path}", data, method=method)  # noqa: S310
        request.add_header("Content-Type", "application/json")
        with urllib.request.urlopen(request, timeout=60) as answer:  # noqa: S310
            return json.loads(answer.read() or b"null")

    def put_job(self, name: str, schedule: str, script: Path, argument: object) -> None:
        """Have the script run on one node, beside itself if need be."""
        command = {"command": f"/bin/bash {script} {argument}"}
        fields = {"name": name, "schedule": schedule, "tags": ONE_NODE, "concurrency": "allow"}
        self.call("POST", "/jobs", fields | {"executor": "shell", "executor_config": command})


class Dkron:
    """A cluster; use as a context manager."""

    def __init__(self, program: Path, place: Path, count: int = 3) -> None:
        """`program` is the `dkron` executable, `place` an empty directory."""
        self._place = place
        ports = free_ports(3 * count)
        gossip = [f"127.0.0.1:{port}" for port in ports[:count]]
        self.nodes = []
        for index, address in enumerate(gossip):
            name, http, rpc = f"d{index + 1}", ports[count + index], ports[2 * count + index]
            command = [str(program), "agent", "--server", f"--bootstrap-expect={count}"]
            command += [f"--node-name={name}", f"--data-dir={place / name}", "--log-level=error"]
            command += [f"--bind-addr={address}", f"--advertise-addr={address}"]
            command += [f"--http-addr=127.0.0.1:{http}", f"--rpc-port={rpc}"]
            command += [f"--retry-join={other}" for other in gossip if other != address]
            command += ["--retry-interval=1s", "--disable-usage-stats"]
            self.nodes.append(DkronNode(command, name, http, place / f"{name}.log"))

    def __enter__(self) -> Self:
        try:
            has_begun = any(self._begin() for _ in range(BEGINS_MAX))
        except BaseException:
            self.__exit__()
            raise
        assert has_begun, f"{BEGINS_MAX} times the nodes of Dkron found no leader"
        return self

    def _begin(self) -> bool:
        """Start the nodes on empty disks; now and then such a cluster never finds a leader."""
        for node in self.nodes:
            shutil.rmtree(self._place / node.name, ignore_errors=True)
            node.start()
            time.sleep(APART_SECONDS)
        try:
            self.leader(BEGIN_SECONDS)
        except AssertionError:
            self.__exit__()
            return False
        return True

    def __exit__(self, *_error: object) -> None:
        for node in self.nodes:
            node.kill()

    def leader(self, seconds: float = READY_SECONDS) -> DkronNode:
        """Return who leads, once all agree on that."""

        def agreed() -> DkronNode | None:
            names = {node.call("GET", "/leader")["Name"] for node in self.nodes}
            found = [node for node in self.nodes if names == {node.name}]
            return found[0] if found else None

        found: DkronNode = wait_for(agreed, seconds, "a Dkron leader")
        return found

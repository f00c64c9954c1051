"""A running guest of tests/testbed/guest.sh. That script's timeout ends every wait in this module."""

import base64
import json
import subprocess
from collections.abc import Iterable
from contextlib import contextmanager
from pathlib import Path

from tests import ROOT
from tests.testbed import builds

DRIVER = ROOT / "tests/testbed/guest.sh"
SUITES = {12: "bookworm", 13: "trixie"}
PACKAGES = {12: builds.package, 13: builds.package_13}
_AGENT = Path(__file__).with_name("agent.sh")
_REBOOT = 100


class Guest:
    """Root's shell in the guest."""

    def __init__(self, process: subprocess.Popen) -> None:
        self._process = process

    def __call__(self, commands: str, *, status: int | None = 0) -> subprocess.CompletedProcess:
        """Run commands with `bash -eo pipefail`, and check the exit status unless it is None."""
        self._send(f"run {base64.b64encode(commands.encode()).decode()}")
        code, *encoded = self._receive("result")
        stdout, stderr = (base64.b64decode(it).decode(errors="replace") for it in encoded)
        assert status in (None, int(code)), f"status {code}: {commands}\n{stdout}\n{stderr}"
        return subprocess.CompletedProcess(commands, int(code), stdout, stderr)

    def json(self, command: str):
        return json.loads(self(f"croncord {command} --json").stdout)

    def reboot(self, *, wait: bool = True) -> None:
        """Run `systemctl reboot`. With `wait=False`, return before the services have started."""
        self._send(f"exit {_REBOOT}")
        self._receive("ready")
        if wait:
            self.wait_for_node()

    def wait_for_node(self) -> None:
        """Wait until the boot has finished and the node is ready. This does not start the service."""
        self("""
            systemctl is-system-running --wait || true
            until curl --silent --fail --max-time 30 http://127.0.0.1:8470/readyz; do
              systemctl is-active croncord || { journalctl --boot --unit croncord; exit 1; }
              sleep 1
            done
        """)

    def _send(self, line: str) -> None:
        assert self._process.poll() is None, "the guest has stopped"
        self._process.stdin.write(f"{line}\n")
        self._process.stdin.flush()

    def _receive(self, expected: str) -> list[str]:
        line = self._process.stdout.readline()
        assert line, f"guest.sh ended with status {self._process.wait()}; see its stderr"
        kind, *fields = line.removesuffix("\n").split(" ")
        assert kind == expected, f"expected {expected!r} from the guest, got {line!r}"
        return fields


@contextmanager
def booted(debian: int, package: Path | None = None, files: Iterable[Path] = ()):
    """Yield a new guest with a ready node. The package defaults to the checkout's; `files` are in /root."""
    command = [DRIVER, SUITES[debian], package or PACKAGES[debian](), _AGENT, *files]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            guest = Guest(process)
            guest._receive("ready")
            guest.wait_for_node()
            yield guest
        finally:
            process.terminate()

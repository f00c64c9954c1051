"""A real tinyproxy on loopback that requires a password and has host names of its own."""

import contextlib
import re
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

import psutil

from tests.support.nodes.fleet import free_ports, wait_for
from tests.support.prerequisites import require
from tests.support.waiting import eventually

USER, PASSWORD = "cron", "proxy-pass.7"
BLOCKED_HOST = "blocked.example.test"


@dataclass
class Tinyproxy:
    address: str
    log: Path

    @property
    def url(self) -> str:
        return f"http://{USER}:{PASSWORD.replace('.', '%2E')}@{self.address}"

    def requests(self) -> list[str]:
        """Return the method and target of each request so far."""
        return re.findall(r"Request \(file descriptor \d+\): (\S+ \S+)", self.log.read_text())

    async def disconnected(self) -> None:
        """Wait for this process's TLS tunnels to close; they leak if the event loop ends first."""

        def peers():
            return {
                "{}:{}".format(*it.raddr) for it in psutil.Process().net_connections() if it.raddr
            }

        await eventually(lambda: self.address not in peers(), "the tunnels to close")


def resolving(hosts_file: Path, *names: str) -> dict[str, str]:
    """Return variables with which a process resolves these names to 127.0.0.1."""
    hosts_file.write_text("".join(f"127.0.0.1 {name}\n" for name in names))
    return {"LD_PRELOAD": require("libnss_wrapper.so"), "NSS_WRAPPER_HOSTS": str(hosts_file)}


@contextlib.contextmanager
def tinyproxy(directory: Path, *names: str):
    """Run a proxy that resolves these names to 127.0.0.1 and refuses all other hosts."""
    program = require("tinyproxy")
    (port,) = free_ports(1)
    proxy = Tinyproxy(f"127.0.0.1:{port}", directory / "tinyproxy.log")
    allowed, settings = directory / "allowed", directory / "tinyproxy.conf"
    allowed.write_text("".join(f"^{name}$\n" for name in names))
    settings.write_text(
        f'Listen 127.0.0.1\nPort {port}\nLogFile "{proxy.log}"\nLogLevel Connect\n'
        f'BasicAuth {USER} {PASSWORD}\nFilter "{allowed}"\nFilterDefaultDeny Yes\n'
    )
    environment = resolving(directory / "proxy-hosts", *names)
    with subprocess.Popen([program, "-d", "-c", settings], env=environment) as process:
        try:
            wait_for(lambda: _is_listening(process, port), what="tinyproxy to listen")
            yield proxy
        finally:
            process.kill()


def _is_listening(process, port):
    assert process.poll() is None, "tinyproxy exited: see its log"
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
        return True
    return False

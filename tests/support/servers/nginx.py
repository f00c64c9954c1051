"""nginx before a cluster, with the lines of our own documents."""

import contextlib
import re
import socket
import subprocess

from tests import ROOT
from tests.support.certificates import write_files
from tests.support.nodes.fleet import free_ports, wait_for
from tests.support.prerequisites import require

NAME = "cron.example.com"
DOCS = ROOT / "docs/operate/proxy.md"


@contextlib.contextmanager
def nginx_before(fleet, directory, path=""):
    """Run nginx with TLS; gives the port on loopback where it answers as NAME."""
    directory.mkdir()
    files = write_files(directory / "tls", NAME, hosts=(NAME,))
    (port,) = free_ports(1)
    found = re.search(r"```nginx\n(.*?)```", DOCS.read_text(), re.DOTALL)
    lines = found[1]
    for number, node in enumerate(fleet.nodes, 1):
        lines = lines.replace(f"10.0.0.{number}:8470", node.url.rpartition("/")[2])
    for documented, here in {
        "listen 443": f"listen 127.0.0.1:{port}",
        "/etc/ssl/cron.example.com.pem": str(files.cert),
        "/etc/ssl/cron.example.com.key": str(files.key),
        "location / {": f"location {path}/ {{",
    }.items():
        assert documented in lines
        lines = lines.replace(documented, here)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    places = "".join(f"{kind}_temp_path {directory}/{kind};\n" for kind in kinds)
    (directory / "nginx.conf").write_text(
        f"daemon off;\nmaster_process off;\npid {directory}/pid;\nerror_log {directory}/log;\n"
        f"events {{}}\nhttp {{\naccess_log off;\n{places}{lines}}}\n"
    )
    command = [
        require("nginx"),
        "-p",
        str(directory),
        "-c",
        "nginx.conf",
        "-e",
        str(directory / "log"),
    ]
    with subprocess.Popen(command) as process:
        try:
            wait_for(lambda: _answers(process, port), what="nginx to answer")
            yield port
        finally:
            process.terminate()


def _answers(process, port):
    assert process.poll() is None, "nginx ended: see its log"
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
        return True
    return False

"""The real Prometheus Alertmanager, on loopback."""

import base64
import contextlib
import json
import subprocess
from http.client import HTTPConnection

from tests.support.nodes.fleet import wait_for
from tests.support.prerequisites import require

PASSWORD, PASSWORD_IN_URL = "p@ss/word", "p%40ss%2Fword"
BCRYPT = "$2b$04$an78FmdLV4/zcIIuIkcp9ej.Nw9HWajHtLgjExW7wP2hXGchkDyuS"


@contextlib.contextmanager
def alertmanager(directory, port):
    """Run Alertmanager with basic authentication; yields a function that returns its firing alerts.

    They are by name, or by another `key`.
    """
    config = {"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}
    (directory / "config.yml").write_text(json.dumps(config))
    (directory / "web.yml").write_text(json.dumps({"basic_auth_users": {"ada": BCRYPT}}))
    command = [
        require("prometheus-alertmanager"),
        f"--config.file={directory}/config.yml",
        f"--web.config.file={directory}/web.yml",
        f"--storage.path={directory}/alertmanager",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    ]
    credentials = base64.b64encode(f"ada:{PASSWORD}".encode()).decode()

    def firing(key=lambda it: it["labels"]["alertname"]):
        connection = HTTPConnection("127.0.0.1", port)
        headers = {"Authorization": f"Basic {credentials}"}
        with contextlib.closing(connection), contextlib.suppress(ConnectionError):
            connection.request("GET", "/api/v2/alerts", headers=headers)
            return {key(it): it for it in json.load(connection.getresponse())}
        return None

    with subprocess.Popen(command) as process:
        try:
            wait_for(lambda: firing() is not None, what="Alertmanager")
            yield firing
        finally:
            process.kill()

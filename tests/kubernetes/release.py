"""A release of the chart in a namespace of its own, driven with helm, kubectl and the API."""

import base64
import http.client
import json
import ssl
import time
from pathlib import Path

from tests import ROOT
from tests.support.system.container_engine import run

CHART = ROOT / "deploy/helm"
HANG_SECONDS = 420
POLL_SECONDS = 1


def until(check, what: str):
    """Like `wait_until`, for checks that start a program or that a restarting pod can fail."""
    deadline = time.monotonic() + HANG_SECONDS
    while True:
        try:
            if found := check():
                return found
            failure = ""
        except (OSError, http.client.HTTPException) as error:
            failure = repr(error)
        assert time.monotonic() < deadline, f"waited {HANG_SECONDS} s for {what} {failure}"
        time.sleep(POLL_SECONDS)


class Release:
    """Has the name `croncord`. `values` are those of the next installation or upgrade."""

    def __init__(self, namespace: str, directory: Path, **values) -> None:
        self.namespace = namespace
        self.directory = directory
        self.values = {
            "image": "localhost/croncord:latest",
            "imagePullPolicy": "Never",
            "service": {"headless": True},  # works without kube-proxy
            "resources": {"requests": {"cpu": "220m"}},  # eight pods fit on two cores
            **values,
        }
        # The tests' jobs use the members' volumes, and an admin creates them.
        self.values["settings"] = {"run_jobs": True, **self.values.get("settings", {})}
        self.token = ""
        self.tls: ssl.SSLContext | None = None

    def kubectl(self, *words, **options) -> str:
        return run("kubectl", "--namespace", self.namespace, *words, **options).stdout.strip()

    def objects(self, *words) -> dict[str, dict]:
        items = json.loads(self.kubectl("get", *words, "--output", "json"))["items"]
        return {it["metadata"]["name"]: it for it in items}

    def pods(self, component: str = "member") -> dict[str, dict]:
        return self.objects("pods", "--selector", f"app.kubernetes.io/component={component}")

    def uids(self, component: str = "member") -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods(component).items()}

    def secrets(self) -> dict[str, dict]:
        found = self.objects("secrets", "--selector", "app.kubernetes.io/name=croncord")
        return {name: secret["data"] for name, secret in found.items()}

    def helm(self, *words, check=True):
        return run("helm", "--namespace", self.namespace, *words, check=check)

    def apply(self, verb: str, *options, chart=CHART, check=True):
        """Install or upgrade."""
        file = self.directory / "values.json"
        file.write_text(json.dumps(self.values))
        return self.helm(verb, "croncord", chart, "--values", file, *options, check=check)

    def scale(self, replicas: int) -> None:
        self.values["members"]["replicas"] = replicas
        self.apply("upgrade")
        self.wait_members(replicas)

    def cli(self, *words, **options) -> str:
        return self.kubectl("exec", "-i", "croncord-0", "--", "croncord", *words, **options)

    def wait_rollout(self) -> None:
        for name in self.kubectl("get", "statefulsets,deployments", "--output", "name").split():
            self.kubectl("rollout", "status", name, f"--timeout={HANG_SECONDS}s")

    def connect(self, ca_name: str = "croncord-ca") -> None:
        """Create an API token, and trust the CA if there is one."""
        created = self.cli("token", "create", "tests", "--role", "admin", "--json")
        self.token = json.loads(created)["token"]
        self.trust_ca(ca_name)

    def trust_ca(self, ca_name: str = "croncord-ca") -> None:
        if secret := self.objects("secrets").get(ca_name):
            pem = base64.b64decode(secret["data"]["tls.crt"]).decode()
            self.tls = ssl.create_default_context(cadata=pem)
            self.tls.check_hostname = False  # the tests connect to a pod's IP address

    def api(self, pod: str = "croncord-0") -> "Api":
        address = self.kubectl(
            "get", "pod", pod, "--output", "jsonpath={.status.podIP}", check=False
        )
        if not address:
            raise ConnectionError(f"{pod} has no address")
        return Api(address, self.token, self.tls)

    def nodes(self) -> dict[str, dict]:
        return {it["name"]: it for it in self.api().json("GET", "nodes")["items"]}

    def wait_members(self, count: int) -> None:
        """Wait until exactly that many pods exist, and each is a voter of the same cluster."""
        names = [f"croncord-{number}" for number in range(count)]

        def voters(pod):
            nodes = self.api(pod).json("GET", "nodes")["items"]
            members = [it for it in nodes if it["role"] != "worker"]
            return [
                it["state"] == "up" and it["role"] != "observer" and it["name"] for it in members
            ]

        until(lambda: sorted(self.pods()) == names, f"the pods {names}")
        self.wait_rollout()
        until(lambda: all(voters(name) == names for name in names), f"the voters {names}")
        assert len({self.api(name).json("GET", "cluster")["cluster_id"] for name in names}) == 1

    def describe(self) -> str:
        """Return what helps to explain a failure."""
        logs = ["logs", "--selector", "app.kubernetes.io/name=croncord", "--prefix", "--tail=60"]
        commands = (["get", "pods"], [*logs, "--ignore-errors"])
        return "\n".join(self.kubectl(*words, check=False) for words in commands)


class Api:
    def __init__(self, address: str, token: str, tls: ssl.SSLContext | None) -> None:
        self._address, self._token, self._tls = address, token, tls

    def text(self, method: str, path: str, body=None) -> str:
        """Return the body of a successful response. Raises OSError."""
        if self._tls:
            link = http.client.HTTPSConnection(self._address, 8470, timeout=30, context=self._tls)
        else:
            link = http.client.HTTPConnection(self._address, 8470, timeout=30)
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        try:
            link.request(method, f"/api/v1/{path}", body and json.dumps(body), headers)
            response = link.getresponse()
            text = response.read().decode()
        finally:
            link.close()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {text}")
        return text

    def json(self, method: str, path: str, body=None):
        return json.loads(self.text(method, path, body))

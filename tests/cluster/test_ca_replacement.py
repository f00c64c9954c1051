"""The manual's steps for certificates and CAs that expire, with real nodes and a shifted clock."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.support.nodes.fake_clocks import ClockFleet, needs_faketime
from tests.support.nodes.fleet import HANG_SECONDS, TOKEN, FleetNode, free_ports, wait_for
from tests.support.nodes.tls_fleet import arguments_of, init_tls

pytestmark = [pytest.mark.cluster, pytest.mark.full, needs_faketime]

NAMES = ("--name", "n1", "--name", "n2")


class AgingFleet(ClockFleet):
    """Two members and a worker. They and the CLI share one clock."""

    def __init__(self, directory, *, is_automatic):
        super().__init__(directory, 2)
        self.old, self.new = directory / "old", directory / "new"
        init_tls(self.old, *NAMES)
        for node in self.nodes:
            options = ["--tls-auto"] if is_automatic else arguments_of(self.old, node.name)
            node._arguments = [*node._arguments, *options]
            node.url, node.ca = node.url.replace("http:", "https:"), self.old / "ca.pem"
            if is_automatic:
                import_ca(node, self.old)

    def clock_of(self, _name):
        return super().clock_of("n1")

    def start_cluster(self):
        super().start_cluster()
        first, token = self.nodes[0], self.directory / "join-token"
        token.write_text(first.post("/api/v1/cluster/join-token", {"role": "worker"})["token"])
        options = ["--role", "worker", "--join", first.url, "--join-token-file", str(token)]
        self.worker = FleetNode(self, "w1", *free_ports(2), options)
        self.worker_ca = self.worker.data_dir / "cluster-ca.pem"
        self.start(self.worker)
        self.wait_connected()

    def cli(self, *words):
        first = self.nodes[0]
        own = {
            "URL": first.url,
            "TOKEN": TOKEN,
            "CA_FILE": str(first.data_dir / "ca.pem"),
            "DATA_DIR": str(first.data_dir),
        }
        env = os.environ | self.clock_of("") | {f"CRONCORD_{k}": it for k, it in own.items()}
        command = [sys.executable, "-m", "croncord", *words]
        return subprocess.run(
            command, env=env, capture_output=True, text=True, timeout=HANG_SECONDS, check=False
        )

    def restart_after(self, days):
        for node in self.created:
            if node.is_alive:
                node.stop()
        self.set_clock(self.nodes[0], f"+{days}d")
        for node in self.created:
            self.start(node)

    def restart_members(self):
        for node in self.nodes:
            if node.is_alive:
                node.stop()
            self.start(node)
            wait_for(lambda node=node: self.cli("node", "list", "--url", node.url).returncode == 0)

    def wait_connected(self):
        def reports():
            nodes = json.loads(self.cli("cluster", "status", "--json").stdout or "{}").get("nodes")
            return [it["state"] for it in nodes or () if it["cpu_percent"] is not None]

        wait_for(lambda: reports() == ["up"] * 3, what="reports of all nodes")

    def wait_checks(self, *expected):
        def matches():
            checks = json.loads(self.cli("doctor", "--json").stdout)
            found = [
                f"{it['verdict']}: {it['message'].partition(' expire')[0]}"
                for it in checks
                if it["check"] in ("CA", "certificates", "port", "answer") and it["verdict"] != "ok"
            ]
            return found == [*expected]

        wait_for(matches, what=f"doctor to report {expected}")


def import_ca(node, directory):
    node.data_dir.mkdir(mode=0o700, exist_ok=True)
    (node.data_dir / "tls").mkdir(mode=0o700, exist_ok=True)
    for name in ("ca.pem", "ca.key"):
        shutil.copy(directory / name, node.data_dir / "tls")


def test_an_automatic_ca_is_reported_and_replaced_in_three_steps(tmp_path):
    with AgingFleet(tmp_path, is_automatic=True) as fleet:
        fleet.restart_after(3600)
        fleet.wait_checks("warning: the CA certificate on n1, n2")
        fleet.cli("cluster", "init-tls", "--dir", fleet.new, *NAMES).check_returncode()
        both = tmp_path / "both.pem"
        both.write_text("".join((it / "ca.pem").read_text() for it in (fleet.old, fleet.new)))
        shutil.copy(both, fleet.worker_ca)
        for node in fleet.nodes:
            node._arguments += ["--tls-ca", str(both)]
        fleet.restart_members()
        fleet.wait_checks("warning: the CA certificate on n1, n2")
        for node in fleet.nodes:
            import_ca(node, fleet.new)
        fleet.restart_members()
        shutil.copy(fleet.new / "ca.pem", fleet.worker_ca)
        for node in fleet.nodes:
            del node._arguments[-2:]
        fleet.restart_members()
        fleet.wait_checks()
        fleet.restart_after(3700)
        fleet.wait_connected()


@pytest.mark.parametrize("is_automatic", [True, False])
def test_an_expired_ca_is_named_and_replaced(tmp_path, is_automatic):
    with AgingFleet(tmp_path, is_automatic=is_automatic) as fleet:
        fleet.restart_after(3700)
        for node in fleet.nodes:
            assert node.process.wait(HANG_SECONDS) == 78
            assert "tls#after-an-expiry" in node.log.read_text()
        fleet.cli("cluster", "init-tls", "--dir", fleet.new, *NAMES).check_returncode()
        shutil.copy(fleet.new / "ca.pem", fleet.worker_ca)
        if not is_automatic:
            shutil.copytree(fleet.new, fleet.old, dirs_exist_ok=True)
        for node in fleet.nodes:
            if is_automatic:
                import_ca(node, fleet.new)
            fleet.start(node)
        fleet.wait_connected()
        fleet.wait_checks()


def test_certificates_are_reported_before_and_after_their_end_and_renewed_in_place(tmp_path):
    with AgingFleet(tmp_path, is_automatic=False) as fleet:
        fleet.restart_after(396.9)
        fleet.wait_checks("bad: the TLS certificates of n1, n2")
        later = tmp_path / "later"
        later.write_text("+397.1d\n")
        later.replace(tmp_path / "n1.clock")
        assert "certificate has expired" in fleet.cli("doctor", "--json").stdout
        fleet.cli("cluster", "init-tls", "--dir", fleet.old, "--renew").check_returncode()
        fleet.wait_checks()
        fleet.wait_connected()

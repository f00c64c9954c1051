"""The repair of old systemd units. `tests/rollout` repairs a guard under systemd."""

import subprocess
import sys

import pytest

from croncord.node.host.systemd import OwnUnit
from croncord.upgrades import host

UNIT = "[Unit]\nDescription=CronCord run of a.service\n{}=a.service\n\n[Service]\nExecStart=flock\n"


def test_only_old_guards_lose_their_order_and_cause_a_reload(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(host, "run_systemctl", calls.append)
    guard, other = tmp_path / "croncord-guard-01.service", tmp_path / "run-u1.service"
    for it in (guard, other):
        it.write_text(UNIT.format("After"))

    for _ in range(2):
        host.repair_old_guards(tmp_path)

    assert guard.read_text() == UNIT.format("JoinsNamespaceOf")
    assert (other.read_text(), calls) == (UNIT.format("After"), ["daemon-reload"])


@pytest.fixture
def repairs(tmp_path, monkeypatch):
    """Return the repairs made so far, on a host whose service has an old unit."""
    made = []
    drop_in = tmp_path / "croncord.service.d" / "05-host.conf"
    monkeypatch.setattr(host, "_UNITS", tmp_path)
    monkeypatch.setattr(host, "find_own_unit", lambda: OwnUnit(name="croncord.service"))
    monkeypatch.setattr(
        host, "unit_property", lambda *_: drop_in.read_text() if drop_in.exists() else ""
    )
    monkeypatch.setattr(host, "run_systemctl", made.append)
    monkeypatch.setattr(host, "repair_old_guards", lambda: made.append("guards"))
    return made


def test_an_old_unit_is_updated_once(repairs):
    assert host.repair_host() == host.repair_host() == OwnUnit(name="croncord.service")
    assert repairs == ["daemon-reload", "guards", "guards"]


def test_a_unit_that_cannot_be_updated_is_a_fault_and_guards_are_still_repaired(repairs, tmp_path):
    (tmp_path / "croncord.service.d").touch()

    unit = host.repair_host()

    assert unit.is_main
    assert unit.fault.startswith("croncord.service is from an older release, and the node cannot")
    assert repairs == ["guards"]


def test_a_node_that_is_no_service_repairs_nothing(repairs, monkeypatch):
    monkeypatch.setattr(host, "find_own_unit", OwnUnit)
    assert (host.repair_host(), repairs) == (OwnUnit(), [])


def test_a_worker_imports_neither_raft_nor_the_converter():
    code = "import sys, croncord.daemon.worker; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    loaded = [it for it in modules if it.startswith(("croncord.raft", "croncord.upgrades."))]
    assert {it.rpartition(".")[2] for it in loaded} == {"former_user", "host", "node_files"}

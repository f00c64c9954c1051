"""`croncord service --run-as`, with real files and a simulated systemd."""

import json
import os
import pwd
import re

import pytest

from croncord.__main__ import main
from croncord.daemon.setup import drop_ins, systemd_service, user_change, user_effects
from croncord.errors import CronCordError
from tests.support.backend.services import fast_directory
from tests.support.system.fake_systemd import FakeSystemd
from tests.support.system.system_service import needs_root, owners

pytestmark = [needs_root, pytest.mark.heavy]

NOBODY = pwd.getpwnam("nobody").pw_uid


class Systemd:
    """A unit whose user is root, with drop-ins, and a node that runs."""

    def __init__(self, directory):
        self.data, self.config = directory / "data", directory / "croncord.toml"
        self.drop_ins = directory / "croncord.service.d"
        self.program, self.capabilities = "/bin/true", "cap_setgid cap_setuid"
        self.daemon_user, self.failing_user, self.starts = "root", None, 0
        self.drop_ins.mkdir()
        (self.data / "raft").mkdir(parents=True)
        self.config.write_text(f'data_dir = "{self.data}"\n')

    def user(self):
        text = "".join(path.read_text() for path in sorted(self.drop_ins.glob("*.conf")))
        return ["root", *re.findall(r"^User=(.*)", text, re.MULTILINE)][-1]

    def properties(self, *_names):
        return {
            "LoadState": "loaded",
            "NeedDaemonReload": "no",
            "ActiveState": "active" if self.daemon_user else "inactive",
            "SubState": "",
            "StatusText": "this node is the leader",
            "User": self.user(),
            "ExecStart": f"{{ argv[]={self.program} serve --config {self.config} ; pid=0 }}",
            "CapabilityBoundingSet": self.capabilities,
        }

    def systemctl(self, verb, *_arguments):
        if verb == "stop":
            self.daemon_user = None
        elif verb == "start":
            if self.user() == self.failing_user:
                raise CronCordError("croncord.service failed to start")
            self.daemon_user, self.starts = self.user(), self.starts + 1

    def running_user(self):
        return pwd.getpwnam(self.daemon_user) if self.daemon_user else None

    def state(self):
        files = {path.name: path.read_text() for path in self.drop_ins.iterdir()}
        return self.daemon_user, owners(self.data), files


@pytest.fixture
def host(monkeypatch):
    with fast_directory() as directory:
        directory.chmod(0o755)
        systemd = Systemd(directory)
        monkeypatch.setattr(systemd_service, "unit_properties", systemd.properties)
        monkeypatch.setattr(systemd_service, "_systemctl", systemd.systemctl)
        monkeypatch.setattr(systemd_service, "running_user", systemd.running_user)
        monkeypatch.setattr(drop_ins, "DROP_IN", systemd.drop_ins / "10-user.conf")
        monkeypatch.setattr(user_change, "PENDING", systemd.drop_ins / "10-user.pending")
        monkeypatch.setattr(user_change, "LOCK", directory / "lock")
        monkeypatch.setattr(user_change, "SCRIPT_SECONDS", 0)
        monkeypatch.setattr(user_change, "_POLL_SECONDS", 0)
        monkeypatch.setattr(user_effects, "about_jobs", lambda *_: ())
        yield systemd


@pytest.fixture
def run_as(capsys):
    def run(user, status=0):
        assert main(["service", "--json", f"--run-as={user}"]) == status, capsys.readouterr()
        return capsys.readouterr()

    return run


def test_a_change_replaces_the_drop_in_and_a_repetition_does_nothing(host, run_as):
    drop_ins.DROP_IN.write_text("[Service]\nUser=root\nKeyringMode=private\n")
    (host.drop_ins / "override.conf").write_text("[Service]\nUser=root\nNice=1\n")
    printed = run_as("nobody")
    assert "also set KeyringMode" in printed.err
    assert "Commented out User=" in printed.err
    assert "Every job runs as nobody" in json.loads(printed.out)["user_meaning"]
    files = {
        "10-user.conf": "[Service]\nUser=nobody\n",
        "override.conf": "[Service]\n# User=root\nNice=1\n",
    }
    assert host.state() == ("nobody", {NOBODY}, files)
    assert not json.loads(run_as("nobody").out)["changed"]
    assert host.starts == 1


@pytest.mark.parametrize("is_adopted", [False, True])
def test_leaving_root_warns_of_adopted_entries(host, run_as, monkeypatch, tmp_path, is_adopted):
    timers = FakeSystemd(tmp_path, monkeypatch)
    timers.add()
    if is_adopted:
        timers.send(timers.order())
    monkeypatch.setattr(user_effects, "Machine", lambda _: timers.machine)
    assert ("adopted cron jobs and timers (1)" in run_as("nobody").err) == is_adopted


def test_a_user_at_a_terminal_is_asked_before_adopted_entries_lose_root(host, run_as, monkeypatch):
    monkeypatch.setattr(user_effects, "about_adopted_entries", lambda *_: "warning")
    monkeypatch.setattr("croncord.daemon.setup.service_command.can_ask", lambda: True)
    monkeypatch.setattr("croncord.daemon.setup.service_command.ask", lambda _: False)
    before = host.state()
    assert "was not changed" in run_as("nobody", 2).err
    assert host.state() == before


def test_a_failed_start_is_undone(host, run_as):
    (host.drop_ins / "override.conf").write_text("[Service]\nUser=root\n")
    before, host.failing_user = host.state(), "nobody"
    assert "failed to start" in run_as("nobody", 1).err
    assert host.state() == before


def test_a_stopped_service_stays_stopped(host, run_as):
    host.daemon_user = None
    assert not json.loads(run_as("nobody").out)["started"]
    assert (host.starts, host.user(), owners(host.data)) == (0, "nobody", {NOBODY})


@pytest.mark.parametrize("is_unit_edited", [False, True])
def test_a_running_script_keeps_its_user(host, run_as, monkeypatch, is_unit_edited):
    monkeypatch.setattr(user_change, "running_shims", lambda _runs: ["shim"])
    if is_unit_edited:
        drop_ins.DROP_IN.write_text("[Service]\nUser=nobody\n")
    assert "croncord node drain" in run_as("nobody", 6).err
    assert host.state()[:2] == ("root", {0})


def test_artifacts_that_only_root_can_read_are_stored_first(host, run_as):
    run = host.data / "runs/a.1"
    (run / "files").mkdir(parents=True)
    (run / "order").write_text(json.dumps({"uid": 1, "user": "daemon", "files": f"{run}/files"}))
    (run / "files/report").touch()
    assert "artifacts of a run as daemon" in run_as("nobody", 6).err
    (run / "packed").touch()
    run_as("nobody")


def test_an_interrupted_change_is_completed_even_for_another_user(host, run_as):
    user_change.PENDING.write_text(json.dumps({"former": [0, 1], "was_started": True}))
    host.daemon_user = None
    os.chown(host.data / "raft", 1, 1)
    run_as("root")
    assert host.state() == ("root", {0}, {"10-user.conf": "[Service]\nUser=root\n"})


def test_root_without_capabilities_is_refused_before_the_node_stops(host, run_as):
    run_as("nobody")
    host.capabilities = ""
    assert "CAP_SETUID" in run_as("root", 2).err
    assert (host.daemon_user, host.starts) == ("nobody", 1)


def test_a_program_that_only_root_can_execute_is_refused(host, run_as):
    host.data.chmod(0o700)
    host.program = host.data / "croncord"
    host.program.symlink_to("/bin/true")
    assert "nobody cannot execute" in run_as("nobody", 2).err
    assert (host.daemon_user, host.starts) == ("root", 0)


def test_a_data_directory_that_depends_on_the_user_is_refused(host, run_as):
    host.config.write_text("")
    assert "Set data_dir" in run_as("nobody", 2).err


@pytest.mark.parametrize(
    ("name", "error"),
    [("rot", "did you mean root"), ("", "not a valid name"), ("a\nGroup=0", "not a valid name")],
)
def test_a_mistyped_user_is_not_created(host, run_as, name, error):
    assert error in run_as(name, 2).err
    assert host.state() == ("root", {0}, {})

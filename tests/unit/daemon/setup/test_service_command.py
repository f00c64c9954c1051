"""`croncord service`, and the unit of `cluster init`, with real files and a simulated systemd."""

import json
import os
import re
import tomllib

import pytest

from croncord.__main__ import main
from croncord.daemon.setup import run_as as run_as_module
from croncord.daemon.setup import service_command, service_unit, systemd_service
from croncord.daemon.unix_users import UserDefaults, store_user_defaults
from tests.support.backend.services import fast_directory
from tests.support.system.system_service import SERVICE_USER, needs_root, owners

pytestmark = [needs_root, pytest.mark.heavy]


class Systemd:
    """A unit with drop-ins, and a node that runs."""

    def __init__(self, directory):
        self.data, self.config = directory / "data", directory / "croncord.toml"
        self.drop_ins = directory / "croncord.service.d"
        self.command = f"/bin/true serve --config {self.config}"
        self.capabilities = "cap_setgid cap_setuid"
        self.is_active, self.starts = True, 0
        self.drop_ins.mkdir()
        (self.data / "raft").mkdir(parents=True)
        self.config.write_text(f'# ours\ndata_dir = "{self.data}"\n')

    def user(self):
        text = "".join(path.read_text() for path in sorted(self.drop_ins.glob("*.conf")))
        return ["", *re.findall(r"^User=(.*)", text, re.MULTILINE)][-1]

    def properties(self, *_names):
        return {
            "LoadState": "loaded",
            "NeedDaemonReload": "no",
            "ActiveState": "active" if self.is_active else "inactive",
            "StatusText": "this node is the leader",
            "User": self.user(),
            "WorkingDirectory": str(self.data),
            "ExecStart": f"{{ argv[]={self.command} ; pid=0 }}",
            "CapabilityBoundingSet": self.capabilities,
        }

    def systemctl(self, verb, *_arguments):
        if verb in ("start", "stop"):
            self.is_active = verb == "start"
            self.starts += self.is_active

    def give_data_to_nobody(self):
        for path in (self.data, self.data / "raft"):
            os.chown(path, SERVICE_USER.pw_uid, SERVICE_USER.pw_gid)

    def run_as_nobody(self):
        self.give_data_to_nobody()
        (self.drop_ins / "override.conf").write_text("[Service]\nUser=nobody\n")

    def settings(self):
        settings = tomllib.loads(self.config.read_text())
        return {name: value for name, value in settings.items() if name != "data_dir"}


@pytest.fixture
def host(monkeypatch):
    with fast_directory() as directory:
        directory.chmod(0o755)
        systemd = Systemd(directory)
        monkeypatch.setattr(systemd_service, "unit_properties", systemd.properties)
        monkeypatch.setattr(systemd_service, "_systemctl", systemd.systemctl)
        monkeypatch.setattr(systemd_service, "ROOT_DROP_IN", systemd.drop_ins / "zz-root.conf")
        monkeypatch.setattr(service_command, "marked_entries", lambda: 0)
        yield systemd


@pytest.fixture
def service(capsys):
    def run(*options, status=0):
        assert main(["service", *options]) == status, capsys.readouterr()
        return capsys.readouterr()

    return run


@pytest.fixture
def run_as(service):
    return lambda user: json.loads(service("--json", f"--run-as={user}").out)


@pytest.fixture
def refusal(host, service):
    def run(user):
        before = host.config.read_text(), host.user()
        error = service(f"--run-as={user}", status=2).err
        assert (host.config.read_text(), host.user(), host.starts) == (*before, 0)
        return error

    return run


@pytest.mark.usefixtures("host")
def test_a_new_host_has_the_default_job_user_and_no_others(service):
    assert service().out == (
        "Jobs run as the user croncord. Other users are not allowed.\n"
        "To allow them: croncord service --run-as root\n"
    )


def test_root_allows_other_users_and_a_repetition_does_nothing(host, run_as):
    result = run_as("root")
    assert (result["user"], result["job_user"], result["changed"]) == ("root", "croncord", True)
    assert host.settings() == {"allow_other_users": True}
    assert host.config.read_text().startswith("# ours")
    assert not run_as("root")["changed"]
    assert (host.starts, list(host.drop_ins.iterdir())) == (1, [])


def test_another_name_sets_the_job_user_and_allows_no_others(host, run_as):
    run_as("root")
    assert run_as("nobody")["user"] == "nobody"
    assert host.settings() == {"job_user": "nobody", "allow_other_users": False}
    assert owners(host.data) == {0}


def test_a_missing_user_is_created(host, run_as, monkeypatch):
    created = []
    monkeypatch.setattr(run_as_module, "create_job_user", created.append)
    run_as("quarterly")
    assert created == [host.settings()["job_user"]] == ["quarterly"]


def test_a_default_that_is_in_effect_is_not_written_because_0_7_0_would_reject_it(host, run_as):
    store_user_defaults(host.data, UserDefaults(allow_other_users=True))
    assert not run_as("root")["changed"]
    assert (host.settings(), host.starts) == ({}, 0)


@pytest.mark.usefixtures("host")
def test_forbidding_other_users_warns_of_adopted_entries(service, monkeypatch):
    monkeypatch.setattr(service_command, "marked_entries", lambda: 2)
    assert "adopted" not in service("--run-as=root").err
    assert "adopted cron jobs and timers (2)" in service("--run-as=nobody").err


def test_a_stopped_service_stays_stopped(host, run_as):
    host.is_active = False
    assert not run_as("nobody")["started"]
    assert (host.starts, host.settings()["job_user"]) == (0, "nobody")


def test_a_key_that_the_job_user_can_read_is_named(host, service):
    key = host.config.with_name("secret")
    key.touch(mode=0o600)
    os.chown(key, SERVICE_USER.pw_uid, 0)
    host.command += f" --job-user nobody --trust-editors --secret-file {key}"
    assert f"because nobody can read {key}" in service().out


def test_a_node_of_another_user_is_separated_at_level_8(host, service, run_as):
    host.give_data_to_nobody()
    assert "begin at feature level 8" in service().out
    assert not run_as("nobody")["changed"]


def test_a_unit_of_another_user_stays_until_it_is_converted(host, service, run_as):
    host.run_as_nobody()
    assert "To separate them: croncord service --run-as nobody" in service().out
    assert run_as("nobody")["changed"]
    assert (host.user(), host.starts, owners(host.data)) == ("root", 1, {SERVICE_USER.pw_uid})
    assert not run_as("nobody")["changed"]


def test_a_unit_without_capabilities_is_refused(host, service, refusal):
    host.run_as_nobody()
    host.capabilities = ""
    assert "CapabilityBoundingSet=" in refusal("root")
    assert "withholds CAP_SETUID" in service().out


@pytest.mark.parametrize("program", ["{data}/croncord", "/bin/true -m croncord"])
def test_root_does_not_start_a_program_that_jobs_can_change(host, refusal, program):
    host.run_as_nobody()
    (host.data / "croncord").touch()
    host.command = host.command.replace("/bin/true", program.format(data=host.data))
    assert f"nobody can change {host.data}" in refusal("nobody")


def test_a_data_directory_that_depends_on_the_user_is_refused(host, refusal):
    host.run_as_nobody()
    host.config.write_text('data_dir = "."')
    assert "Set data_dir" in refusal("nobody")


@pytest.mark.parametrize(
    ("user", "options"), [("root", "--allow-other-users"), ("nobody", "--job-user nobody")]
)
def test_a_unit_without_a_configuration_file_is_told_the_option(host, refusal, user, options):
    host.command = f"/bin/true serve --data-dir {host.data}"
    assert f"Add {options}" in refusal(user)


def test_an_option_of_the_unit_that_overrides_the_file_is_named(host, refusal):
    host.command += " --no-allow-other-users --name n1"
    assert "sets allow_other_users itself" in refusal("root")


@pytest.mark.parametrize(
    ("name", "error"),
    [("rot", "did you mean root"), ("", "not a valid name"), ("a\nGroup=0", "not a valid name")],
)
def test_a_mistyped_user_is_not_created(refusal, name, error):
    assert error in refusal(name)


def test_an_installed_unit_is_roots_even_for_the_node_of_another_user(host, monkeypatch):
    host.give_data_to_nobody()
    unit = host.config.with_name("croncord.service")
    monkeypatch.setattr(systemd_service, "UNIT_FILE", unit)
    monkeypatch.setattr(systemd_service, "is_installed", lambda: False)
    monkeypatch.setattr(service_unit, "program", lambda: ["/bin/python", "-m", "croncord"])
    systemd_service.SystemdService(host.config, host.data).install()
    assert "\nUser=root\n" in unit.read_text()
    assert "ExecStart=/bin/python -P -m croncord serve" in unit.read_text()


def test_a_host_without_the_unit_is_given_the_option_of_serve(monkeypatch, capsys):
    monkeypatch.setattr(systemd_service, "is_installed", lambda: False)
    assert main(["service", "--run-as", "root"]) == 2
    assert "add --allow-other-users" in capsys.readouterr().err

"""The users that a node reports, on hosts with simulated account databases."""

from types import SimpleNamespace

import pytest

from croncord.node.host import user_probe
from croncord.node.host.user_probe import UserProbe, find_users
from croncord.node.process.job_users import JobUsers
from tests.support.nodes.fleet import wait_for

OPEN = JobUsers(allows_others=True)


@pytest.fixture
def uids(monkeypatch, tmp_path):
    uids = {"root": 0, "ada": 1000}

    def entry(name):
        return SimpleNamespace(pw_name=name, pw_uid=uids[name])

    for name in ("PASSWD", "NSSWITCH", "STATUS", "UID_MAP"):
        monkeypatch.setattr(user_probe, name, tmp_path / name)
    user_probe.NSSWITCH.write_text("passwd: compat [NOTFOUND=continue] systemd # ldap\n")
    accounts = SimpleNamespace(getpwnam=entry, getpwall=lambda: list(map(entry, uids)))
    monkeypatch.setattr(user_probe, "pwd", accounts)
    monkeypatch.setattr(user_probe, "os", SimpleNamespace(geteuid=lambda: 0))
    return uids


def rejected(*requested, rules=OPEN):
    users = find_users(rules, requested)
    return [name for name in ("root", "ada", "bob") if users.fault(name)]


def test_root_runs_as_every_local_user(uids):
    assert rejected() == ["bob"]


def test_a_host_without_other_users_runs_only_as_the_names_of_its_job_user(uids):
    uids["bob"] = uids["ada"]
    assert rejected(rules=JobUsers("ada")) == ["root"]


def test_root_without_capabilities_cannot_switch_users(uids):
    assert user_probe.may_switch_users()
    user_probe.STATUS.write_text("CapEff:\t0000000000000000\n")
    assert not user_probe.may_switch_users()


@pytest.mark.parametrize(
    ("ranges", "may_switch"),
    [
        ("         0       1000          1\n", False),
        ("         0       1000          1\n         1     100000      65536\n", True),
        ("         0          0 4294967295\n", True),
    ],
)
def test_root_cannot_switch_users_in_a_namespace_that_has_no_others(uids, ranges, may_switch):
    user_probe.UID_MAP.write_text(ranges)
    assert user_probe.may_switch_users() == may_switch


@pytest.mark.parametrize(
    ("file", "text"), [("NSSWITCH", "passwd: files sss"), ("PASSWD", "+::::::")]
)
def test_a_directory_service_is_asked_only_for_requested_users(uids, file, text):
    getattr(user_probe, file).write_text(text)
    del user_probe.pwd.getpwall
    assert rejected() == []
    assert rejected("ada", "bob") == ["bob"]


def test_a_list_that_is_too_long_excludes_only_requested_users(uids):
    uids.update({f"user{uid}": uid for uid in range(2000, 4000)})
    assert (rejected(), rejected("bob")) == ([], ["bob"])


@pytest.mark.parametrize("is_local", [True, False])
def test_a_user_that_is_created_later_is_reported(uids, is_local):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    probe = UserProbe(clock, OPEN, tuple)
    assert probe.latest().fault("bob")
    uids["bob"] = 1001
    if is_local:
        user_probe.PASSWD.write_text("bob")
    else:
        clock.monotonic = lambda: user_probe.INTERVAL_SECONDS
    wait_for(lambda: not probe.latest().fault("bob"))

"""Who a script runs as."""

import os
import pwd

import pytest

from croncord.node.process.job_users import JobUsers, find_account
from croncord.node.shim.rundir import StartRefused


def test_without_a_name_it_is_the_user_of_this_program():
    own = pwd.getpwuid(os.geteuid())
    account = find_account("")
    assert (account.name, account.uid, account.home) == (own.pw_name, own.pw_uid, own.pw_dir)
    assert not account.is_other
    assert find_account(own.pw_name) == account


def test_an_unknown_user_name_is_rejected():
    with pytest.raises(StartRefused, match="the user zaphod does not exist on this node"):
        find_account("zaphod")


def test_only_root_may_start_scripts_as_another_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: pwd.getpwnam("daemon").pw_uid)
    assert not find_account("daemon").is_other
    with pytest.raises(StartRefused, match="the daemon does not run as root"):
        JobUsers().account("root")


def test_a_number_without_a_name_has_an_account_too(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    account = find_account("")
    assert (account.name, account.home, account.shell) == ("54321", "/", "/bin/sh")


def test_a_user_without_a_login_shell_gets_a_plain_one(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert find_account("daemon").shell == "/bin/sh"


@pytest.mark.parametrize(
    ("rules", "user", "needs_own_user", "expected"),
    [
        (JobUsers("daemon"), "", True, "daemon"),
        (JobUsers("daemon"), "daemon", True, "daemon"),
        (JobUsers("daemon"), "root", False, "does not allow other users"),
        (JobUsers("daemon"), "nobody", False, "does not allow other users"),
        (JobUsers("daemon", allows_others=True), "", False, "daemon"),
        (JobUsers("daemon", allows_others=True), "croncord", True, "daemon"),
        (JobUsers("daemon", allows_others=True), "root", False, "root"),
        (JobUsers("daemon", allows_others=True), "root", True, "does not name root"),
        (JobUsers("daemon", allows_others=True), "nobody", True, "nobody"),
        (JobUsers("root", exposure="it is root"), "", False, "root"),
        (JobUsers("root", exposure="it is root"), "", True, "only an admin may save"),
        (JobUsers("root", exposure="it is root"), "root", True, "only an admin may save"),
        (JobUsers("root"), "", True, "root"),
        (JobUsers("root"), "croncord", False, "does not (exist|allow)"),
    ],
)
def test_the_hosts_rules_decide_the_account(monkeypatch, rules, user, needs_own_user, expected):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    if " " not in expected:
        assert rules.account(user, needs_own_user=needs_own_user).name == expected
        return
    with pytest.raises(StartRefused, match=expected):
        rules.account(user, needs_own_user=needs_own_user)

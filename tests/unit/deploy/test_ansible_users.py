"""The Unix users that the Ansible role gives a host, and the owners of its files."""

import json
import os
import pwd

import pytest

from croncord.config.data_files import UNIX_USERS
from croncord.daemon.unix_users import UserDefaults, store_user_defaults
from tests.support.ansible_role import plugin
from tests.unit.deploy.test_ansible_plan import Host

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: run the tests with sudo")

NOBODY = pwd.getpwnam("nobody")
OLD = "croncord_0.7.0+deb12_amd64.deb"
PODMAN = {"container_runtime": "podman"}


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path, "a")


def has_run_as(host, user):
    host.by_hand()
    os.chown(host.data / "node.json", pwd.getpwnam(user).pw_uid, -1)


def take_files(host, **defaults):
    store_user_defaults(host.data, UserDefaults(**defaults))
    os.chown(host.data / "node.json", 0, 0)


def user_settings(host, plan):
    return {key: it for key, it in host.apply(plan).items() if "user" in key}


@pytest.mark.parametrize(
    ("variables", "settings", "podman_user"),
    [
        ({}, {}, ""),
        ({"run_as": "croncord"}, {}, ""),
        ({"run_as": "batch"}, {"job_user": "batch"}, ""),
        ({"run_as": "root"}, {"allow_other_users": True}, ""),
        ({"settings": PODMAN}, {}, ""),
        ({"settings": PODMAN, "run_as": "croncord"}, {"helper_user": "croncord"}, "croncord"),
        ({"run_as": "batch", "extra_settings": {"job_user": "etl"}}, {"job_user": "etl"}, ""),
    ],
)
def test_a_new_node_is_root_and_gets_only_the_settings_that_differ(
    host, variables, settings, podman_user
):
    plan = host.plan(**variables)
    assert (plan["node"]["unit_user"], plan["users"]["podman_user"]) == ("root", podman_user)
    assert plan["users"]["job_user"] == settings.get("job_user", "croncord")
    assert user_settings(host, plan) == settings


@pytest.mark.parametrize("run_as", [None, "root"])
def test_a_root_service_keeps_allowing_other_users_without_a_setting(host, run_as):
    has_run_as(host, "root")
    plan = host.plan(run_as=run_as)
    assert plan["users"]["allows_others"]
    assert user_settings(host, plan) == {}
    assert user_settings(host, host.plan(run_as="croncord")) == {"allow_other_users": False}
    assert user_settings(host, host.plan(run_as="root")) == {}


@pytest.mark.parametrize("run_as", [None, "nobody"])
def test_the_plan_is_the_same_before_and_after_the_node_takes_its_files(host, run_as):
    has_run_as(host, "nobody")
    assert user_settings(host, host.plan(run_as=run_as, settings=PODMAN)) == {}
    before = host.plan(run_as=run_as, settings=PODMAN)
    assert (before["users"]["job_user"], before["users"]["podman_user"]) == ("nobody", "nobody")
    take_files(host, job_user="nobody", helper_user="nobody")
    assert host.plan(run_as=run_as, settings=PODMAN) == before


@pytest.mark.parametrize("user", ["nobody", "root"])
def test_a_rollback_gives_the_unit_its_user_back_and_removes_the_new_settings(host, user):
    has_run_as(host, user)
    extra = {"trust_editors": True, "helper_user": "nobody"}
    host.apply(host.plan(extra_settings=extra))
    plan = host.plan(release=OLD, extra_settings=extra)
    assert plan["node"]["unit_user"] == user
    assert not host.apply(plan).keys() & extra.keys()


def test_a_rollback_that_would_make_jobs_root_is_refused(host):
    has_run_as(host, "root")
    take_files(host)
    (problem,) = host.plan(release=OLD)["problems"]
    assert "would run the jobs as root" in problem
    assert host.plan(release=OLD, run_as="root")["problems"] == []


@pytest.mark.parametrize("record", [{"run_as": "nobody"}, {"settings": []}], ids=["0.8", "0.7"])
def test_a_host_that_has_lost_its_data_keeps_its_job_user(host, record):
    host.write(host.etc / "ansible.json", json.dumps(record))
    host.service["unit_user"] = "root" if "run_as" in record else "nobody"
    assert user_settings(host, host.plan()) == {"job_user": "nobody"}


def test_a_former_service_user_gets_only_the_credentials_that_its_node_reads(host):
    has_run_as(host, "nobody")
    files = host.plan(token="first", contents={"vault_token_file": "hvs"})["files"]
    readable = {it["path"].rpartition("/")[2]: it["is_for_node"] for it in files}
    assert readable == {"bootstrap-token": False, "vault.token": True}


def test_a_file_that_the_node_has_taken_is_not_given_back(tmp_path):
    file = plugin("modules", "node").File(tmp_path / "key", "text", uid=NOBODY.pw_uid, mode=0o600)
    file.apply()
    assert not file.differs()
    assert file._replace(uid=0).differs()
    os.chown(file.path, 0, 0)
    assert not file.differs()


def test_the_role_reads_the_nodes_file_of_defaults():
    assert plugin("module_utils", "files").USER_DEFAULTS == UNIX_USERS

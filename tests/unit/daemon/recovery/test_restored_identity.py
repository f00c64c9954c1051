"""A restored member gets the name and the Unix users of the one that it replaces."""

import asyncio
import json
import os
import socket

import pytest
from msgspec.structs import replace

from croncord.__main__ import main
from croncord.daemon.data_dir import DataDir
from croncord.daemon.setup import adopted_entries
from croncord.daemon.unix_users import UserDefaults, user_defaults
from croncord.features.backups.operations import BackupOrder
from croncord.state.cluster.former_nodes import former_node
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.backend.workers import join
from tests.support.state.adoption_records import set_adoption
from tests.support.system.system_service import install_service, needs_root, owners
from tests.support.system.unix_users import use_default_users
from tests.unit.daemon.recovery.test_restore import installed

pytestmark = [pytest.mark.heavy, needs_root]

AS_ROOT = UserDefaults(allow_other_users=True)


async def back_up(path, user):
    """Write a backup on n1, whose cluster has a worker and an adopted line."""
    (path / "old").mkdir()
    backend = await Backend.open(path / "old")
    state, now = backend.replica.state, backend.clock.now()
    await join(backend, "w1")
    for name in ("n1", "w1"):
        await backend.do(PutNode(at=now, node=replace(state.nodes[name], service_user=user)))
    await backend.do(set_adoption(state, (await backend.job()).id, now))
    pieces = [piece async for piece in await backend.backup.begin(ADMIN, BackupOrder())]
    await backend.close()
    (path / "b.backup").write_bytes(b"".join(pieces))


class NewHost:
    """A host with the package."""

    def __init__(self, path, monkeypatch, capsys):
        self.path, self._capsys = path, capsys
        self.data = install_service(path, monkeypatch, user="")
        use_default_users(monkeypatch)
        monkeypatch.setattr(socket, "gethostname", lambda: "new-host")
        monkeypatch.setattr(adopted_entries, "marked_entries", lambda: 0)

    def restore(self, *options, user="root"):
        asyncio.run(back_up(self.path, user))
        status = main(["cluster", "restore", str(self.path / "b.backup"), *options])
        printed = self._capsys.readouterr()
        assert status == 0, printed
        return printed

    @property
    def users(self):
        return user_defaults(self.data)

    @property
    def name(self):
        return DataDir(self.data).place().identity.name


@pytest.fixture
def host(monkeypatch, capsys):
    with fast_directory() as path:
        yield NewHost(path, monkeypatch, capsys)


def test_a_new_host_replaces_the_member_that_wrote_the_backup(host):
    out, err = host.restore()
    assert (host.name, host.users, owners(host.data)) == ("n1", AS_ROOT, {0})
    assert err.endswith("start n1 as the first member:\n  croncord cluster init --run-as root\n")
    assert "  croncord cluster join-token --name w1 --role worker  # --run-as root\n" in err
    assert "Restore its crontabs" in err
    assert "paused" not in err
    assert len((out + err).splitlines()) <= 16
    assert former_node(installed(host.path)[1], "w1")[:2] == ("worker", "root")


def test_a_host_with_the_name_of_a_member_replaces_that_one(host, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "n2")
    host.restore()
    assert host.name == "n2"


def test_a_member_with_a_new_name_gets_the_user_too(host):
    result = json.loads(host.restore("--name", "m1", "--json").out)
    assert (result["name"], result["former_user"], host.users) == ("m1", "root", AS_ROOT)


def test_a_dry_run_names_the_user_and_paused_and_changes_nothing(host):
    err = host.restore("--dry-run", "--catch-up").err
    assert "allows jobs of other users, including root, like the previous n1" in err
    assert "add --paused" in err
    assert not list(host.data.iterdir())


def test_a_paused_cluster_says_how_it_resumes(host):
    assert "paused until you run `croncord cluster resume`" in host.restore("--paused").err


def test_root_records_the_users_without_systemd_too(host):
    (host.path / "bin/systemctl").write_text("#!/bin/sh\n")
    assert "with `croncord serve`" in host.restore().err
    assert host.users == AS_ROOT


def test_a_former_user_that_exists_becomes_the_job_user(host):
    assert "Jobs run as the user nobody, like" in host.restore(user="nobody").err
    assert host.users == UserDefaults(job_user="nobody")


def test_a_former_user_that_is_missing_is_left_to_the_printed_command(host):
    assert host.restore(user="no-such-user").err.endswith("init --run-as no-such-user\n")
    assert host.users == UserDefaults()


def test_the_default_user_needs_no_option(host):
    err = host.restore(user="croncord").err
    assert err.endswith("croncord cluster init\n")
    assert "previous n1" not in err


def test_the_settings_of_the_host_stay_with_a_warning(host, monkeypatch):
    monkeypatch.setenv("CRONCORD_ALLOW_OTHER_USERS", "false")
    err = host.restore().err
    assert "warning: the previous n1 ran as the user root" in err
    assert err.endswith("croncord cluster init\n")
    assert host.users == UserDefaults()


def test_a_backup_does_not_allow_other_users_on_a_host_that_has_a_node(host):
    DataDir(host.data).make_secret()
    os.chown(host.data, 0, 0)
    assert host.restore("--replace-data", "--name", "n1").err.endswith(" --run-as root\n")
    assert host.users == UserDefaults()


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_a_backup_without_the_user_causes_a_warning(host, options):
    err = host.restore(*options, user="").err
    assert "warning: the previous n1 ran as an unknown user" in err
    assert "--run-as root" in err
    assert host.users == UserDefaults()

"""A restored member gets the name and the service user of the one that it replaces."""

import asyncio
import json
import socket

import pytest
from msgspec.structs import replace

from croncord.__main__ import main
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery import restored_user
from croncord.daemon.setup import drop_ins, stopped_node, systemd_service, user_change, user_effects
from croncord.errors import ConfigError
from croncord.features.backups.operations import BackupOrder
from croncord.state.cluster.former_nodes import former_node
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.backend.workers import join
from tests.support.state.adoption_records import set_adoption
from tests.support.system.system_service import install_service, needs_root
from tests.unit.daemon.recovery.test_restore import installed

pytestmark = [pytest.mark.heavy, needs_root]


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
    """A host with the package, whose service runs as nobody."""

    def __init__(self, path, monkeypatch, capsys):
        self.path, self._capsys = path, capsys
        self.users = []
        """The users that the service was changed to."""
        self.data = install_service(path, monkeypatch)
        config = path / "croncord.toml"
        config.write_text(f'data_dir = "{self.data}"')
        for module in (stopped_node, restored_user):
            monkeypatch.setattr(module, "SERVICE_CONFIG", config)
        monkeypatch.setattr(socket, "gethostname", lambda: "new-host")
        monkeypatch.setattr(drop_ins, "drop_in_user", lambda: None)
        monkeypatch.setattr(user_effects, "marked_entries", lambda: 0)
        monkeypatch.setattr(systemd_service, "was_started", lambda: False)
        monkeypatch.setattr(user_change, "check_change", lambda _name, _files: None)
        monkeypatch.setattr(user_change, "change_user", lambda name, _: self.users.append(name))

    def restore(self, *options, user="root"):
        asyncio.run(back_up(self.path, user))
        status = main(["cluster", "restore", str(self.path / "b.backup"), *options])
        printed = self._capsys.readouterr()
        assert status == 0, printed
        return printed

    @property
    def name(self):
        return DataDir(self.data).place().identity.name


@pytest.fixture
def host(monkeypatch, capsys):
    with fast_directory() as path:
        yield NewHost(path, monkeypatch, capsys)


def test_a_new_host_replaces_the_member_that_wrote_the_backup(host):
    out, err = host.restore()
    assert (host.name, host.users) == ("n1", ["root"])
    assert err.endswith("start n1 as the first member:\n  croncord cluster init --run-as root\n")
    assert "  croncord cluster join-token --name w1 --role worker  # runs as root\n" in err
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
    assert (result["name"], result["former_user"], host.users) == ("m1", "root", ["root"])


def test_a_dry_run_names_the_user_and_paused_and_changes_nothing(host):
    err = host.restore("--dry-run", "--catch-up").err
    assert "runs as the user root, like the previous n1" in err
    assert "add --paused" in err
    assert not host.users


def test_a_paused_cluster_says_how_it_resumes(host):
    assert "paused until you run `croncord cluster resume`" in host.restore("--paused").err


def test_a_user_that_was_chosen_for_the_host_stays_with_a_warning(host, monkeypatch):
    monkeypatch.setattr(drop_ins, "drop_in_user", lambda: "nobody")
    err = host.restore().err
    assert "the previous n1 ran as the user root. Jobs that name no user now run as nobody" in err
    assert err.endswith("croncord cluster init\n")
    assert not host.users


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_a_backup_without_the_user_causes_a_warning(host, options):
    err = host.restore(*options, user="").err
    assert "warning: the previous n1 ran as an unknown user" in err
    assert "croncord service --run-as root" in err
    assert not host.users


def test_a_change_that_fails_is_left_to_the_next_command(host, monkeypatch):
    def refuse(_name, _files):
        raise ConfigError("the unit forbids it")

    monkeypatch.setattr(user_change, "check_change", refuse)
    err = host.restore().err
    assert "warning: the service user is not root yet: the unit forbids it" in err
    assert err.endswith("croncord cluster init --run-as root\n")

"""`cluster restore` on a host that has a node: the dry run, `--replace-data` and the rollback."""

import asyncio
import contextlib
import errno
import itertools
import json
import os
import pathlib
import tomllib
from datetime import UTC, datetime

import pytest

from croncord.__main__ import main
from croncord.config.node_identity import NodeIdentity
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.recovery import replacement, restore, restore_plan
from croncord.daemon.setup import cluster_init
from croncord.daemon.stored_ca import encrypted_ca, store_ca
from croncord.domain.backup_format import CA_SECRET_NAME
from croncord.errors import ConfigError
from croncord.node.vault import SecretVault
from tests.support.backend.services import fast_directory
from tests.unit.daemon.recovery.test_restore import OTHER, SECRET, installed, taken

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def backup():
    with fast_directory() as path:
        yield asyncio.run(taken(path, secret=True))[0]


class Member:
    """The data directory of a member that has joined a cluster, and its configuration file."""

    def __init__(self, path, backup, capsys):
        self.path, self.data, self._backup, self._capsys = path, path / "data", backup, capsys
        self.files = DataDir(self.data)
        for name in ("raft/journal/data", "logs/index", "runs/a.1/order", "job-home/count", "mine"):
            (self.data / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            (self.data / name).write_text("old")
        self.use_secret(SECRET)
        self.files.store_ca_certificate("certificate")
        self.files.store_identity(NodeIdentity(name="n2", http="10.0.0.2:8470"))
        self.files.store_cluster_record(ClusterRecord(role="auto", members={"n1": "10.0.0.1:8471"}))
        prepare_data_dir(self.data).close()
        self.config = path / "croncord.toml"
        self.config.write_text(
            f'data_dir = "{self.data}"\ntls_auto = true\njoin = ["https://127.0.0.1:1"]\n'
        )

    def use_secret(self, secret):
        self.files.store_cluster_secret(secret.encode())
        store_ca(self.files, SecretVault(secret.encode()), "the node's CA")

    def secret_file(self, secret):
        path = self.path / "secret"
        path.touch(mode=0o600)
        path.write_text(secret)
        return path

    def run(self, *words, status=0):
        result = main(["cluster", *map(str, words)])
        printed = self._capsys.readouterr()
        assert result == status, printed
        return printed

    def restore(self, *options, status=0):
        return self.run("restore", self._backup, "--config", self.config, *options, status=status)

    def password(self):
        sealed = installed(self.path)[1].secrets["DB_PASSWORD"].sealed
        return SecretVault(self.files.secret()).open("DB_PASSWORD", sealed)


@pytest.fixture
def member(backup, capsys):
    with fast_directory() as path:
        yield Member(path, backup, capsys)


def contents(directory):
    return {
        str(path.relative_to(directory)): (
            path.stat().st_mode,
            path.is_file() and path.read_bytes(),
        )
        for path in directory.rglob("*")
    }


def test_the_node_keeps_its_name_secret_and_ca_and_the_users_files(member, backup):
    before = contents(member.data)
    result = json.loads(member.restore("--replace-data", "--json").out)
    (replaced,) = member.data.glob("replaced-*")
    assert result["replaced_dir"] == str(replaced)
    assert result["leftovers"] == [str(replaced), str(backup)]
    staying = {"job-home", "job-home/count", "mine", "lock"}
    moved = {name: it for name, it in before.items() if name not in staying}
    assert contents(replaced) | {"runs": moved["runs"]} == moved
    assert staying <= contents(member.data).keys()
    assert not {"runs/a.1", "cluster.json", "restoring"} & contents(member.data).keys()
    assert installed(member.path)[0].members.keys() == {"n2"}
    assert (member.files.secret(), member.password()) == (SECRET.encode(), "hunter22")
    ca = SecretVault(SECRET.encode()).open(CA_SECRET_NAME, encrypted_ca(member.files))
    assert (ca, member.files.authority_file.read_text()) == ("the node's CA", "certificate")


def test_a_bootstrap_token_that_the_backup_lacks_gets_a_warning(member, monkeypatch):
    assert "If you had revoked it" not in member.restore("--replace-data").err
    monkeypatch.setenv("CRONCORD_BOOTSTRAP_TOKEN_FILE", str(member.secret_file(OTHER)))
    assert "If you had revoked it" in member.restore("--replace-data").err


def test_options_replace_the_name_and_the_secret_and_with_it_the_ca(member):
    member.restore("--replace-data", "--name", "m1", "--new-secret")
    assert member.files.place().identity.name == "m1"
    assert member.files.secret() != SECRET.encode()
    assert member.password() == "hunter22"
    assert not encrypted_ca(member.files)


def test_a_backup_from_before_a_rotation_gets_the_current_secret(member):
    member.use_secret(OTHER)
    old = member.secret_file(SECRET)
    assert f"\n  {old}\n" in member.restore("--replace-data", "--old-secret-file", old).err
    assert (member.files.secret(), member.password()) == (OTHER.encode(), "hunter22")


@pytest.mark.parametrize("option", ["--old-secret-file", "--secret-file"])
def test_the_secret_in_use_stays_and_is_no_leftover(member, option):
    printed = member.restore("--replace-data", option, member.files.secret_file, "--json")
    assert str(member.files.secret_file) not in json.loads(printed.out)["leftovers"]
    assert member.password() == "hunter22"


def test_init_makes_it_the_first_member_at_its_previous_address(member, monkeypatch):
    monkeypatch.setattr(cluster_init, "address_towards", lambda _url: "10.9.9.9")
    monkeypatch.setattr(cluster_init, "is_own", lambda _host: True)
    member.restore("--replace-data")
    member.run("init", "--no-service", "--config", member.config)
    config = tomllib.loads(member.config.read_text())
    assert (config["raft"], config["tls_auto"], "join" in config) == ("10.0.0.2:8471", True, False)


def test_init_on_a_restored_worker_drops_the_role_and_the_ca_of_the_old_cluster(member):
    member.config.write_text(f'data_dir = "{member.data}"\nrole = "worker"\ntls_ca = "/old/ca.pem"')
    member.files.store_identity(NodeIdentity(name="w1"))
    member.restore("--replace-data")
    member.run("init", "--no-service", "--config", member.config, "--host", "127.0.0.1")
    assert not {"role", "tls_ca"} & tomllib.loads(member.config.read_text()).keys()


def test_only_a_dry_run_works_while_the_node_runs(member):
    before = contents(member.data)
    with prepare_data_dir(member.data):
        assert "It can be restored" in member.restore("--replace-data", "--dry-run").out
        assert "in use by another running node" in member.restore("--replace-data", status=2).err
    assert contents(member.data) == before


@pytest.mark.parametrize(
    ("fault", "status", "message"),
    [
        ("not empty", 6, "add --replace-data"),
        ("secret", 2, "this node's does not match"),
        ("new secret", 2, "--new-secret cannot replace"),
        ("settings", 2, "max_runs is -1"),
        ("not a directory", 2, "is not a directory"),
        ("mount point", 6, "because it is a mount point"),
        ("space", 1, "has 100 B free"),
    ],
)
def test_a_dry_run_fails_like_the_restore(member, monkeypatch, fault, status, message):
    options = [] if fault == "not empty" else ["--replace-data"]
    if fault == "secret":
        member.use_secret(OTHER)
    elif fault == "new secret":
        options += ["--new-secret", "--secret-file", member.secret_file(SECRET)]
    elif fault == "settings":
        monkeypatch.setenv("CRONCORD_MAX_RUNS", "-1")
    elif fault == "not a directory":
        options += ["--data-dir", member.config / "data"]
    elif fault == "mount point":
        monkeypatch.setattr(os.path, "ismount", lambda path: path.name == "logs")
    elif fault == "space":
        monkeypatch.setattr(restore_plan, "free_bytes", lambda _path: 100)
    before = contents(member.path)
    error = member.restore(*options, "--dry-run", status=status).err
    assert message in error
    assert member.restore(*options, status=status).err == error
    assert contents(member.path) == before


@pytest.mark.parametrize(
    ("secret", "readable", "message"),
    [
        (SECRET, True, "Not checked: the settings"),
        (OTHER, False, "warning: this host's cluster secret cannot decrypt 1 secret"),
        (None, None, "Not checked: the cluster secret"),
    ],
)
def test_a_dry_run_without_options_succeeds_on_any_host(
    member, backup, monkeypatch, secret, readable, message
):
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(member.data if secret else "/dev/null/data"))
    member.use_secret(secret or SECRET)
    assert message in member.run("restore", backup, "--dry-run").err
    result = json.loads(member.run("restore", backup, "--dry-run", "--json").out)
    assert (result["checked"], result["secrets_readable"]) == ("file", readable)


@pytest.mark.parametrize(
    ("error", "status"), [(KeyboardInterrupt(), 130), (OSError(errno.ENOSPC, "full"), 1)]
)
def test_a_failure_in_the_last_step_puts_the_old_data_back(member, monkeypatch, error, status):
    store = restore._store_node_files

    def store_and_fail(*arguments):
        store(*arguments)
        raise error

    monkeypatch.setattr(restore, "_store_node_files", store_and_fail)
    before = contents(member.data)
    printed = member.restore("--replace-data", "--new-secret", status=status)
    assert "the previous data is back" in printed.err
    assert contents(member.data) == before


class Killed(BaseException):
    pass


@contextlib.contextmanager
def killed_at(step):
    """Let that many renames and deletions happen, and no later one, as after SIGKILL."""
    steps = itertools.count()

    def guarded(function):
        def call(*arguments, **options):
            if next(steps) >= step:
                raise Killed
            return function(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "unlink", "rmdir"):
            patch.setattr(pathlib.Path, name, guarded(getattr(pathlib.Path, name)))
        yield


def test_a_kill_at_any_step_of_a_restore_or_its_rollback_loses_nothing(member):
    before, replaced = contents(member.data), member.files.replaced_dir(datetime.now(UTC))

    def fail():
        with replacement.transaction(member.data, replaced):
            for name in ("raft", "ledger"):
                (member.data / name).mkdir()
            member.use_secret(OTHER)
            raise KeyboardInterrupt

    for step in itertools.count():
        with pytest.raises((Killed, KeyboardInterrupt)) as stopped, killed_at(step):
            fail()
        replacement.roll_back(member.data)
        assert contents(member.data) == before, step
        if stopped.type is KeyboardInterrupt:
            break
    assert step > 20


def test_repeating_a_killed_restore_finishes_it(member, monkeypatch):
    def kill(*_arguments):
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(replacement, "_end", kill)
        patch.setattr(replacement, "roll_back", kill)
        with pytest.raises(Killed):
            member.restore("--replace-data", "--new-secret")
    with pytest.raises(ConfigError, match="a restore was interrupted"):
        member.files.check_not_removed()
    assert "without --dry-run" in member.restore("--replace-data", "--dry-run", status=6).err

    member.restore("--replace-data", "--new-secret")
    (replaced,) = member.data.glob("replaced-*")
    assert (replaced / "raft/journal/data").read_text() == "old"
    assert (DataDir(replaced).secret(), member.password()) == (SECRET.encode(), "hunter22")

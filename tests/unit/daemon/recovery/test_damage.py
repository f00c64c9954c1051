"""Which data directories count as used, and what the advice says."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from croncord.config.settings import Settings
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.recovery import advice
from croncord.daemon.recovery.advice import Advice
from croncord.daemon.recovery.damage import SecretCheck, check_stopped_member
from croncord.errors import ConfigError
from croncord.node.vault import SecretVault
from croncord.raft.journal import LmdbJournal, RaftDamaged
from croncord.state.state import ClusterState
from croncord.storage.truncation import has_used_pages
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock

OTHERS = {"cluster_id": "c1", "members": {"n2": "n2:8471"}, "urls": ("http://n2:8470",)}
FIRST_START = (
    "lock",
    "admin.token",
    "cluster.secret",
    "ledger/data.mdb",
    "raft/journal/owner",
    "raft/journal/data.mdb",
    "raft/journal/tail",
)


def check(data_dir, **fields):
    settings = Settings(name="n1", data_dir=data_dir, **fields)
    check_stopped_member(settings, Advice(settings, fields))


def refusal(data_dir, **fields):
    with pytest.raises(ConfigError) as caught:
        check(data_dir, **fields)
    return caught.value.hint


def touch(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()


@pytest.mark.parametrize(
    "record",
    [
        ClusterRecord(),
        ClusterRecord(role="auto", **OTHERS),
        ClusterRecord(joins_anew=True, **OTHERS),
    ],
    ids=["first start", "join", "promotion"],
)
def test_interrupted_first_start_is_not_damage(tmp_path, record):
    DataDir(tmp_path).store_cluster_record(record)
    for name in FIRST_START:
        touch(tmp_path / name)
        check(tmp_path, tls_auto=True)
        assert not DataDir(tmp_path).has_lost_journal
    LmdbJournal(tmp_path / "raft/journal").close()


@pytest.mark.parametrize("fields", [{"role": "worker"}, {"role": "auto", "replaces_history": True}])
def test_interrupted_removal_of_the_stores_is_not_damage(tmp_path, fields):
    touch(tmp_path / "introduced")
    DataDir(tmp_path).store_cluster_record(ClusterRecord(**fields, **OTHERS))
    check(tmp_path)
    assert not DataDir(tmp_path).has_lost_journal


@pytest.mark.parametrize("sign", ["introduced", "raft/snapshot", "cluster.json"])
def test_any_sign_of_use_prevents_a_new_cluster(tmp_path, sign):
    touch(tmp_path / sign)
    (tmp_path / sign).write_text('{"cluster_id": "c1"}')
    assert "has no automatic backup" in refusal(tmp_path)
    assert "move the data directory aside" in refusal(tmp_path)


@pytest.mark.parametrize(
    ("accepted", "is_caught_up", "is_problem"),
    [([], True, True), ([b"old"], True, False), ([], False, False)],
)
async def test_a_replaced_cluster_secret_is_a_problem_but_a_rotation_is_not(
    accepted, is_caught_up, is_problem
):
    state, clock, key_id = ClusterState(), ManualClock(NOON), SecretVault(b"old").key_id
    state.secrets = {"a": SimpleNamespace(name="a", sealed=b"x", key_id=key_id, reference="")}
    replica = SimpleNamespace(state=state, status=lambda: SimpleNamespace(name="n1"))
    secrets = SecretCheck(replica, SecretVault(b"new", accepted=accepted), clock)
    assert bool(secrets.problems(is_caught_up=is_caught_up)) == is_problem
    state.secrets.clear()
    await clock.advance(10)
    assert not secrets.problems(is_caught_up=True)


def test_new_cluster_beside_earlier_backups_names_them(tmp_path, caplog):
    backup = tmp_path / "backups/20270101T000000Z_n1_c1_1_daily.backup"
    touch(backup)
    check(tmp_path, join=("http://n2:8470",))
    assert not caplog.text
    check(tmp_path)
    assert f"croncord cluster restore {backup}" in caplog.text


def test_reading_the_name_does_not_initialize_an_emptied_journal(tmp_path):
    for name in ("introduced", "raft/journal/data.mdb"):
        touch(tmp_path / name)
    assert DataDir(tmp_path).place().identity.name == ""
    assert DataDir(tmp_path).has_lost_journal


def test_advice_fits_the_cluster_and_the_way_the_node_runs(tmp_path, monkeypatch):
    own = tmp_path / "backups/20270101T000000Z_n1_c1_1_daily.backup"
    touch(own)
    touch(tmp_path / "backups/20270102T000000Z_n1_c2_1_daily.backup")
    DataDir(tmp_path).store_cluster_record(ClusterRecord(cluster_id="c1"))
    hint = refusal(tmp_path, advertise_raft="n1:1", secret_file=Path("/my secret"))
    assert (
        f"`env CRONCORD_ADVERTISE_RAFT=n1:1 croncord cluster restore {own} --replace-data "
        f"--data-dir {tmp_path} --secret-file '/my secret'`"
    ) in hint
    assert "systemctl" not in hint
    assert f"{own} as in /docs/operate/container-recovery" in refusal(tmp_path, pod_uid="1")
    monkeypatch.setattr(advice, "is_main_process_of_container", lambda: True)
    assert "in a container with this node's volume" in refusal(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    assert "`systemctl stop croncord`" in refusal(tmp_path)


@pytest.mark.full
def test_journal_that_is_cut_at_any_page_is_refused_or_fully_usable(tmp_path):
    entries = [(bytes(3000 * index), index, 1) for index in (1, 2, 3)]
    for entry in entries:
        journal = LmdbJournal(tmp_path / "whole")
        journal.add(*entry)
        journal.close()
    assert has_used_pages(tmp_path / "whole")
    whole = (tmp_path / "whole/data.mdb").stat().st_size
    for size in (1, *range(4096, whole, 4096), whole - 1):
        cut = shutil.copytree(tmp_path / "whole", tmp_path / "cut", dirs_exist_ok=True)
        os.truncate(cut / "data.mdb", size)
        try:
            journal = LmdbJournal(cut)
        except RaftDamaged:
            continue
        assert journal.entries == entries
        journal.add(b"more", 4, 1)
        journal.close()

"""Rotation of automatic backups, and the choice among them for a restore."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.recovery.backup_choice import newest_intact
from croncord.errors import Conflict, StoreError
from croncord.features.backups import rotation
from croncord.features.backups.files import DAILY, automatic_backups
from croncord.features.backups.state_copy import copy_for_backup
from croncord.state.state import ClusterState
from tests.support.backend.services import fast_directory
from tests.support.builders import NOON


@pytest.fixture
def directory():
    with fast_directory() as path:
        yield path / "backups"


def write(directory, day, kind=DAILY, *, real_day=None, **fields):
    at = NOON + timedelta(days=day)
    copy = copy_for_backup(
        ClusterState(), node="n_1", index=1, term=1, at=at, encrypted_ca=b"", local=False
    )
    copy = copy._replace(header=replace(copy.header, **{"cluster_id": "c1", "jobs": 1, **fields}))
    path = rotation.write_backup(directory, copy, kind)
    rotation.rotate(directory, copy.header, NOON + timedelta(days=real_day or day))
    return path


def days(directory):
    return [(it.at - NOON).days for it in automatic_backups(directory)]


def test_a_week_stays_however_often_the_node_writes(directory):
    for day in [*range(9), *[9] * 10]:
        path = write(directory, day)
    assert days(directory) == [9, 8, 7, 6, 5, 4, 3]
    assert (path.stat().st_mode | directory.stat().st_mode) & 0o077 == 0


def test_the_backup_of_an_upgrade_stays_for_30_days(directory):
    path = write(directory, 0, "level-7")
    for day in [0, *range(20, 31)]:
        assert path.exists()
        write(directory, day)
    assert not path.exists()


@pytest.mark.parametrize("wrong", [[-9000] * 9, [400], range(100, 900, 100)])
def test_a_wrong_clock_deletes_no_backup_and_its_own_files_rotate(directory, wrong):
    for day in (0, 1, 2, *wrong, 3):
        newest = write(directory, day, real_day=3)
    assert days(directory)[-3:] == [2, 1, 0]
    assert newest_intact(directory, lambda: directory.parent) == newest
    for day in range(4, 10):
        write(directory, day)
    assert days(directory) == [9, 8, 7, 6, 5, 4, 3]


def test_files_of_others_and_the_last_backup_with_jobs_stay(directory):
    kept = [write(directory, 0, **it) for it in ({}, {"node": "n"}, {"cluster_id": "c0"})]
    (directory / "mine.backup").touch()
    for day in range(10):
        write(directory, day, jobs=0)
    assert all(it.exists() for it in (*kept, directory / "mine.backup"))


def test_the_size_limit_deletes_old_daily_backups_first(directory, monkeypatch):
    size = write(directory, 0, "level-7").stat().st_size
    monkeypatch.setattr(rotation, "TOTAL_BYTES_MAX", 3.5 * size)
    for day in range(1, 5):
        write(directory, day)
    assert days(directory) == [4, 3, 0]
    monkeypatch.setattr(rotation, "TOTAL_BYTES_MAX", 1)
    write(directory, 5)
    assert days(directory) == [5]


@pytest.mark.parametrize(
    ("name", "result"), [("free_bytes", rotation.FREE_BYTES_MIN), ("_pieces", [b"CCBACKUP"])]
)
def test_a_full_disk_or_a_bad_write_changes_no_file(directory, monkeypatch, name, result):
    write(directory, 0)
    before = set(directory.iterdir())
    monkeypatch.setattr(rotation, name, lambda _: result)
    with pytest.raises(StoreError):
        write(directory, 0)
    assert set(directory.iterdir()) == before


def test_a_restore_skips_truncated_files_and_the_empty_cluster_of_a_wiped_node(directory):
    good, truncated = write(directory, 0), write(directory, 1)
    truncated.write_bytes(truncated.read_bytes()[:-1])
    write(directory, 2, cluster_id="empty", jobs=0)
    DataDir(directory.parent).store_cluster_record(ClusterRecord(cluster_id="empty"))
    assert newest_intact(directory, lambda: directory.parent) == good


def test_a_restore_never_guesses_the_cluster_in_a_shared_directory(directory, tmp_path):
    own = write(directory, 0)
    write(directory, 1, cluster_id="c2")
    with pytest.raises(Conflict, match="2 clusters"):
        newest_intact(directory, lambda: tmp_path)
    DataDir(tmp_path).store_cluster_record(ClusterRecord(cluster_id="c1"))
    assert newest_intact(directory, lambda: tmp_path) == own

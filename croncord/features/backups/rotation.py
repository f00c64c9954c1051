"""Writes and rotates one member's automatic backups. All functions block and raise OSError.

A member deletes only files with its own name and cluster ID, so a directory can be shared, and a
node that has started over leaves the backups of its former cluster alone.
"""

import os
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Final

import msgspec

from croncord.config.data_files import BACKUPS_MARK
from croncord.domain.backup_format import BackupReader, BackupWriter, Header, read_backup
from croncord.errors import StoreError
from croncord.features.backups.files import (
    DAILY,
    BackupFile,
    automatic_backups,
    file_name,
    has_jobs,
)
from croncord.features.backups.state_copy import StateCopy
from croncord.storage.disk_reserve import free_bytes
from croncord.storage.private_file import sync_directory

DAYS_KEPT: Final = 7
EVENT_DAYS_KEPT: Final = 30
"""For the backups from before an upgrade or a recovery."""
TOTAL_BYTES_MAX: Final = 2**30
FREE_BYTES_MIN: Final = 64 * 2**20


def own_backups(directory: Path, node: str, cluster_id: str) -> list[BackupFile]:
    files = automatic_backups(directory)
    return [it for it in files if (it.node, it.cluster_id) == (node, cluster_id)]


def write_backup(directory: Path, copy: StateCopy, kind: str) -> Path:
    """Write a backup and read it back before it gets its name. Also raises StoreError."""
    header = copy.header
    if not directory.exists():
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        (directory / BACKUPS_MARK).touch(mode=0o600)
        sync_directory(directory.parent)
    earlier = own_backups(directory, header.node, header.cluster_id)
    path = directory / file_name(header, earlier[0].number + 1 if earlier else 1, kind)
    temporary = directory / f".{header.node}_{header.cluster_id}.part"
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "w+b") as file:
            for piece in _pieces(copy):
                if free_bytes(directory) - len(piece) < FREE_BYTES_MIN:
                    raise StoreError(f"less than {FREE_BYTES_MIN // 2**20} MiB would remain free")
                file.write(piece)
            file.flush()
            os.fsync(descriptor)
            file.seek(0)
            for _frame in read_backup(file, BackupReader("the new backup")):
                pass
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_directory(directory)
    return path


def _pieces(copy: StateCopy) -> Iterator[bytes]:
    writer = BackupWriter()
    yield writer.header(msgspec.structs.replace(copy.header, automatic=True))
    for body in copy.frame_bodies():
        yield writer.frame("state", body, 1)
    yield writer.end()


def rotate(directory: Path, newest: Header, now: datetime) -> None:
    """Delete the backups that `newest` has made unnecessary. `now` is of the retention clock.

    It runs only after a new backup was verified. The newest backup always stays, and so does the newest
    one with jobs. A file expires only when 7 newer daily backups exist, so an outage or a clock jump
    does not expire the backups.
    """
    files = own_backups(directory, newest.node, newest.cluster_id)
    protected = {*files[:1], next(filter(has_jobs, files), None)}
    expired = set(_expired(files, now))
    total = 0
    for file in sorted(files, key=lambda it: (it not in protected, it.kind == DAILY)):
        size = file.path.stat().st_size
        if file in protected or (file not in expired and total + size <= TOTAL_BYTES_MAX):
            total += size
        else:
            file.path.unlink(missing_ok=True)


def _expired(files: list[BackupFile], now: datetime) -> Iterator[BackupFile]:
    """Yield those replaced on their own day, and old ones that a week of backups has followed."""
    daily = [it for it in files if it.kind == DAILY]
    replaced = {old for new, old in pairwise(daily) if new.at.date() == old.at.date()}
    yield from replaced
    week = [it for it in daily if it not in replaced][:DAYS_KEPT]
    if len(week) < DAYS_KEPT:
        return
    for file in files:
        kept = timedelta(days=DAYS_KEPT if file.kind == DAILY else EVENT_DAYS_KEPT)
        is_misdated = file.at > max(it.at for it in week)
        if file.number < week[-1].number and (is_misdated or now.date() - file.at.date() >= kept):
            yield file

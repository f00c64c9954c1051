"""The names and the order of the automatic backups in a directory."""

import heapq
import re
from collections import defaultdict
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from croncord.domain.backup_format import BackupReader, Header, read_backup
from croncord.errors import StoreError

DAILY: Final = "daily"
BEFORE_RECOVER: Final = "before-recover"
_NAME: Final = re.compile(
    r"([0-9]{8}T[0-9]{6}Z)_(.+)_([^_]+)_([0-9]+)_(daily|before-recover|level-[0-9]+)\.backup"
)


class BackupFile(NamedTuple):
    path: Path
    at: datetime
    node: str
    cluster_id: str
    number: int
    """Orders the backups of one member, whatever its clock showed."""
    kind: str


def file_name(header: Header, number: int, kind: str) -> str:
    at = header.at.astimezone(UTC)
    return f"{at:%Y%m%dT%H%M%SZ}_{header.node}_{header.cluster_id}_{number}_{kind}.backup"


def automatic_backups(directory: Path) -> list[BackupFile]:
    """List the backups of all members and clusters, newest first, unverified. Raises OSError."""
    if not directory.is_dir():
        return []
    files = filter(None, map(_parse, sorted(directory.iterdir())))
    by_member = defaultdict(list)
    for file in sorted(files, key=lambda it: it.number, reverse=True):
        by_member[file.cluster_id, file.node].append(file)
    return list(heapq.merge(*by_member.values(), key=lambda it: it.at, reverse=True))


def has_jobs(backup: BackupFile) -> bool:
    """Whether the file has an intact header that counts at least one job. Raises OSError."""
    reader = BackupReader(backup.path.name)
    with backup.path.open("rb") as file, suppress(StoreError):
        next(read_backup(file, reader))
    return bool(reader.header and reader.header.jobs)


def _parse(path: Path) -> BackupFile | None:
    found = _NAME.fullmatch(path.name)
    if found is None:
        return None
    at, node, cluster_id, number, kind = found.groups()
    try:
        return BackupFile(path, datetime.fromisoformat(at), node, cluster_id, int(number), kind)
    except ValueError:
        return None

"""Root's own record of the crontabs in which it has put each job's marker.

Users can write any marker into their crontabs, so a marker alone does not prove an adoption.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from datetime import datetime

import msgspec

from croncord.features.discovery.host import files, stored_time
from croncord.features.discovery.host.machine import Machine, short_digest
from croncord.features.imports.crontab.marker import Marker


class Marks:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._folder = machine.own_directory / "adopted"
        self._files: dict[str, set[str]] = defaultdict(set)
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            for record in self._folder.iterdir():
                self._files[record.stem].add(record.suffix)
        self._all_files = {it for known in self._files.values() for it in known}

    def has_any(self, name: str) -> bool:
        return _suffix(name) in self._all_files

    def is_copy(self, job_id: str, name: str) -> bool:
        """Whether the job has adopted an entry of this host, but never one in this file."""
        return job_id in self._files and _suffix(name) not in self._files[job_id]

    def add(self, job_ids: Iterable[str], name: str) -> None:
        folder = files.own_folder(self._machine, self._folder.name)
        for job_id in job_ids:
            (folder / f"{job_id}{_suffix(name)}").touch(0o600)
        files.sync_directory(folder)

    def postpone(self, marker: Marker, name: str, at: datetime) -> None:
        """Record that a marker took effect only after the time that it holds."""
        record = self._folder / f"{marker.job_id}{_suffix(name)}"
        if record.exists():
            files.write(record, at.isoformat().encode())

    def handover_time(self, marker: Marker, name: str) -> datetime:
        postponed = stored_time(self._folder / f"{marker.job_id}{_suffix(name)}")
        return max(marker.at, postponed or marker.at)


def retargeted_jobs(machine: Machine) -> set[str]:
    """Return the adopted jobs that could run on other nodes at the cluster's last check."""
    try:
        return set((machine.own_directory / "retargeted").read_text("ascii").split())
    except (FileNotFoundError, NotADirectoryError):
        return set()


def store_retargeted_jobs(machine: Machine, job_ids: Collection[str]) -> None:
    if set(job_ids) != retargeted_jobs(machine):
        folder = files.own_folder(machine, "adopted").parent
        files.write(folder / "retargeted", "\n".join(job_ids).encode())


def job_names(machine: Machine) -> dict[str, str]:
    """Return the names that the adopted jobs had at the cluster's last check, by job ID."""
    try:
        content = (machine.own_directory / "job-names").read_bytes()
        return msgspec.json.decode(content, type=dict[str, str])
    except (OSError, msgspec.DecodeError):  # a release must also work without the names
        return {}


def store_job_names(machine: Machine, names: Mapping[str, str]) -> None:
    if names != job_names(machine):
        folder = files.own_folder(machine, "adopted").parent
        files.write(folder / "job-names", msgspec.json.encode(names))


def _suffix(name: str) -> str:
    return f".{short_digest(name)}"

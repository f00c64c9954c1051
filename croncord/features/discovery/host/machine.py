"""The host: where its files are, what time it is there, and what the node may do."""

import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple, Self

from croncord.clock import SystemClock
from croncord.domain.model import JobSpec
from croncord.features.discovery.host import OWN_DIRECTORY
from croncord.features.discovery.messages import Difference, Entry, MailAbout
from croncord.features.imports.crontab.conversion import ImportedLine
from croncord.features.imports.crontab.host_files import machine_zone
from croncord.features.imports.crontab.marker import Marker
from croncord.storage.file_modes import user_name

_HOST: Final = Path("/")
_PROCESSES: Final = Path("/proc")


@dataclass
class Found:
    """An entry, with what is needed to adopt it."""

    entry: Entry
    marker: Marker | None = None
    spec: JobSpec | None = None
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    differences: list[Difference] = field(default_factory=list)
    mail_to: str = ""
    item: ImportedLine | None = None
    """Of a crontab line."""
    mail_about: MailAbout = "output"
    is_mail_local: bool = False


class Process(NamedTuple):
    arguments: list[str]
    uid: int
    program: Path


@dataclass
class Machine:
    node: str
    mode: str = "adopt"
    """The setting `discovery`, or what else forbids changes: `no-jobs` for the setting `run_jobs`,
    and `one-user` for `allow_other_users`."""
    root: Path = _HOST
    """Another directory holds samples, which no real cron or systemd runs."""
    now: Callable[[], datetime] = field(default=SystemClock().now)
    is_local: bool = False
    """A user releases entries on the host itself, and accepts that nothing may run them."""
    fault: str = ""
    """Why no entry can be changed at the moment, although the settings allow it."""

    @classmethod
    def of_node(cls, name: str, mode: str, samples: str) -> Self:
        return cls(name, mode, Path(samples) if samples else _HOST)

    @property
    def is_sample(self) -> bool:
        return self.root != _HOST

    def path(self, name: str) -> Path:
        """Return the file that has this absolute name on the host."""
        return self.root / name.lstrip("/")

    @property
    def own_directory(self) -> Path:
        """Holds backups and receipts. It outlasts the node's data directory."""
        return self.path(OWN_DIRECTORY)

    @cached_property
    def zone(self) -> str:
        """Raises ConfigError."""
        return machine_zone()

    @property
    def read_only(self) -> str:
        """Why no entry may be changed; empty if they may."""
        if self.mode == "no-jobs":
            return "the node is configured to run no jobs, so it never changes an entry"
        if self.mode in ("off", "read"):
            return f"the node has the setting discovery = {self.mode}"
        if self.mode == "one-user" or (os.geteuid() != 0 and not self.is_sample):
            return (
                f"the host runs jobs only as {user_name(os.geteuid())}, and changing an entry needs "
                "all users; run `croncord service --run-as root` on that host"
            )
        return self.fault

    def processes(self, *programs: str) -> Iterator[Process]:
        """Yield the processes of these programs, except those in containers."""
        if self.is_sample:
            return
        for folder in _PROCESSES.glob("[0-9]*"):
            try:
                name = os.fsdecode((folder / "comm").read_bytes()).removesuffix("\n")
                if name in programs and _shares_root(folder):
                    arguments = os.fsdecode((folder / "cmdline").read_bytes()).split("\0")
                    status = (folder / "status").read_text(errors="replace")
                    uid = int(status.partition("\nUid:")[2].split()[0])
                    yield Process(arguments, uid, folder / "exe")
            except OSError:
                continue  # it has ended, or is hidden from this user


def _shares_root(process: Path) -> bool:
    try:
        return (process / "root").samefile(_HOST)
    except PermissionError:
        return True  # only root can tell


def short_digest(*parts: object) -> str:
    return blake2b(ascii(parts).encode(), digest_size=5).hexdigest()

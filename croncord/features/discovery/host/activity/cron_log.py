"""The starts that cron has logged, in the journal or in the files of syslog.

In the journal, only root can forge a start, or under cronie also the line's user.
"""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.activity.journal import Journal
from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.crontab.unix_users import find_user
from croncord.text.os_errors import os_error_text

TAIL_BYTES: Final = 4 * 2**20
_FILES: Final = ("/var/log/cron.log", "/var/log/cron", "/var/log/syslog", "/var/log/messages")
_OF_CRON: Final = tuple(f"SYSLOG_IDENTIFIER={it}" for it in ("CRON", "CROND", "cron", "crond"))
_START: Final = re.compile(
    r"(\d{4}-\S++|\w{3} [ \d]\d [\d:]{8}) (\S++) (?:/\S*/)?(?i:crond?)\[\d+\]: (\(\S+\) CMD \(.*)"
)
_ESCAPES: Final = {it: f"^{chr(it ^ 64)}" for it in (*range(32), 127)} | {
    it: f"\\{it:o}" for it in range(128, 256)
}


class LastStart(NamedTuple):
    at: datetime | None = None
    note: str = ""


class CronLog:
    """Any user can write to syslog. Its files therefore count only for times before the journal."""

    def __init__(self, machine: Machine, *, logs_as_user: bool) -> None:
        self._machine = machine
        self._logs_as_user = logs_as_user
        self._journal: Journal | None = None
        self._journal_since: datetime | None = None
        self._files_since: datetime | None = None
        self._fault = "this host has no log of cron's starts"
        if systemd.is_booted(machine):
            if os.geteuid() != 0:
                self._fault = "the job user cannot read cron's log"
            try:
                self._journal = Journal()
                self._journal_since = self._journal.first(*_OF_CRON, "_UID=0")
            except OSError as error:
                self._fault = f"cannot read the journal: {os_error_text(error)}"

    def close(self) -> None:
        if self._journal is not None:
            self._journal.close()

    def last_start(self, user: str, command: str) -> LastStart:
        printed = os.fsencode(command).decode("latin-1").translate(_ESCAPES)
        message = f"({user}) CMD ({printed})"
        if self._journal is not None and self._journal_since is not None:
            account = find_user(user) if self._logs_as_user else None
            senders = ("_UID=0", f"_UID={account.uid if account else 0}")
            try:
                if at := self._journal.last(f"MESSAGE={message}", *senders):
                    return LastStart(at)
            except OSError as error:
                return LastStart(note=f"cannot read the journal: {os_error_text(error)}")
        if at := self._in_files.get(message):
            return LastStart(at)
        since = min(filter(None, (self._journal_since, self._files_since)), default=None)
        if since is None:
            return LastStart(note=self._fault)
        return LastStart(note=f"not in cron's log since {since:%Y-%m-%d %H:%M:%S} UTC")

    @cached_property
    def _in_files(self) -> dict[str, datetime]:
        """The last time of each message, from the first log with any, and its last rotation."""
        starts: dict[str, datetime] = {}
        for name in _FILES:
            path = self._machine.path(name)
            dated = path.parent.glob(f"{path.name}-*[0-9]")
            try:
                if self._read(path, starts):
                    self._read(max(dated, default=path.with_name(f"{path.name}.1")), starts)
            except FileNotFoundError:
                pass
            except OSError as error:
                self._fault = f"cannot read {name}: {os_error_text(error)}"
            if starts:
                break
        return starts

    def _read(self, path: Path, starts: dict[str, datetime]) -> bool:
        """Add the starts at the end of a file, and return whether that was all of it."""
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            offset = file.seek(max(0, status.st_size - TAIL_BYTES))
            lines = file.read(TAIL_BYTES).decode(errors="replace").split("\n")
        written = datetime.fromtimestamp(status.st_mtime, UTC)
        end = self._journal_since or self._machine.now()
        oldest = next(filter(None, (_time(it, written) for it, _ in _starts(lines))), end)
        if oldest < end:
            self._files_since = oldest
            for time, message in _starts(reversed(lines)):
                if message not in starts and (at := _time(time, written)) and at < end:
                    starts[message] = at
        return offset == 0


def _starts(lines: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the timestamps and messages. A log server's files also have those of other hosts."""
    names = (os.uname().nodename.partition(".")[0].lower(), "localhost")
    for line in lines:
        start = _START.match(line) if " CMD (" in line else None
        if start and start[2].partition(".")[0].lower() in names:
            yield start[1], start[3]


@lru_cache(maxsize=8)
def _time(text: str, written: datetime) -> datetime | None:
    """Parse a timestamp. The traditional format has local time and no year."""
    with suppress(ValueError, OverflowError):
        return datetime.fromisoformat(text).astimezone(UTC).replace(microsecond=0)
    latest = written + timedelta(days=1)
    for year in (latest.year, latest.year - 1):
        with suppress(ValueError):
            at = datetime.strptime(f"{year} {text}", "%Y %b %d %H:%M:%S").astimezone(UTC)
            if at <= latest:
                return at
    return None

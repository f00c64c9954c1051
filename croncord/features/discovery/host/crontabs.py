"""Lists the entries of the host's crontabs. This changes nothing.

It reads /etc/crontab, /etc/cron.d and the crontabs of all users, but no file that cron skips
because of its name. A line's ID is a digest of its file and its text. A line that is not UTF-8 or
ends with a carriage return cannot be adopted, which does not affect the other lines.
"""

import os
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Final

import msgspec

from croncord.domain.jobs.imported_lines import digest_of
from croncord.features.discovery.host import files
from croncord.features.discovery.host.activity.anacron import ANACRONTAB, anacron_entries
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.line_jobs import LineJobs, managed_by
from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.marks import Marks
from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.host.sources import line_source
from croncord.features.discovery.messages import ENTRIES_MAX, Entry
from croncord.features.imports.crontab import Assignment, Refusal
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab.conversion import ImportedLine, read_lines
from croncord.features.imports.crontab.hazards import managers
from croncord.features.imports.crontab.host_files import SPOOLS, is_read
from croncord.features.imports.crontab.marker import Marker, unmark
from croncord.features.imports.crontab.origin import Crontab, ImportOrigin
from croncord.features.imports.crontab.pam.host import HostPam
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from croncord.text.os_errors import os_error_text

USER_ENTRIES_MAX: Final = 500
"""In the crontab of a user other than root, who must not crowd out the others."""
_USER_BYTES_MAX: Final = 256 * 1024
_BYTES_MAX: Final = REPLY_BYTES_MAX * 3 // 4
_ACTIVITY_BYTES: Final = 200
"""Reserved for what a full scan adds to each entry."""
_LINES_MAX: Final = 20_000
_PERIODS: Final = ("hourly", "daily", "weekly", "monthly", "yearly")
_SCHEDULE: Final = re.compile(r"-?\s*+(@\S++|(?:\S++\s++){4}\S++)")
_SETTING_NAME: Final = re.compile(r"[^\s=]*+\s*+=")
_COPY: Final = (
    "the line is disabled by a copy of a marker from another file; to run it, delete the marker"
)
_CARRIAGE_RETURN: Final = (
    "the line ends with a carriage return, which cron passes on as part of the command; "
    "convert the file to Unix line endings"
)


def as_bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


@dataclass
class CronFile:
    name: str
    owner: str
    """Empty for a system crontab."""
    snapshot: files.Snapshot
    lines: list[str]
    """As they are in the file. In a very long file, the last item holds all remaining lines."""
    ignored: str
    """Why cron runs none of its entries."""
    fixed: str
    """Why it cannot be edited."""
    markers: dict[int, Marker] = field(default_factory=dict)
    idle: dict[int, str] = field(default_factory=dict)
    """Why cron does not run an entry, even without a marker, by line number."""
    omission: str = ""
    """Which of its entries are not listed."""


class Crontabs:
    """All crontabs of the host at one moment."""

    def __init__(self, machine: Machine, entries_max: int = ENTRIES_MAX) -> None:
        self._machine = machine
        self._pam = HostPam(machine.now().date())
        self._entries_max = entries_max
        self._bytes_left = _BYTES_MAX
        self.daemon = CronDaemon(machine)
        self._jobs = LineJobs(machine, self.daemon)
        self.marks = Marks(machine)
        self.unreadable: dict[str, str] = {}
        """The cause, by file or directory."""
        self.files: dict[str, CronFile] = {}
        self.found: list[Found] = []
        scripts = [*self._anacron_entries(), *self._scripts()]
        self._entries_max -= len(scripts)
        for name, owner in sorted(self._names(), key=self._rank):
            try:
                self._read(name, owner)
            except (FileNotFoundError, NotADirectoryError):
                continue
            except OSError as error:
                self.unreadable[name] = os_error_text(error)
        self.found += scripts

    def why_unreadable(self, name: str) -> str:
        places = (name, *map(str, PurePosixPath(name).parents))
        return next(filter(None, map(self.unreadable.get, places)), "")

    def _names(self) -> Iterator[tuple[str, str]]:
        """Yield each crontab with its owner."""
        yield "/etc/crontab", ""
        for name in filter(self.daemon.reads_system_file, self._listing("/etc/cron.d")):
            yield f"/etc/cron.d/{name}", ""
        seen = set()
        for spool in SPOOLS:
            if (real := os.path.realpath(self._machine.path(spool))) not in seen:
                seen.add(real)
                for name in self._listing(spool):
                    # `crontab` writes tmp.XXXXXX first.
                    if is_read(name, self.daemon.cron, system=False) and name[:4] != "tmp.":
                        yield f"{spool}/{name}", name

    def _rank(self, crontab: tuple[str, str]) -> tuple[bool, bool, int]:
        """Order the files so that the limits affect the largest crontabs of users first."""
        name, owner = crontab
        if owner in ("", "root"):
            return False, False, 0
        try:
            size = self._machine.path(name).stat().st_size
        except OSError:
            size = 0  # reading it reports the error
        return True, not self.marks.has_any(name), size

    def _listing(self, folder: str) -> list[str]:
        try:
            with os.scandir(self._machine.path(folder)) as listed:
                # `os.path.isdir` does not raise an error for a link that cannot be followed.
                return sorted(it.name for it in listed if not os.path.isdir(it))  # noqa: PTH112
        except (FileNotFoundError, NotADirectoryError):
            return []
        except OSError as error:
            self.unreadable[folder] = os_error_text(error)
            return []

    def _read(self, name: str, owner: str) -> None:
        snapshot = files.read(self._machine.path(name))
        lines = snapshot.data.decode(errors="surrogateescape").split("\n", _LINES_MAX)
        ignored = self.daemon.why_ignored(name, owner, snapshot)
        fixed = self._why_not_edited(name, owner, snapshot)
        file = self.files[name] = CronFile(name, owner, snapshot, lines, ignored, fixed)
        entries_left = self._entries_max - len(self.found)
        bytes_left = self._bytes_left
        if owner not in ("", "root"):
            entries_left = min(entries_left, USER_ENTRIES_MAX)
            bytes_left = min(bytes_left, _USER_BYTES_MAX)
        for found in self._entries(file, self._restored(file, entries_left, bytes_left)):
            size = len(msgspec.msgpack.encode(found.entry))
            if size > bytes_left:
                _omit(file, found.entry.line)
                break
            bytes_left -= size
            self._bytes_left -= size + _ACTIVITY_BYTES
            self.found.append(found)

    def _restored(self, file: CronFile, entries_left: int, bytes_left: int) -> str:
        """Return as much of the file as fits the limits, with its adopted lines restored."""
        syntax = self.daemon.syntax(file.owner)
        lines = []
        settings_size = 0
        for number, raw in enumerate(file.lines, 1):
            line, marker = unmark(raw)
            is_comment = line.lstrip(" \t")[:1] in ("", "#")
            if not is_comment and not syntax.is_setting(as_bytes(line)):
                entries_left -= 1
                bytes_left -= len(line) + settings_size  # each job gets a copy of the settings
                if marker is not None:
                    file.markers[number] = marker
            elif marker is not None:
                line = raw
            elif not is_comment:
                settings_size += len(line)
            if entries_left < 0 or bytes_left < settings_size or number > _LINES_MAX:
                _omit(file, number)
                break
            lines.append(line)
        return "\n".join([*lines, ""] if file.omission else lines)

    def _entries(self, file: CronFile, text: str) -> Iterator[Found]:
        machine = self._machine
        owner = file.owner
        syntax = self.daemon.syntax(file.owner)
        place = f"crontab of {owner}" if owner else file.name
        crontab = Crontab(
            shown(file.name), text, not owner, owner, self.daemon.cron, shown(place), True
        )
        items = read_lines(
            [crontab],
            home=ImportOrigin(machine.node),
            timezone=machine.zone,
            node=machine.node,
            pam_of=None if machine.is_sample else self._pam.settings,
        )
        copies: Counter[str] = Counter()
        assigned: dict[str, str] = {}
        managed = managers(text)
        for item in items:
            if isinstance(item.line, Assignment):
                assigned[item.line.name] = item.line.value
                continue
            if syntax.is_setting(as_bytes(item.line.text)):
                continue
            copies[item.text] += 1
            entry_id = short_digest(file.name, item.text, copies[item.text])
            found = self._entry(file, item, item.line, entry_id)
            halt = file.idle[item.number]
            if not self.daemon.is_running:
                halt = self._why_not_run(file, item, item.line)
            source = line_source(item.line, assigned, halt)
            found.entry = msgspec.structs.replace(found.entry, source=source)
            if tool := managed.get(item.number):
                found.differences.append(managed_by(tool))
            yield found

    def _entry(
        self, file: CronFile, item: ImportedLine, line: CronEntry | Refusal, entry_id: str
    ) -> Found:
        times, user, command = _columns(item.text, file.owner)
        idle = file.idle[item.number] = file.ignored or self._why_not_run(file, item, line)
        marker = file.markers.get(item.number)
        if marker and file.owner and self.marks.is_copy(marker.job_id, file.name):
            marker = None
            idle = _COPY
        stray_return = _CARRIAGE_RETURN if line.text.endswith("\r") else ""
        entry = Entry(
            id=entry_id,
            kind="crontab",
            file=shown(file.name),
            line=item.number,
            user=masked(user),
            schedule=masked(times),
            timezone=item.spec.timezone if item.spec else "",
            command=masked(command),
            is_active=marker is None and not idle,
            obstacle=masked(idle or item.refusal or stray_return or file.fixed),
            marker=marker.job_id if marker else None,
            place=item.crontab.place,
            line_digest=digest_of(item.spec.origin.line if item.spec else shown(item.text)),
            command_digest=short_digest(user, command),
        )
        found = Found(entry, marker, item=item)
        if item.spec is not None and isinstance(line, CronEntry):
            self._jobs.draft(found, item, line)
        return found

    def _why_not_run(self, file: CronFile, item: ImportedLine, line: CronEntry | Refusal) -> str:
        if not self.daemon.is_supported:
            return line.reason if isinstance(line, Refusal) and line.is_rejected_by_cron else ""
        syntax = self.daemon.syntax(file.owner)
        has_newline = item.number < len(file.lines)
        fault = syntax.line_fault(as_bytes(line.text), has_newline=has_newline)
        cause = f"it has {fault}" if fault else item.pam.expiry
        return f"cron does not run this line, because {cause}" if cause else ""

    def _why_not_edited(self, name: str, owner: str, snapshot: files.Snapshot) -> str:
        if shown(name) != name:
            return "the name of the file is not UTF-8"
        if self._machine.path(name).is_symlink():
            return (
                "the file is a symbolic link, whose target may belong to a deployment; "
                "replace it with a copy"
            )
        if snapshot.status.st_nlink > 1:
            return "the file has several hard links"
        return self.daemon.why_not_edited(owner)

    def _anacron_entries(self) -> Iterator[Found]:
        try:
            yield from anacron_entries(self._machine)
        except (FileNotFoundError, NotADirectoryError):
            return
        except OSError as error:
            self.unreadable[ANACRONTAB] = os_error_text(error)

    def _scripts(self) -> Iterator[Found]:
        for period in _PERIODS:
            folder = f"/etc/cron.{period}"
            for name in self._listing(folder):
                path = f"{folder}/{name}"
                if name != "0anacron" and self._is_run_by_run_parts(path):
                    yield Found(
                        Entry(
                            id=short_digest(path),
                            kind="script",
                            file=shown(path),
                            user="root",
                            schedule=f"@{period}",
                            command=shown(path),
                            is_active=self.daemon.is_running,
                            obstacle=f"run-parts or anacron starts it with the other scripts in {folder}; "
                            "to move it, create a job and remove the script from there",
                            command_digest=short_digest(path),
                        )
                    )

    def _is_run_by_run_parts(self, name: str) -> bool:
        path = self._machine.path(name)
        if not is_read(path.name, self.daemon.cron, system=True):
            return False
        try:
            return bool(path.stat().st_mode & 0o111)  # as root would see it
        except FileNotFoundError:
            return False
        except OSError as error:
            self.unreadable[name] = os_error_text(error)
            return False


def _omit(file: CronFile, number: int) -> None:
    file.omission = f"{file.name} is listed only up to line {number - 1:,}, because of size limits"


def _columns(text: str, owner: str) -> tuple[str, str, str]:
    """Return the schedule, the user and the command of any line, even of an invalid one."""
    if name := _SETTING_NAME.match(text):
        return "", owner, f"{name[0]}…"  # a faulty value may be a credential
    schedule = _SCHEDULE.match(text)
    if schedule is None or not (schedule[1][0] in "@*~" or schedule[1][0].isdigit()):
        return "", owner, text
    user = owner
    command = text[schedule.end() :].strip()
    if not owner:
        user, command = [*command.split(None, 1), "", ""][:2]
    return " ".join(schedule[1].split()), user, command

"""Lists the entries of the host's crontabs. This changes nothing."""

import os
import re
import stat
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import Final

from msgspec.structs import replace

from croncord.features.discovery.host import files
from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.masking import has_credential, masked, shown
from croncord.features.discovery.messages import ENTRIES_MAX, Entry
from croncord.features.imports.crontab import CRONS, Assignment, Line, Refusal, read_crontab
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab.conversion import ImportedLine, read_lines
from croncord.features.imports.crontab.credentials import looks_like_credential
from croncord.features.imports.crontab.host_files import SPOOLS, is_read, machine_cron
from croncord.features.imports.crontab.marker import unmark
from croncord.features.imports.crontab.names import name_for
from croncord.features.imports.crontab.origin import Crontab, ImportOrigin, digest_of
from croncord.features.imports.crontab.pam.host import HostPam
from croncord.features.imports.crontab.pam.settings import with_pam
from croncord.features.imports.crontab.unix_users import find_user
from croncord.text.os_errors import os_error_text

_PERIODS: Final = ("hourly", "daily", "weekly", "monthly", "yearly")
_MANAGED: Final = re.compile(
    r"^[ \t]*#.*?\b(ansible|puppet|chef|salt(?:stack)?|cfengine)\b", re.IGNORECASE | re.MULTILINE
)
_SCHEDULE: Final = re.compile(r"\s*-?\s*(@\S+|(?:\S+\s+){4}\S+)")
_NOT_RUNNING: Final = "cron is not running on this host"


@dataclass
class CronFile:
    name: str
    snapshot: files.Snapshot
    crontab: Crontab
    """With its adopted lines restored."""
    lines: list[str]
    """As they are in the file."""
    ignored: str = ""
    """Why cron does not run its entries."""


class Crontabs:
    """All crontabs of the host at one moment."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._cron = CRONS["debian"] if machine.is_sample else machine_cron()
        self._pam = HostPam(machine.now().date())
        self.unreadable: dict[str, str] = {}
        """The cause, by file or directory."""
        self.files: dict[str, CronFile] = {}
        self.found: list[Found] = []
        for name, user in self._names():
            try:
                self._read(name, user)
            except FileNotFoundError:
                continue
            except OSError as error:
                self.unreadable[name] = os_error_text(error)
        self.found += self._scripts()

    def is_unreadable(self, name: str) -> bool:
        return name in self.unreadable or str(PurePosixPath(name).parent) in self.unreadable

    def _names(self) -> Iterator[tuple[str, str]]:
        """Yield each crontab with its owner, which is empty for a system crontab."""
        yield "/etc/crontab", ""
        for name in self._listing("/etc/cron.d"):
            if is_read(name, self._cron, system=True):
                yield f"/etc/cron.d/{name}", ""
        seen = set()
        for spool in SPOOLS:
            if (real := os.path.realpath(self._machine.path(spool))) not in seen:
                seen.add(real)
                names = (it for it in self._listing(spool) if is_read(it, self._cron, system=False))
                # `crontab` writes tmp.XXXXXX first.
                yield from ((f"{spool}/{it}", it) for it in names if not it.startswith("tmp."))

    def _listing(self, folder: str) -> list[str]:
        try:
            with os.scandir(self._machine.path(folder)) as listed:
                return sorted(it.name for it in listed if not it.is_dir())
        except (FileNotFoundError, NotADirectoryError):
            return []
        except OSError as error:
            self.unreadable[folder] = os_error_text(error)
            return []

    def _read(self, name: str, user: str) -> None:
        snapshot = files.read(self._machine.path(name))
        lines = snapshot.data.decode(errors="surrogateescape").split("\n")
        text = "\n".join(unmark(it)[0] for it in lines)
        parsed = read_crontab(text, system=not user, cron=self._cron)
        if len(self.found) + len(parsed) > ENTRIES_MAX:
            raise OSError(f"the host has more than {ENTRIES_MAX:,} entries")
        place = f"crontab of {user}" if user else name
        crontab = Crontab(name, text, not user, user, self._cron, place, is_installed=True)
        file = self.files[name] = CronFile(name, snapshot, crontab, lines)
        file.ignored = self._why_ignored(file, parsed)
        self.found += self._entries(file)

    @cached_property
    def _is_cron_running(self) -> bool:
        return self._machine.is_sample or any(
            it.uid == 0 for it in self._machine.processes("cron", "crond")
        )

    def _why_ignored(self, file: CronFile, parsed: list[Line]) -> str:
        if not self._is_cron_running:
            return _NOT_RUNNING
        cause = self._syntax_fault(file, parsed)
        if not cause and not self._machine.is_sample:
            cause = self._file_fault(file)
        return cause and f"{self._cron.name} ignores this file, because {cause}"

    def _syntax_fault(self, file: CronFile, parsed: list[Line]) -> str:
        if not self._cron.rejects_whole_file:
            return ""
        for line in parsed:
            if isinstance(line, Refusal) and line.is_rejected_by_cron:
                return f"of an error in line {line.line}"
        is_cut = parsed and parsed[-1].line == len(file.lines)
        return "its last line does not end with a newline" if is_cut else ""

    def _file_fault(self, file: CronFile) -> str:
        status, user = file.snapshot.status, file.crontab.user
        is_debian, mode = self._cron is CRONS["debian"], stat.S_IMODE(status.st_mode)
        if not is_debian and self._cron is not CRONS["cronie"]:
            return ""
        account = find_user(user) if user else None
        is_insecure = mode & 0o7533 != 0o400
        if is_debian:
            is_insecure = mode != 0o600 if user else bool(mode & 0o022)
        faults = {
            "it is in another cron's directory": user
            and is_debian
            and not file.name.startswith("/var/spool/cron/crontabs/"),
            "the user does not exist": user and account is None,
            "it belongs to another user": status.st_uid not in (0, account.uid if account else 0),
            f"of its mode {mode:04o}": is_insecure,
            "it has several hard links": status.st_nlink > 1 and (is_debian or user),
        }
        return next((cause for cause, applies in faults.items() if applies), "")

    def _entries(self, file: CronFile) -> Iterator[Found]:
        machine = self._machine
        items = read_lines(
            [file.crontab],
            home=ImportOrigin(machine.node),
            timezone=machine.zone,
            node=machine.node,
            pam_of=None if machine.is_sample else self._pam.settings,
        )
        copies: Counter[str] = Counter()
        mail_to: str | None = None
        manager = _MANAGED.search(file.crontab.text)
        for item in items:
            if isinstance(item.line, Assignment):
                mail_to = item.line.value if item.line.name == "MAILTO" else mail_to
                continue
            copies[item.text] += 1
            found = self._entry(file, item, short_digest(file.name, item.text, copies[item.text]))
            found.mail_to = found.entry.user if mail_to is None else shown(mail_to)
            if manager:
                found.warnings.append(
                    f"the file mentions {manager[1].capitalize()}, which may restore the line; "
                    "remove the entry from its configuration, or it will run twice"
                )
            yield found

    def _entry(self, file: CronFile, item: ImportedLine, entry_id: str) -> Found:
        line, marker = item.line, unmark(file.lines[item.number - 1])[1]
        schedule = _SCHEDULE.match(item.text)
        times = schedule[1] if schedule and "=" not in schedule[1] else ""
        user, command = (
            file.crontab.user,
            item.text[schedule.end() :] if schedule and times else item.text,
        )
        if not user and times:
            user, command = [*command.split(None, 1), "", ""][:2]
        ignored = file.ignored or self._why_not_run(item, user)
        entry = Entry(
            id=entry_id,
            kind="crontab",
            file=shown(file.name),
            line=item.number,
            user=shown(user),
            schedule=masked(" ".join(times.split())),
            timezone=item.spec.timezone if item.spec else "",
            command=masked(command.strip()),
            is_active=marker is None and not ignored,
            obstacle=masked(ignored or item.refusal or self._why_not_edited(file)),
            marker=marker.job_id if marker else None,
            place=shown(file.crontab.place),
            line_digest=digest_of(item.spec.origin.line if item.spec else shown(item.text)),
            command_digest=short_digest(user, command.strip()),
        )
        found = Found(entry, marker, notes=[*item.remarks, *item.pam.describe()])
        if item.spec is not None and isinstance(line, CronEntry):
            spec = with_pam(item.spec, line, item.pam)
            found.spec = replace(spec, name=name_for(masked(line.command), entry.file, {}))
            if has_credential(command) or any(
                map(looks_like_credential, line.environment, line.environment.values())
            ):
                found.warnings.append(
                    "the entry seems to contain a credential, which every viewer of the job can "
                    "read; move it to a secret"
                )
            if line.at_boot:
                found.notes.append("the job does not run until the next boot of the host")
        return found

    def _why_not_run(self, item: ImportedLine, user: str) -> str:
        if isinstance(item.line, Refusal):
            return item.line.reason if item.line.is_rejected_by_cron else ""
        if item.pam.expiry:
            return f"cron does not run this line, because {item.pam.expiry}"
        if item.number == item.crontab.text.count("\n") + 1 and self._cron.has_percent:
            return "cron does not run this line, because it does not end with a newline"
        if not self._machine.is_sample and find_user(user) is None:
            return f"cron does not run this line, because the user {user} does not exist"
        return ""

    def _why_not_edited(self, file: CronFile) -> str:
        if self._cron not in (CRONS["debian"], CRONS["cronie"]):
            return (
                f"the entries of {self._cron.name} cannot be adopted; use `croncord crontab import`"
            )
        if shown(file.name) != file.name:
            return "the name of the file is not UTF-8"
        if self._machine.path(file.name).is_symlink():
            return "the file is a symbolic link, whose target may belong to a deployment; replace it with a copy"
        return "the file has several hard links" if file.snapshot.status.st_nlink > 1 else ""

    def _scripts(self) -> Iterator[Found]:
        for period in _PERIODS:
            folder = f"/etc/cron.{period}"
            for name in self._listing(folder):
                path = f"{folder}/{name}"
                is_run = os.access(self._machine.path(path), os.X_OK) and name != "0anacron"
                if is_run and is_read(name, self._cron, system=True):
                    yield Found(
                        Entry(
                            id=short_digest(path),
                            kind="script",
                            file=shown(path),
                            user="root",
                            schedule=f"@{period}",
                            command=shown(path),
                            is_active=self._is_cron_running,
                            obstacle=f"run-parts or anacron starts it with the other scripts in {folder}; "
                            "to move it, create a job and remove the script from there",
                            command_digest=short_digest(path),
                        )
                    )

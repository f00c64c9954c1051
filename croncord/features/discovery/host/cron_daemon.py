"""The host's cron: whether it is running, and which files it reads."""

import os
import re
import stat
from contextlib import suppress
from datetime import timedelta
from functools import cached_property
from itertools import pairwise
from pathlib import Path, PurePosixPath
from typing import Final

from croncord.features.discovery.host.cron_syntax import Syntax
from croncord.features.discovery.host.files import Snapshot
from croncord.features.discovery.host.machine import Machine, Process
from croncord.features.imports.crontab import CRONS
from croncord.features.imports.crontab.host_files import SPOOLS, is_read, machine_cron
from croncord.features.imports.crontab.unix_users import find_user

_DEBIANS_SPOOL: Final = "/var/spool/cron/crontabs"
_DEBIANS_HEADER_LINES: Final = 3
_LSB_NAME: Final = re.compile(
    r"(?![a-z0-9-].*dpkg-(?:old|dist)$)(?:_?(?:[a-z0-9_.]+-)+[a-z0-9]+|[a-z0-9][a-z0-9-]*)"
)


class CronDaemon:
    """Samples follow the syntax of Debian's cron, but need no users and no particular mode."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.cron = CRONS["debian"] if machine.is_sample else machine_cron()
        self.is_debian = self.cron is CRONS["debian"]
        self.is_supported = self.is_debian or self.cron is CRONS["cronie"]
        self.wakes_after = timedelta(seconds=1 if self.is_debian else 0)
        """When in each minute it reloads changed files."""

    @cached_property
    def process(self) -> Process | None:
        return next((it for it in self._machine.processes("cron", "crond") if it.uid == 0), None)

    @cached_property
    def is_running(self) -> bool:
        """Also true if this user cannot see root's processes, and so cannot adopt anything."""
        return self._machine.is_sample or self.process is not None or not Path("/proc/1").exists()

    @cached_property
    def program(self) -> bytes:
        """Its executable, which holds the defaults of its build; empty if that cannot be read."""
        installed = Path("/usr/sbin/cron" if self.is_debian else "/usr/sbin/crond")
        with suppress(OSError):
            return (self.process.program if self.process else installed).read_bytes()
        return b""

    def has_option(self, letter: str) -> bool:
        arguments = self.process.arguments if self.process else ()
        return any(re.fullmatch(rf"-[A-Za-z]*{letter}[A-Za-z]*", it) for it in arguments)

    @cached_property
    def logs_starts(self) -> bool:
        """In Debian's option `-L`, 1 logs them, and 8 changes their format."""
        level = re.search(
            r" -\w*L ?(\d+)", " ".join(self.process.arguments if self.process else ())
        )
        return self.is_supported and (level is None or int(level[1]) & 9 == 1)

    def reads_system_file(self, name: str) -> bool:
        """Whether it reads a file of this name in /etc/cron.d."""
        if self.is_debian and self.has_option("l"):
            return not name.startswith(".") and _LSB_NAME.fullmatch(name) is not None
        return is_read(name, self.cron, system=True)

    def syntax(self, owner: str) -> Syntax:
        is_sample = self._machine.is_sample
        return Syntax(self.is_debian, owner, lambda it: is_sample or find_user(it) is not None)

    def why_ignored(self, name: str, owner: str, snapshot: Snapshot) -> str:
        """Return why it runs no entry of a crontab."""
        if not self.is_running:
            return "cron is not running on this host"
        if not self.is_supported:
            return ""
        cause = "" if self._machine.is_sample else self._file_fault(name, owner, snapshot.status)
        cause = cause or self.syntax(owner).file_fault(snapshot.data)
        return cause and f"{self.cron.name} ignores this file, because {cause}"

    def why_not_edited(self, owner: str) -> str:
        if not self.is_supported:
            return f"the entries of {self.cron.name} cannot be adopted; use `croncord import cron`"
        if owner and not self.is_debian and self.has_option("c"):
            return "cronie shares this crontab with other hosts; use `croncord import cron`"
        return ""

    def drops_comment(self, owner: str, number: int) -> bool:
        """Whether `crontab -l` and `-e` may omit this line as their header, unless it is indented."""
        is_real = self.is_debian and not self._machine.is_sample
        return is_real and bool(owner) and number <= _DEBIANS_HEADER_LINES

    def is_edited(self, owner: str) -> bool:
        """Whether `crontab -e` is open for a user's crontab."""
        account = find_user(owner)
        if account is None:
            return False
        for arguments, uid, _ in self._machine.processes("crontab"):
            options = [it for it in pairwise([*arguments, ""]) if it[0].startswith("-")]
            if not any("e" in it.partition("u")[0] for it, _ in options):
                continue
            named = [it.partition("u")[2] or following for it, following in options if "u" in it]
            # Any user can start a process with these arguments, but only root can use -u.
            if named and uid == 0:
                is_for_owner = named[-1] == owner
            else:
                is_for_owner = uid == account.uid
            if is_for_owner:
                return True
        return False

    @cached_property
    def _spools(self) -> set[str]:
        """The directory of user crontabs. For cronie, each distribution compiles in its own."""
        if self.is_debian:
            names = [_DEBIANS_SPOOL]
        else:
            names = [it for it in SPOOLS if f"{it}\0".encode() in self.program]
        return {os.path.realpath(it) for it in names or SPOOLS}

    def _file_fault(self, name: str, owner: str, status: os.stat_result) -> str:
        account = find_user(owner) if owner else None
        if owner and os.path.realpath(PurePosixPath(name).parent) not in self._spools:
            return "it is in another cron's directory"
        if owner and account is None:
            return "the user does not exist"
        if not self.is_debian and self.has_option("p"):
            return ""
        link = os.lstat(name)
        mode = stat.S_IMODE(status.st_mode)
        if self.is_debian:
            is_insecure = mode != 0o600 if owner else bool(mode & 0o022)
        else:
            is_insecure = mode & 0o7533 != 0o400
        is_link = self.is_debian and stat.S_ISLNK(link.st_mode)
        faults = {
            "it is a symbolic link": is_link and owner,
            "it is a symbolic link that does not belong to root": is_link and link.st_uid != 0,
            "it belongs to another user": status.st_uid not in (0, account.uid if account else 0),
            f"of its mode {mode:04o}": is_insecure,
            "it has several hard links": status.st_nlink > 1 and (self.is_debian or owner),
        }
        return next((cause for cause, applies in faults.items() if applies), "")

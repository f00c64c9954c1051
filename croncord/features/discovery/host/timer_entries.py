"""The inventory's entry for a timer, and the timers of users. This changes nothing."""

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple, Self

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.host.timer_files import enabling_links
from croncord.features.discovery.messages import Entry
from croncord.features.imports.crontab.origin import ImportOrigin
from croncord.features.imports.crontab.unix_users import find_user
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.host import Directories
from croncord.features.imports.systemd.listing import is_unit_name
from croncord.features.imports.systemd.sync import source_of
from croncord.features.imports.systemd.units import Unit, load
from croncord.protocol.systemd_units import UnitState
from croncord.text.os_errors import os_error_text

_USER_UNITS: Final = ".config/systemd/user"
_SHARED_USER_UNITS: Final = (
    *("/etc/systemd/user", "/usr/local/lib/systemd/user", "/usr/lib/systemd/user"),
)
_LINGERING: Final = "/var/lib/systemd/linger"
_PER_USER_MAX: Final = 100


class TimerUnits(NamedTuple):
    """As much of a timer and its service as can be read."""

    name: str
    timer: Unit | None
    service: Unit | None

    @classmethod
    def read(cls, name: str, folders: Directories) -> Self:
        timer = service = None
        with suppress(Refused):  # the conversion to a job reports it
            if timer := load(name, folders, {}):
                other = timer.directives.get("Unit", ["%N.service"])[-1]
                other = re.sub(r"%(.)", lambda it: timer.specifiers.get(it[1], ""), other)
                service = load(other, folders, {}) if is_unit_name(other) else None
        return cls(name, timer, service)

    @property
    def triggers(self) -> dict[str, list[str]]:
        directives = self.timer.directives if self.timer else {}
        return {
            key: it for key, it in directives.items() if re.fullmatch(r"On(Calendar|\w+Sec)", key)
        }

    def of_service(self, directive: str) -> list[str]:
        return self.service.directives.get(directive, []) if self.service else []

    def entry(self, machine: Machine, folder: str, owner: str = "") -> Entry:
        """Return the entry without its state. `folder` enables it for `owner`, or for the system."""
        file = f"{folder}/{self.name}"
        if self.timer is not None:
            root = str(machine.root.resolve()).rstrip("/")
            file = str(self.timer.path.with_name(self.name)).removeprefix(root)
        digest = short_digest(self.name, owner) if owner else short_digest(self.name)
        triggers = (f"{key}={it}" for key, values in self.triggers.items() for it in values)
        return Entry(
            id=digest,
            kind="timer",
            file=shown(file),
            user=shown(owner or ["root", *self.of_service("User")][-1]),
            schedule=shown(", ".join(triggers)),
            timezone=machine.zone,
            command=masked("; ".join(self.of_service("ExecStart"))),
            place=shown(source_of(ImportOrigin(""), owner)),
            line_digest=digest_of(self.name),
            command_digest=digest,
        )


def with_last_run(entry: Entry, timer: UnitState, service: UnitState) -> Entry:
    """Add what systemd knows of the service's last run. It forgets the result at a reboot."""
    started = service.time("InactiveExitTimestamp")
    triggered = timer.time("LastTriggerUSec")
    tried = max(filter(None, (started, service.time("ConditionTimestamp"))), default=None)
    entry = replace(entry, last_start=max(filter(None, (tried, triggered)), default=None))
    if entry.is_active and timer.was_skipped:
        return replace(entry, idle="a condition of the timer is not met")
    if service.stays_active:
        entry = replace(entry, idle=shown(f"{service['Id']} stays active, so nothing is started"))
        return replace(entry, last_result="running" if service.never_ends else "succeeded")
    if service.is_loaded and not service.is_down:
        return replace(entry, last_result="running")
    ended = service.time("InactiveEnterTimestamp")
    if tried is None or (triggered and triggered > max(tried, ended or tried)):
        # If the timer has elapsed in this boot, a dependency of the service has failed.
        has_triggered = timer["LastTriggerUSecMonotonic"] not in ("", "0")
        return replace(entry, last_result="failed" if has_triggered else "")
    if service.was_skipped:
        idle = shown(f"a condition of {service['Id']} was not met at its last start")
        return replace(entry, last_result="nothing", idle="" if started else idle)
    has_succeeded = service["Result"] == "success" and service["AssertResult"] != "no"
    return replace(entry, last_result="succeeded" if has_succeeded else "failed")


def is_timer_name(name: str) -> bool:
    """Whether systemd can run a timer of this name, which is not so for a template."""
    return is_unit_name(name) and not name.startswith("@") and not name.endswith("@.timer")


class UserTimers:
    """The timers that users have enabled for their own systemd instance."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.found: dict[str, Found] = {}
        self.unreadable: dict[str, str] = {}
        try:
            homes = self._homes()
        except OSError as error:
            self.unreadable["the timers of users"] = os_error_text(error)
            return
        hidden: dict[str, list[str]] = {}
        for home, user in homes.items():
            try:
                self.found |= self._of_user(user, f"{home}/{_USER_UNITS}")
            except OSError as error:
                hidden.setdefault(os_error_text(error), []).append(user)
        for cause, users in hidden.items():
            self.unreadable[f"the user timers of {', '.join(users)}"] = cause

    def _homes(self) -> dict[str, str]:
        """Return the first user of each home. A directory service is not enumerated."""
        homes: dict[str, str] = {}
        with suppress(FileNotFoundError):
            accounts = self._machine.path("/etc/passwd").read_text(errors="surrogateescape")
            for user, home in re.findall(
                r"^([^:\n]+)(?::[^:\n]*){4}:(/[^:\n]*)", accounts, re.MULTILINE
            ):
                homes.setdefault(home.rstrip("/"), user)
        for lingering in sorted(self._machine.path(_LINGERING).glob("*")):
            if account := find_user(lingering.name):
                homes.setdefault(account.home.rstrip("/"), lingering.name)
        return homes

    def _of_user(self, user: str, folder: str) -> Iterator[tuple[str, Found]]:
        machine = self._machine
        try:
            os.scandir(machine.path(folder)).close()  # a glob hides that it cannot be read
        except (FileNotFoundError, NotADirectoryError):
            return
        names = sorted(filter(is_timer_name, enabling_links(machine, folder)))
        if len(names) > _PER_USER_MAX:
            self.unreadable[f"all user timers of {user}"] = f"there are more than {_PER_USER_MAX}"
        folders = Directories(map(machine.path, (folder, *_SHARED_USER_UNITS)))
        for name in names[:_PER_USER_MAX]:
            if folders.has(name):
                entry = TimerUnits.read(name, folders).entry(machine, folder, user)
                command = f"croncord import systemd {shlex.join([entry.file, '--user', user])}"
                obstacle = shown(f"a user timer cannot be adopted; use `{command}`")
                entry = replace(entry, is_active=True, obstacle=obstacle)
                yield f"{user}/{name}", Found(entry)

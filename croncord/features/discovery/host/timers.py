"""Lists the host's systemd timers, and decides which can be adopted. This changes nothing."""

import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final

from msgspec.structs import replace

from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.masking import masked
from croncord.features.discovery.host.sources import timer_source
from croncord.features.discovery.host.timer_entries import (
    TimerUnits,
    UserTimers,
    is_timer_name,
    with_last_run,
)
from croncord.features.discovery.host.timer_files import (
    UNITS,
    Links,
    TimerFiles,
    enabling_links,
    marked_timers,
)
from croncord.features.discovery.host.timer_jobs import TimerHost, TimerJob
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.host import SEARCH_PATH, Directories
from croncord.features.imports.systemd.units import BOOT_TRIGGERS
from croncord.protocol.systemd_units import UnitState
from croncord.text.os_errors import os_error_text

ALL_TIMERS: Final = "the systemd timers"
_STARTED_BY: Final = ("WantedBy", "RequiredBy")
_TIED_TO: Final = ("BoundBy", "ConsistsOf", "PropagatesStopTo", "UpheldBy")


class Timers:
    """The timers that run or are enabled, and those that were adopted."""

    def __init__(self, machine: Machine, *, with_users: bool = True) -> None:
        self._machine = machine
        self._units = Directories(map(machine.path, SEARCH_PATH))
        self._is_booted = systemd.is_booted(machine)
        self._links: dict[str, dict[str, Links]] = {}
        """By directory of units and by timer."""
        self.states: dict[str, UnitState] = {}
        """Of the timers and their services."""
        self.unreadable: dict[str, str] = {}
        self.found: dict[str, Found] = {}
        """By unit name, with `USER/` before that of a user timer."""
        try:
            names = self._read_states()
        except OSError as error:
            self.unreadable[ALL_TIMERS] = os_error_text(error)
            return
        self._host = TimerHost(machine, self._units, self.states)
        for name in sorted(names):
            try:
                if self._state(name).is_running or self._units.has(name):
                    self.found[name] = self._timer(name)
            except OSError as error:
                self.unreadable[name] = os_error_text(error)
        if with_users and (self._is_booted or machine.is_sample):
            users = UserTimers(machine)
            self.found |= users.found
            self.unreadable |= users.unreadable

    def links_of(self, name: str, folder: str = UNITS) -> Links:
        """Return the links that enable a timer under any of its names."""
        links = self._links.get(folder, {})
        names = sorted({name, *self._state(name).items("Names")})
        return {link: target for it in names for link, target in links.get(it, {}).items()}

    def service_of(self, name: str) -> UnitState:
        return self._state(self._state(name)["Unit"])

    def is_wanted_by_service(self, name: str) -> bool:
        return name in self.service_of(name).items("Wants", "Requires")

    def _state(self, name: str) -> UnitState:
        return self.states.get(name, UnitState())

    def _read_states(self) -> set[str]:
        """Return the timers to list."""
        machine = self._machine
        if self._is_booted or machine.is_sample:
            self._links = {it: enabling_links(machine, it) for it in SEARCH_PATH}
        marked = set(filter(is_timer_name, marked_timers(machine)))
        linked = {name for it in self._links.values() for name in it if is_timer_name(name)}
        if not self._is_booted:
            return marked | linked
        timers = systemd.show({"*.timer", *marked, *linked})
        self.states = timers | systemd.show({it["Unit"] for it in timers.values()} - {""})
        names = {it["Id"] for it in timers.values() if self._is_active(it["Id"])}
        return marked | set(filter(is_timer_name, names))

    def _is_active(self, name: str) -> bool:
        """Whether the timer runs, or will do so after the next boot."""
        state = self._state(name)
        can_start = state.is_loaded or not self._is_booted
        return state.is_running or (
            can_start and any(self.links_of(name, it) for it in self._links)
        )

    def _timer(self, name: str) -> Found:
        machine = self._machine
        state = self._state(name)
        units = TimerUnits.read(name, self._units)
        marked = TimerFiles(machine, name).read_marker()
        marker = marked.marker if marked else None
        is_active = self._is_active(name)
        is_unblocked = marked is not None and not marked.blocks_start and not is_active
        job = TimerJob(
            self._host, units, would_start_timer=is_unblocked and self.is_wanted_by_service(name)
        )
        obstacle = self._obstacle(units, job, is_marked=bool(marker)) if is_active else ""
        next_run = state.time("NextElapseUSecRealtime")
        entry = replace(
            units.entry(machine, UNITS),
            next_runs=(next_run,) if next_run else (),
            is_active=is_active,
            obstacle=masked(obstacle),
            marker=marker.job_id if marker else None,
            source=timer_source(machine, units, self._units, is_marked=bool(marker)),
        )
        found = Found(with_last_run(entry, state, self.service_of(name)), marker)
        if state.is_running or not obstacle or machine.is_sample:
            job.draft(found)
        return found

    def _obstacle(self, units: TimerUnits, job: TimerJob, *, is_marked: bool) -> str:
        name = units.name
        state = self._state(name)
        service = self.service_of(name)
        command = _import_command(name)
        if "yes" in (state["NeedDaemonReload"], service["NeedDaemonReload"]):
            return "its unit files have changed; run `systemctl daemon-reload` first"
        if service["LoadState"] == "not-found":
            return f"its service {service['Id']} does not exist; restore it, or disable the timer"
        if refusal := job.converted.refusal:
            refusal = re.sub(r"--without \S+", lambda it: f"`{command} {it[0]}`", refusal)
            return refusal.replace("the import", "CronCord")
        if not self._is_booted:
            return "no systemd runs this sample timer, so it cannot be adopted"
        if cause := _unsupported_triggers(units) or self._unsupported_relations(units):
            return f"{cause}; use `{command}` instead"
        return job.obstacle() or self._unsupported_state(units, is_marked=is_marked)

    def _unsupported_state(self, units: TimerUnits, *, is_marked: bool) -> str:
        name = units.name
        state = self._state(name)
        service = self.service_of(name)
        quoted = shlex.quote(name)
        if not is_marked and not self.links_of(name):
            if units.timer is None or not units.timer.is_installable:
                return f"the timer has no [Install] section; use `{_import_command(name)}` instead"
            return f"the timer is not enabled; run `systemctl enable {quoted}` first"
        if not is_marked and not state.is_running:
            return f"the timer is enabled but not running; see `systemctl status {quoted}`"
        has_run = state["LastTriggerUSecMonotonic"] != "0" or service.time("InactiveExitTimestamp")
        if state.is_running and not state["TimersCalendar"] and not has_run:
            return "its interval has not begun yet; adopt the timer after its first run"
        return ""

    def _unsupported_relations(self, units: TimerUnits) -> str:
        name = units.name
        state = self._state(name)
        service = self.service_of(name)
        if tied := state.items(*_TIED_TO):
            return f"the timer cannot be stopped independently of {', '.join(sorted(tied))}"
        for folder in self._links.keys() - {UNITS}:
            if self.links_of(name, folder):
                return f"a link outside {UNITS} enables the timer, so it cannot be disabled"
        links = self.links_of(name)
        if not "".join([*links, *links.values()]).isprintable():
            return "a link that enables the timer has an unusual name"
        starters = state.items(*_STARTED_BY) - set(self._linked_from(links))
        if not service.items(*_STARTED_BY, "TriggeredBy", "BoundBy", "UpheldBy") - {name}:
            starters.discard(service["Id"])
        if starters:
            return f"{', '.join(sorted(starters))} would start the timer again"
        return ""

    def _linked_from(self, links: Links) -> Iterator[str]:
        """Yield the units that have these links. One such as default.target is an alias."""
        for link in links:
            yield (name := PurePosixPath(link).parent.stem)
            with suppress(Refused):  # a masked unit starts nothing
                if path := self._units.path_of(name):
                    yield path.name


def _import_command(name: str) -> str:
    return f"croncord import systemd {shlex.quote(name)}"


def _unsupported_triggers(units: TimerUnits) -> str:
    names = set(units.triggers)
    repeating = names.difference(BOOT_TRIGGERS)
    if names == {"OnCalendar"} or (repeating == {"OnUnitActiveSec"} and repeating != names):
        return ""
    return (
        "a timer can be adopted only if it has OnCalendar alone, "
        "or OnUnitActiveSec together with OnBootSec, OnStartupSec or OnActiveSec"
    )

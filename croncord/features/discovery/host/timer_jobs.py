"""The job that adopts a timer, and the ways in which it differs from the timer."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Origin
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.missed_times import timer_misfire
from croncord.features.discovery.host.timer_entries import TimerUnits
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab.origin import field_digests
from croncord.features.imports.imported_jobs import read_found
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.directives import lost_with_timer
from croncord.features.imports.systemd.host import Directories, host_specifiers
from croncord.features.imports.systemd.schedule import COUNTS_FROM_IMPORT
from croncord.features.imports.systemd.service_job import EXECUTION_FIELDS
from croncord.protocol.systemd_units import RESTART_MINUTES_MAX, RESTARTS_MAX, UnitState

_CRON_FILE_BYTES: Final = 65536


@dataclass
class TimerHost:
    """What the timers of a host share."""

    machine: Machine
    folders: Directories
    states: Mapping[str, UnitState]

    @cached_property
    def services_at(self) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        for timer in self.states.values():
            for time in _exact_times(timer):
                found.setdefault(time, set()).add(timer["Unit"])
        return found

    @cached_property
    def named_by_cron(self) -> dict[str, str]:
        """The cron file that asks systemctl about a timer, by the timer's name."""
        found: dict[str, str] = {}
        etc = self.machine.path("/etc")
        for path in (etc / "crontab", *sorted(etc.glob("cron.*/*"))):
            with suppress(OSError):  # the inventory of crontabs reports it
                if path.is_file() and path.stat().st_size <= _CRON_FILE_BYTES:
                    text = path.read_text(errors="replace")
                    for call in re.findall(r"^[^#\n]*systemctl(.*)", text, re.MULTILINE):
                        words = re.findall(r"[\w:.@-]+", call)
                        found |= dict.fromkeys(words, f"/etc/{path.relative_to(etc)}")
        return found


class TimerJob:
    def __init__(self, host: TimerHost, units: TimerUnits, *, would_start_timer: bool) -> None:
        """`would_start_timer`: the timer is already adopted, although its service wants it."""
        machine = host.machine
        self._host = host
        self._units = units
        self._timer = host.states.get(units.name, UnitState())
        self._service = host.states.get(self._timer["Unit"], UnitState())
        self._starts_service = not would_start_timer
        options = Options(
            timezone=machine.zone,
            node=machine.node,
            specifiers=host_specifiers(""),
            starts_service=self._starts_service,
        )
        found = convert(Timer(units.name, host.folders), options)
        [self.converted] = read_found([found], prefix="", paused=False, now=machine.now(), count=0)

    def obstacle(self) -> str:
        units = self._units
        timer = self._timer
        service = self._service
        read = [(units.timer, timer)]
        if not self._starts_service:
            read.append((units.service, service))
        for unit, state in read:
            for path in sorted(state.items("DropInPaths")):
                if unit is not None and PurePosixPath(path).name not in unit.drop_ins:
                    return f"CronCord does not read {path}, which belongs to an alias; move it"
        for name in ("RefuseManualStart", "RefuseManualStop"):
            if service[name] == "yes":
                return (
                    f"a job could not start and stop {service['Id']}; "
                    f"set {name}=no with `systemctl edit`"
                )
        return ""

    def draft(self, found: Found) -> None:
        """Give an entry its job, and the remarks for its preview."""
        job = self.converted
        if (spec := job.spec) is None:
            return
        misfire = timer_misfire(self._units.of_service("ExecStart"))
        if misfire and spec.misfire.policy == "skip":
            spec = replace(spec, misfire=misfire)
        fields = {*job.said, *EXECUTION_FIELDS} - {"name", "paused", "origin"}
        origin = Origin(line=job.label, imported=field_digests(spec, sorted(fields)))
        found.spec = replace(spec, origin=origin)
        found.notes += (it for it in job.remarks if it != COUNTS_FROM_IMPORT)
        found.notes.append(
            "the timer is then disabled, so `systemctl disable` does not stop the job; pause it instead"
        )
        found.warnings += self._warnings()
        found.differences += self._differences()

    def _warnings(self) -> Iterator[str]:
        units = self._units
        timer = self._timer
        service = self._service
        name = service["Id"]
        if service.is_running:
            yield f"{name} is running now and is left alone; the job does not wait for it"
        if service.never_ends:
            yield f"{name} restarts itself, so a run only starts it and reports no later failure"
        elif service["Type"] in ("forking", "notify", "notify-reload", "dbus"):
            yield f"{name} may be a daemon; a run lasts until it exits, and a drain waits for that"
        if self._starts_service and service["Restart"].startswith("on-") and not service.never_ends:
            yield (
                f"systemd restarts {name} after a failure; a run fails after {RESTARTS_MAX} failed "
                f"restarts or {RESTART_MINUTES_MAX} minutes of them, and systemd keeps trying"
            )
        if name in timer.items("Wants", "Requires"):
            yield f"the timer also starts {name} at each boot, and the job does not"
        if "OnUnitActiveSec" in units.triggers:
            yield (
                "the job continues the timer's interval, but systemd cannot continue the job's: "
                "after a release the timer starts over as after a boot, usually with a run at once"
            )

    def _differences(self) -> Iterator[Difference]:
        units = self._units
        timer = self._timer
        service = self._service
        name = service["Id"]
        if lost := units.timer and ", ".join(lost_with_timer(units.timer, name)):
            yield Difference(kind="timer-settings", text=f"the job ignores the timer's {lost}")
        together = {it for time in _exact_times(timer) for it in self._host.services_at[time]}
        if ordered := ", ".join(sorted(together & service.items("After", "Before"))):
            text = (
                f"{name} is due together with {ordered}, and systemd runs them in a set order; "
                "as a job it can start out of turn, unless you change a schedule"
            )
            yield Difference(kind="order", text=text)
        if file := self._host.named_by_cron.get(units.name):
            text = f"{file} refers to the timer, and may do the same work once that is disabled"
            yield Difference(kind="cron-fallback", text=text)
        is_root = units.of_service("User")[-1:] in ([], ["root"])
        if not self._starts_service and not is_root and units.of_service("EnvironmentFile"):
            text = "the job reads EnvironmentFile as its own user"
            yield Difference(kind="environment", text=text)


def _exact_times(timer: UnitState) -> list[str]:
    """Return the calendar expressions of a timer without a random delay."""
    is_exact = timer["RandomizedDelayUSec"] == "0"
    return re.findall(r"OnCalendar=(.+?) ;", timer["TimersCalendar"]) if is_exact else []

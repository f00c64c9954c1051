"""Lists the host's systemd timers. This changes nothing."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.model import Origin
from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.masking import has_credential, masked, shown
from croncord.features.discovery.messages import Entry
from croncord.features.imports.crontab.marker import Marker, unmark
from croncord.features.imports.crontab.origin import ImportOrigin, digest_of, field_digests
from croncord.features.imports.imported_jobs import read_found
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.host import (
    BOOTED_MARKER,
    SEARCH_PATH,
    Directories,
    host_specifiers,
)
from croncord.features.imports.systemd.listing import is_unit_name
from croncord.features.imports.systemd.sync import source_of
from croncord.features.imports.systemd.units import Unit, load
from croncord.text.os_errors import os_error_text

UNITS: Final = "/etc/systemd/system"
MARKER_FILE: Final = "croncord.conf"
_IMPORT: Final = "use `croncord import systemd`"


class TimerMarker(NamedTuple):
    """The drop-in of an adopted timer, which has only comments."""

    marker: Marker
    is_final: bool
    """Whether the timer was stopped, and `marker` has the time of its last run."""
    links: dict[str, str]
    """The links that enabled it, with their targets."""


def marker_path(machine: Machine, name: str) -> Path:
    return machine.path(f"{UNITS}/{name}.d/{MARKER_FILE}")


def read_marker(machine: Machine, name: str) -> TimerMarker | None:
    """Return the marker of a timer, if it has one. Raises OSError."""
    try:
        first, *others = marker_path(machine, name).read_text(errors="surrogateescape").split("\n")
    except (FileNotFoundError, NotADirectoryError):
        return None
    status, marker = unmark(first)
    links = (re.fullmatch(r"# enabled by (.+?) -> (.+)", it) for it in others)
    return marker and TimerMarker(
        marker, status == "disabled", {it[1]: it[2] for it in links if it}
    )


class Timers:
    """The timers that run, and those that were adopted."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._units = Directories(map(machine.path, SEARCH_PATH))
        self.unreadable: dict[str, str] = {}
        self.found: dict[str, Found] = {}
        """By unit name."""
        try:
            active = self._active()
            marked = {it.parent.stem for it in machine.path(UNITS).glob(f"*.timer.d/{MARKER_FILE}")}
            names = sorted(filter(is_unit_name, active | marked))
            properties = systemd.show(names) if self._is_booted else {}
        except OSError as error:
            self.unreadable["the systemd timers"] = os_error_text(error)
            return
        for name in names:
            try:
                self.found[name] = self._timer(
                    name, properties.get(name, {}), is_active=name in active
                )
            except OSError as error:
                self.unreadable[name] = os_error_text(error)

    @property
    def _is_booted(self) -> bool:
        return not self._machine.is_sample and BOOTED_MARKER.exists()

    def _active(self) -> set[str]:
        if self._machine.is_sample:
            return self._units.names("*.wants/*.timer")
        if not self._is_booted:
            return set()
        listed = systemd.systemctl(
            "list-units", "--type=timer", "--state=active", "--plain", "--no-legend", "--full"
        )
        return {line.split()[0] for line in listed.splitlines() if line.strip()}

    def _timer(self, name: str, properties: systemd.Properties, *, is_active: bool) -> Found:
        machine = self._machine
        options = Options(timezone=machine.zone, node=machine.node, specifiers=host_specifiers(""))
        converted = convert(Timer(name, self._units), options)
        [job] = read_found([converted], prefix="", paused=False, now=machine.now(), count=0)
        timer, service = self._load(name)
        marker = read_marker(machine, name)
        command = "; ".join(service.directives.get("ExecStart", ())) if service else ""
        next_run = systemd.time_of(properties, "NextElapseUSecRealtime")
        entry = Entry(
            id=short_digest(name),
            kind="timer",
            file=shown(self._file_of(name, timer)),
            user=shown(service.directives.get("User", ["root"])[-1]) if service else "",
            schedule=shown(", ".join(_triggers(timer))) if timer else "",
            timezone=machine.zone,
            command=masked(command),
            next_runs=(next_run,) if next_run and is_active and job.spec is None else (),
            is_active=is_active,
            obstacle=masked(job.refusal or self._obstacle(timer, properties)) if is_active else "",
            marker=marker.marker.job_id if marker else None,
            place=source_of(ImportOrigin(""), ""),
            line_digest=digest_of(name),
            command_digest=short_digest(name),
        )
        found = Found(entry, marker.marker if marker else None, notes=[*job.remarks])
        if job.spec is not None:
            fields = [it for it in job.said if it not in ("name", "paused", "origin")]
            origin = Origin(line=name, imported=field_digests(job.spec, fields))
            found.spec = replace(job.spec, origin=origin)
        if has_credential(command):
            found.warnings.append(
                "the entry seems to contain a credential, which every viewer of the job can read; move it to a secret"
            )
        return found

    def _load(self, name: str) -> tuple[Unit | None, Unit | None]:
        """Return as much of a timer and its service as can be read."""
        timer = None
        try:
            timer = load(name, self._units, {})
            default = name.removesuffix(".timer") + ".service"
            service = timer.directives.get("Unit", [default])[-1] if timer else default
            return timer, load(service, self._units, {}) if is_unit_name(service) else None
        except Refused:  # `convert` reports it
            return timer, None

    def _file_of(self, name: str, timer: Unit | None) -> str:
        if timer is None:
            return f"{UNITS}/{name}"
        root = str(self._machine.root.resolve()).rstrip("/")
        return str(timer.path.with_name(name)).removeprefix(root)

    def _obstacle(self, timer: Unit | None, properties: systemd.Properties) -> str:
        if self._machine.is_sample:
            return "no systemd runs this sample timer, so it cannot be adopted"
        if properties.get("UnitFileState") != "enabled":
            return f"the timer is not enabled with `systemctl enable`, so it cannot be disabled; {_IMPORT}"
        if properties.get("NeedDaemonReload") == "yes":
            return "its unit files have changed; run `systemctl daemon-reload` first"
        if any(properties.get(it) for it in ("RequiredBy", "BoundBy", "ConsistsOf")):
            return f"stopping the timer would stop other units; {_IMPORT}"
        if timer is None or any(not it.startswith("OnCalendar=") for it in _triggers(timer)):
            return f"only timers with OnCalendar alone can be adopted; {_IMPORT}"
        return ""


def _triggers(timer: Unit) -> Iterator[str]:
    for name, values in timer.directives.items():
        if re.fullmatch(r"On(Calendar|\w+Sec)", name):
            yield from (f"{name}={it}" for it in values)

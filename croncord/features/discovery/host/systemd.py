"""Calls to systemctl."""

import shlex
import subprocess
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, Literal

from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.systemd.host import BOOTED_MARKER

_SECONDS: Final = 20
_PROPERTIES: Final = (
    *("Id", "Names", "LoadState", "ActiveState", "Job", "NeedDaemonReload", "DropInPaths"),
    *("Unit", "Persistent", "TimersCalendar", "NextElapseUSecRealtime"),
    *("LastTriggerUSec", "LastTriggerUSecMonotonic", "InactiveExitTimestamp"),
    *("Wants", "Requires", "WantedBy", "RequiredBy", "TriggeredBy", "UpheldBy"),
    *("BoundBy", "ConsistsOf", "PropagatesStopTo"),
)


@dataclass(frozen=True)
class UnitState:
    """What `systemctl show` reports about a unit."""

    properties: Mapping[str, str] = field(default_factory=dict)

    def __getitem__(self, name: str) -> str:
        return self.properties.get(name, "")

    @property
    def is_loaded(self) -> bool:
        return self["LoadState"] == "loaded"

    @property
    def is_running(self) -> bool:
        return self["ActiveState"] in ("active", "activating")

    @property
    def has_job(self) -> bool:
        """Whether systemd has yet to start or stop it."""
        return self["Job"] not in ("", "0")

    @property
    def is_persistent(self) -> bool:
        return self["Persistent"] == "yes"

    def items(self, *names: str) -> set[str]:
        """Return the items of properties that are lists."""
        return {item for name in names for item in shlex.split(self[name])}

    def time(self, name: str) -> datetime | None:
        """Return a timestamp, rounded down to a second."""
        try:
            return datetime.strptime(self[name][4:], "%Y-%m-%d %H:%M:%S UTC").replace(tzinfo=UTC)
        except ValueError:
            return None


def is_booted(machine: Machine) -> bool:
    return not machine.is_sample and BOOTED_MARKER.exists()


def systemctl(*arguments: str) -> str:
    """Return the output. Raises OSError."""
    try:
        done = subprocess.run(  # noqa: S603 - unit names follow `--`
            ["systemctl", "--no-ask-password", *arguments],  # noqa: S607 - the PATH is fixed
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_SECONDS,
            check=False,
            env={"PATH": "/usr/bin:/bin", "TZ": "UTC", "LC_ALL": "C"},
        )
    except subprocess.TimeoutExpired:
        raise OSError(f"systemctl {arguments[0]} did not finish within {_SECONDS} s") from None
    if done.returncode:
        raise OSError(f"systemctl {arguments[0]} failed: {done.stderr.strip()}")
    return done.stdout


def show(units: Collection[str]) -> dict[str, UnitState]:
    """Return units by each of their names. A pattern matches the loaded ones. Raises OSError."""
    option = f"--property={','.join(_PROPERTIES)}"
    text = systemctl("show", option, "--", *sorted(units)) if units else ""
    states = (
        UnitState(dict(line.partition("=")[::2] for line in block.splitlines()))
        for block in text.split("\n\n")
    )
    return {name: it for it in states for name in it.items("Names")}


def state_of(unit: str) -> UnitState:
    """Return one unit. Raises OSError."""
    return show([unit]).get(unit, UnitState())


def change_only(unit: str, verb: Literal["start", "stop"]) -> None:
    """Start or stop a timer, but not a service that depends on it or that it depends on."""
    systemctl(verb, "--job-mode=ignore-dependencies", "--", unit)

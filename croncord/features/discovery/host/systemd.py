"""Reads and changes the units of a host through systemctl."""

from collections.abc import Collection
from typing import Final, Literal

from croncord.config.systemctl import SystemctlError, run_systemctl
from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.systemd.host import BOOTED_MARKER
from croncord.protocol.systemd_units import ENVIRONMENT, UnitState

_SECONDS: Final = 20
_PROPERTIES: Final = (
    *("Id", "Names", "LoadState", "ActiveState", "Job", "NeedDaemonReload", "DropInPaths"),
    *("Unit", "Persistent", "TimersCalendar", "NextElapseUSecRealtime"),
    *("LastTriggerUSec", "LastTriggerUSecMonotonic", "InactiveExitTimestamp"),
    *("Wants", "Requires", "WantedBy", "RequiredBy", "TriggeredBy", "UpheldBy"),
    *("BoundBy", "ConsistsOf", "PropagatesStopTo", "After", "Before", "RandomizedDelayUSec"),
    *("Type", "Restart", "RefuseManualStart", "RefuseManualStop", "SubState", "Result"),
    *("ConditionResult", "ConditionTimestamp", "AssertResult", "InactiveEnterTimestamp"),
)


def is_booted(machine: Machine) -> bool:
    return not machine.is_sample and BOOTED_MARKER.exists()


def systemctl(*arguments: str) -> str:
    """Return the output. Raises OSError, with the reason that an entry then shows."""
    try:
        return run_systemctl(*arguments, seconds=_SECONDS, environment=ENVIRONMENT)
    except TimeoutError:
        raise OSError(f"systemctl {arguments[0]} did not finish within {_SECONDS} s") from None
    except SystemctlError as error:
        raise OSError(f"systemctl {arguments[0]} failed: {error.stderr}") from None


def show(units: Collection[str]) -> dict[str, UnitState]:
    """Return units by each of their names. A pattern matches the loaded ones. Raises OSError."""
    option = f"--property={','.join(_PROPERTIES)}"
    text = systemctl("show", option, "--", *sorted(units)) if units else ""
    states = map(UnitState.parse, text.split("\n\n"))
    return {name: it for it in states for name in it.items("Names")}


def state_of(unit: str) -> UnitState:
    """Return one unit. Raises OSError."""
    return show([unit]).get(unit, UnitState())


def change_only(unit: str, verb: Literal["start", "stop"]) -> None:
    """Start or stop a timer, but not a service that depends on it or that it depends on."""
    systemctl(verb, "--job-mode=ignore-dependencies", "--", unit)

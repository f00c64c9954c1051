"""The start-up step that repairs what an earlier release has left on the host.

Workers run it too, so it must not import the Raft engine, as `croncord.upgrades.start` does.
"""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from croncord.config.systemctl import run_systemctl
from croncord.node.host.systemd import HOST_LINES, OwnUnit, find_own_unit, unit_property
from croncord.protocol.systemd_units import GUARD_DEPENDENCY, GUARD_PREFIX

log = logging.getLogger(__name__)

_UNITS: Final = Path("/etc/systemd/system")
_TRANSIENT_UNITS: Final = Path("/run/systemd/transient")


def repair_host() -> OwnUnit:
    """Repair the systemd units of a node that runs as a service, and return its own unit. Blocks."""
    unit = find_own_unit()
    if not unit.is_main:
        return unit
    try:
        if drop_in := update_unit(unit.name):
            log.info("updated %s with %s", unit.name, drop_in)
    except OSError as error:
        fault = f"{unit.name} is from an older release, and the node cannot update it: {error}"
        unit = unit._replace(fault=fault)
    repair_old_guards()
    return unit


def update_unit(name: str) -> Path | None:
    """Add `HOST_LINES` to a unit that lacks them, and return the new file. Raises OSError."""
    if _has_host_lines(name):
        return None
    drop_in = _UNITS / f"{name}.d" / "05-host.conf"
    if not drop_in.parent.exists():
        drop_in.parent.mkdir()
        drop_in.parent.chmod(0o755)
    drop_in.write_text(f"[Service]\n{HOST_LINES}", encoding="utf-8")
    drop_in.chmod(0o644)
    run_systemctl("daemon-reload")
    if not _has_host_lines(name):
        raise OSError("another drop-in resets ExecStopPost=")
    return drop_in


def _has_host_lines(name: str) -> bool:
    return "cgroup.subtree_control" in unit_property(name, "ExecStopPost")


def repair_old_guards(units: Path = _TRANSIENT_UNITS) -> None:
    """Replace `After=` in the guards of runs that release 0.6.0 has started. Blocks.

    No drop-in can remove it; see `GUARD_DEPENDENCY`.
    An adopted update can install this release, and restart its own guard right afterward.
    """
    try:
        if repaired := [it.name for it in units.glob(f"{GUARD_PREFIX}*.service") if _repair(it)]:
            run_systemctl("daemon-reload")
            log.info("removed After= from %s", ", ".join(repaired))
    except OSError as error:
        log.warning("cannot repair the guards of running services: %s", error)


def _repair(unit: Path) -> bool:
    with suppress(FileNotFoundError):  # its run has ended
        text = unit.read_text(encoding="utf-8")
        if "\nAfter=" in text:
            with unit.open("r+", encoding="utf-8") as file:  # must not create it again
                file.write(text.replace("\nAfter=", f"\n{GUARD_DEPENDENCY}="))
            return True
    return False

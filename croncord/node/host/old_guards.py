"""Repair of the guards of runs that release 0.6.0 has started; see `GUARD_DEPENDENCY`."""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from croncord.config.systemctl import run_systemctl
from croncord.protocol.systemd_units import GUARD_DEPENDENCY, GUARD_PREFIX

log = logging.getLogger(__name__)

_TRANSIENT_UNITS: Final = Path("/run/systemd/transient")


def repair_old_guards(units: Path = _TRANSIENT_UNITS) -> None:
    """Replace their `After=`, which no drop-in can remove. Blocks.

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

"""When this host was off, from the start of PID 1 and the host's own records of earlier boots.

After a power failure, a boot ends with its last record.
The last seven earlier boots come from the persistent journal and wtmp; any other time counts as
off. A suspended host counts as up.
"""

import logging
import os
import re
import struct
import subprocess
import threading
import time
from collections.abc import Iterable
from datetime import datetime
from pathlib import Path
from typing import Final

from croncord.clock import Clock
from croncord.protocol.vitals import OFF_PERIODS_MAX, OffPeriods

log = logging.getLogger(__name__)

JOURNAL: Final = Path("/var/log/journal")
WTMP: Final = Path("/var/log/wtmp")
_JOURNAL_SECONDS: Final = 20
_JOURNAL_TIME: Final = re.compile(rb"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC")
_HAS_WIDE_UTMP: Final = os.uname().machine in ("aarch64", "s390x", "loongarch64")
UTMP: Final = struct.Struct("=h342xq48x" if _HAS_WIDE_UTMP else "=h338xI40x")
"""`ut_type` and `ut_tv.tv_sec`."""
_BOOT_TIME: Final = 2
_WTMP_RECORDS: Final = 2000

Boot = tuple[int, int]
"""The Unix times of its first and last record."""


class Boots:
    """Reads the records once, in a thread, because a large journal takes seconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._init_started = _init_started()
        self._recorded: list[Boot] | None = None
        threading.Thread(target=self._read, name="boots", daemon=True).start()

    def off_periods(self) -> OffPeriods:
        if self._recorded is None:
            return ()
        # Computed each time: a host without a hardware clock learns the time after it has booted.
        age = time.clock_gettime(time.CLOCK_BOOTTIME) - self._init_started
        return off_periods(self._recorded, round(self._clock.now().timestamp() - age))

    def _read(self) -> None:
        found: list[Boot] = []
        for source in (journal_boots, wtmp_boots):
            try:
                found += source()[-OFF_PERIODS_MAX:]
            except (OSError, subprocess.SubprocessError) as error:
                log.info("cannot read a record of this host's earlier boots: %s", error)
        self._recorded = found


def off_periods(recorded: Iterable[Boot], booted_at: int) -> OffPeriods:
    """Return the times before the current boot that no recorded boot covers."""
    periods = []
    up_until = 0
    for first, last in sorted([*recorded, (booted_at, booted_at)]):
        if up_until < first <= booted_at:
            periods.append((up_until, first))
        if first > 0:
            up_until = max(up_until, last + 1)
    oldest, *newer = periods[-OFF_PERIODS_MAX:] or [(0, 1)]
    return (0, oldest[1]), *newer


def _init_started() -> float:
    """Return the seconds from the kernel's boot to PID 1, which is much later in a container."""
    try:
        fields = Path("/proc/1/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:  # hidden by the mount option hidepid
        return 0.0
    return int(fields[19]) / os.sysconf("SC_CLK_TCK")


def journal_boots() -> list[Boot]:
    if not any(os.access(it, os.R_OK) for it in JOURNAL.glob("*/system.journal")):
        return []
    command = ("journalctl", "--list-boots", "--no-pager", "--quiet")
    # Some versions ignore --utc here.
    environment = {"PATH": os.environ.get("PATH", os.defpath), "TZ": "UTC"}
    listing = subprocess.run(  # noqa: S603
        command, env=environment, capture_output=True, check=True, timeout=_JOURNAL_SECONDS
    ).stdout
    found = (datetime.fromisoformat(f"{it.decode()}Z") for it in _JOURNAL_TIME.findall(listing))
    times = [int(it.timestamp()) for it in found]
    return list(zip(times[::2], times[1::2], strict=False))


def wtmp_boots() -> list[Boot]:
    if not WTMP.exists():
        return []
    boots: list[Boot] = []
    with WTMP.open("rb") as file:
        count = file.seek(0, os.SEEK_END) // UTMP.size
        file.seek(max(0, count - _WTMP_RECORDS) * UTMP.size)
        while len(record := file.read(UTMP.size)) == UTMP.size:
            kind, at = UTMP.unpack(record)
            if kind == _BOOT_TIME or not boots:
                boots.append((at, at))
            else:
                boots[-1] = boots[-1][0], max(boots[-1][1], at)
    return boots

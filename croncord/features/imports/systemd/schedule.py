"""Conversion of a timer unit to the scheduling fields of a job; see systemd.timer(5)."""

from datetime import timedelta
from itertools import pairwise
from typing import Any, Final

from croncord.domain.model import SECONDS_MAX
from croncord.errors import ScheduleError
from croncord.features.imports.crontab.jobs import MISSED_AFTER_SECONDS
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.units import BOOT_TRIGGERS, Unit
from croncord.features.imports.systemd.values import boolean, seconds
from croncord.schedule import compile_all, zone_info, zones_of
from croncord.schedule.check import SEARCH_START
from croncord.schedule.cron import END_YEAR

COUNTS_FROM_IMPORT: Final = (
    "OnUnitActiveSec counts from the import, not from the service's last start"
)
_JITTER_SECONDS_MAX: Final = 86400
_COMPARED: Final = timedelta(days=4 * 366)
_TIMES_COMPARED: Final = 11_000
"""Enough for a week of a timer that elapses every minute."""


def schedule_fields(timer: Unit, node: str, notes: list[str]) -> dict[str, Any]:
    """Return the fields for a job on `node`, and add differences to `notes`. Raises Refused."""
    calendars = [f"@oncalendar {it}" for it in timer.take_all("OnCalendar", timer.expand)]
    schedule = list(dict.fromkeys(calendars))
    intervals = timer.take_all("OnUnitActiveSec", seconds)
    if intervals and calendars:
        _require_no_effect(min(intervals), calendars)
        notes.append("OnUnitActiveSec is left out, because each OnCalendar run restarts it in time")
    elif intervals:
        schedule = [f"@every {_duration(min(intervals))}"]
        notes.append(COUNTS_FROM_IMPORT)
    if pauses := timer.take_all("OnUnitInactiveSec", seconds):
        if schedule:
            raise Refused(
                "OnUnitInactiveSec cannot be combined with OnCalendar or OnUnitActiveSec; "
                "leave one out, for example with --without OnUnitInactiveSec"
            )
        schedule = [f"@after-end {_duration(min(pauses))}"]
    on_boot = _runs_on_boot(timer, node, notes)
    if not schedule and not on_boot:
        raise Refused(f"{timer.name} has no trigger such as OnCalendar in its [Timer] section")
    misfire = {"policy": "skip", "window_seconds": MISSED_AFTER_SECONDS}
    if timer.take("Persistent", boolean):
        misfire = {"policy": "run_once", "window_seconds": SECONDS_MAX}
    return {
        "schedule": schedule or ["@manual"],
        "dst": "skip",
        "jitter_seconds": timer.take("RandomizedDelaySec", _jitter) or 0,
        "misfire": misfire,
        # A timer that elapses while its service runs starts the service again when it ends.
        "overlap": "skip" if timer.take("DeferReactivation", boolean) or pauses else "queue_one",
        "target": {"nodes": [node] if node else [], "on_boot": on_boot},
    }


def _require_no_effect(interval: int, calendars: list[str]) -> None:
    """Raise Refused if the interval, which each run restarts, can end between two calendar runs."""
    try:
        schedule = compile_all(calendars, "UTC", anchor=SEARCH_START)
    except ScheduleError:  # reported when the job is validated
        return
    zone = zone_info(zones_of(tuple(calendars), "UTC")[0])
    ticks = schedule.between(SEARCH_START, SEARCH_START + _COMPARED, _TIMES_COMPARED)
    # On the local clock, a daily run is 24 hours after the last, also when DST ends.
    walls = [it.astimezone(zone).replace(tzinfo=None) for it in ticks]
    gaps = [(later - earlier).total_seconds() for earlier, later in pairwise(walls)]
    has_end = schedule.next(SEARCH_START.replace(year=END_YEAR - 10)) is None
    if has_end or not gaps or max(gaps) > interval:
        raise Refused(
            f"OnUnitActiveSec={_duration(interval)} adds runs between those of OnCalendar, which "
            "no schedule can express; leave one out, for example with --without OnUnitActiveSec"
        )


def _jitter(text: str) -> int:
    if (delay := seconds(text)) > _JITTER_SECONDS_MAX:
        raise ValueError("exceeds one day; shorten it, or use --without RandomizedDelaySec")
    return delay


def _runs_on_boot(timer: Unit, node: str, notes: list[str]) -> bool:
    delays = {name: delay for name in BOOT_TRIGGERS for delay in timer.take_all(name, seconds)}
    for name, delay in delays.items():
        if not node:
            raise Refused(
                f"{name} needs the node whose boot starts the job; "
                f"specify the node, or import it with --without {name}"
            )
        if delay:
            notes.append(
                f"the job runs when its node starts after a boot, without the {_duration(delay)} "
                f"delay of {name}"
            )
    return bool(delays)


def _duration(total: int) -> str:
    parts = {"h": total // 3600, "m": total // 60 % 60, "s": total % 60}
    return "".join(f"{number}{unit}" for unit, number in parts.items() if number) or "1s"

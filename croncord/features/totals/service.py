"""Sums up a job's runs by the days of a time zone.

A day is unknown, or its figures begin with "at least", if runs may be missing:

- Before a restore without `--ledger`, only the last few runs of each job are counted.
- Between a backup and its restore, only the scheduled times are counted, as skipped.
- In an outage with more missed runs than the job retains, only the newest are counted. The other days
  are marked as missed, without a number.
"""

from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime, time, timedelta
from itertools import dropwhile
from typing import Any, Final
from zoneinfo import ZoneInfo

from croncord.domain.totals import KEPT_DAYS, Total
from croncord.errors import FieldError, Invalid
from croncord.features.totals import operations as ops
from croncord.schedule import zone_info
from croncord.schedule.relative import past_instant
from croncord.service import Caller, Services
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.text.timestamps import iso_utc

DAY: Final = timedelta(days=1)
_RECENT_DAYS: Final = 3
"""Earlier days seldom change, so they are cached."""
_TOTAL_BYTES: Final = 400


class TotalsService:
    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._history = services.run_history
        self._cache = services.cache.small

    @implements(ops.GET_TOTALS)
    async def get(self, caller: Caller, query: ops.TotalsQuery) -> ops.JobTotals:
        state = await self._state_client.read(stale=bool(query.stale))
        job = find_job(state, caller, query.job)
        now = self._state_client.now()
        zone = zone_info(query.timezone or job.spec.timezone)
        kept = kept_days(now.astimezone(zone).date())
        kept_since = start_of(kept[0], zone)
        since, until = _period(query, zone, now, kept_since)
        dates = [
            it for it in kept if since < start_of(it + DAY, zone) and start_of(it, zone) < until
        ]
        totals = [
            *await self._cached(job.id, dates[:-_RECENT_DAYS], zone),
            *await self._read(job.id, dates[-_RECENT_DAYS:], zone),
        ]
        counted_since = self._history.totals.complete_since()
        if counted_since is not None:
            counted_since = max(counted_since, kept_since)

        def is_counted(start: datetime) -> bool:
            return counted_since is not None and counted_since <= max(start, job.created_at)

        created = job.created_at.astimezone(zone).date()
        days = dropwhile(
            lambda it: it[0] < created and not it[1].states, zip(dates, totals, strict=True)
        )
        items = [
            ops.DayCounts(
                date=str(day), **_fields(total, is_counted=is_counted(start_of(day, zone)))
            )
            for day, total in days
        ]
        first = min([since, *(start_of(it, zone) for it in dates[:1])])
        total = ops.RunCounts(**_fields(_sum(totals), is_counted=is_counted(first)))
        notice = ""
        if not is_counted(first):
            notice = _notice(counted_since, kept_since, zone)
        elif not total.is_complete:
            notice = "Some results are unknown because of a long outage or a restored backup."
        return ops.JobTotals(
            job=job.name,
            timezone=zone.key,
            items=items,
            total=total,
            complete_since=iso_utc(counted_since) if counted_since else None,
            notice=notice,
        )

    async def _cached(self, job_id: str, dates: Sequence[date], zone: ZoneInfo) -> list[Total]:
        if not dates:
            return []
        key = ("totals", job_id, zone, dates[0], dates[-1])
        stamp = self._history.totals.revision(start_of(dates[-1] + DAY, zone))
        totals: list[Total] | None = self._cache.find(key, stamp)
        if totals is None:
            totals = await self._read(job_id, dates, zone)
            self._cache.put(key, stamp, totals, _TOTAL_BYTES * len(totals))
        return totals

    async def _read(self, job_id: str, dates: Sequence[date], zone: ZoneInfo) -> list[Total]:
        totals = [Total() for _ in dates]
        if dates:
            edges = [start_of(it, zone) for it in (*dates, dates[-1] + DAY)]
            await self._history.totals.sum_into(totals, edges, [job_id])
        return totals


def kept_days(today: date) -> list[date]:
    return [today - back * DAY for back in range(KEPT_DAYS, -1, -1)]


def start_of(day: date, zone: ZoneInfo) -> datetime:
    return datetime.combine(day, time(), zone).astimezone(UTC)


def _period(
    query: ops.TotalsQuery, zone: ZoneInfo, now: datetime, kept_since: datetime
) -> tuple[datetime, datetime]:
    until = past_instant(query.until, zone.key, now, field="until") if query.until else now + DAY
    if not query.since:
        return min(kept_since, until), until
    since = past_instant(query.since, zone.key, now, field="since")
    if query.until and until <= since:
        raise Invalid([FieldError("until", "must be later than `since`, because it is exclusive")])
    return since, until


def _fields(total: Total, *, is_counted: bool) -> dict[str, Any]:
    return {state: total.states.get(state, 0) for state in ops.STATES} | {
        "warnings": total.warnings,
        "mean_duration_ms": round(total.mean_ms) if total.timed else None,
        "max_duration_ms": total.max_ms if total.timed else None,
        "is_complete": is_counted and not total.has_gap,
        "has_unrecorded_misses": total.has_unrecorded_misses,
    }


def _sum(totals: Iterable[Total]) -> Total:
    whole = Total()
    for total in totals:
        if total.states:
            whole.states.update(total.states)
            whole.warnings += total.warnings
            whole.timed += total.timed
            whole.total_ms += total.total_ms
            whole.max_ms = max(whole.max_ms, total.max_ms)
        whole.has_gap |= total.has_gap
        whole.has_unrecorded_misses |= total.has_unrecorded_misses
    return whole


def _notice(counted_since: datetime | None, kept_since: datetime, zone: ZoneInfo) -> str:
    if counted_since is None:
        return "This member is still counting earlier runs, so some may be missing."
    day = counted_since.astimezone(zone).date()
    if counted_since == kept_since:
        return f"Daily totals are kept for 13 months, so the days before {day} are unknown."
    return f"Counting began on {day}. Earlier days include only the runs whose records still existed then."

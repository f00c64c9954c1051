"""A job's durations and `::metric` values over time, from this node's history and totals."""

from bisect import bisect_right
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.domain.runs.summary import duration_ms
from croncord.domain.totals import SampledTotal
from croncord.protocol.ports import RunFilter, RunHistory

RECORDS_MAX: Final = 30_000
"""The records that one request reads: more than 90 days of a five-minute job."""
LATEST_TIMES: Final = 90
METRICS_CHARTED: Final = 6
METRICS_NAMED: Final = 50
DURATION: Final = ""
"""The name of the series of durations, in seconds. No metric has an empty name."""
_LATEST_RECORDS_MAX: Final = 600
_PAGE: Final = 100


@dataclass
class Bucket:
    """The runs that are scheduled from `since` to `until` (exclusive)."""

    since: datetime
    until: datetime
    runs: int = 0
    failures: int = 0
    run_id: str = ""
    succeeded: dict[str, list[float]] = field(default_factory=dict)
    failed: dict[str, list[float]] = field(default_factory=dict)
    """The values by series."""
    longest_seconds: float = 0.0
    """Of the successful runs. The durations of a very busy job are samples, which may lack it."""


class Trend:
    """Collects runs, newest first. It keeps the values of the first few metrics that it meets."""

    def __init__(self, first_metric: str) -> None:
        self.buckets: list[Bucket] = []
        """Oldest first."""
        self.charted = [first_metric] if first_metric else []
        self.names: set[str] = set()
        self.has_more_names = False
        self.read_since: datetime | None = None
        """Set if there were too many records to read the earlier ones."""

    def add(self, bucket: Bucket, run: Run) -> None:
        is_failure = run.state in BROKEN_STATES
        bucket.runs += 1
        bucket.failures += is_failure
        values = bucket.failed if is_failure else bucket.succeeded
        if (took_ms := duration_ms(run)) is not None and not run.had_no_work:
            values.setdefault(DURATION, []).append(max(0, took_ms) / 1000)
        self.add_metrics(bucket, run)

    def add_metrics(self, bucket: Bucket, run: Run) -> None:
        values = bucket.failed if run.state in BROKEN_STATES else bucket.succeeded
        bucket.run_id = run.id
        metrics = run.messages.metrics
        if not (self.has_more_names or self.names.issuperset(metrics)):
            self._add_names(sorted(metrics.keys() - self.names))
        for name in self.charted:
            if name in metrics:
                values.setdefault(name, []).append(metrics[name])

    def _add_names(self, names: Sequence[str]) -> None:
        room = METRICS_NAMED - len(self.names)
        self.names.update(names[:room])
        self.has_more_names = len(names) > room
        self.charted = [*dict.fromkeys([*self.charted, *names])][:METRICS_CHARTED]


async def latest_trend(history: RunHistory, job: Job, first_metric: str = "") -> Trend:
    """Return the newest runs, with a bucket for each scheduled time."""
    trend = Trend(first_metric)
    where = RunFilter(job_id=job.id, skipped=False)
    async for run in _newest_first(history, where, _LATEST_RECORDS_MAX):
        if not _is_charted(run):
            continue
        if not trend.buckets or trend.buckets[-1].since != run.nominal_time:
            if len(trend.buckets) == LATEST_TIMES:
                break
            until = run.nominal_time + timedelta(milliseconds=1)
            trend.buckets.append(Bucket(run.nominal_time, until))
        trend.add(trend.buckets[-1], run)
    trend.buckets.reverse()
    return trend


async def trend_between(
    history: RunHistory, job: Job, edges: Sequence[datetime], first_metric: str = ""
) -> Trend:
    """Return the runs in the buckets between the ascending `edges`.

    Counts and durations come from the daily totals. Only the run records have the metrics.
    """
    trend = Trend(first_metric)
    trend.buckets = [*map(Bucket, edges, edges[1:])]
    where = RunFilter(job_id=job.id, since=edges[0], until=edges[-1], skipped=False)
    records = 0
    async for run in _newest_first(history, where, RECORDS_MAX):
        records += 1
        if records == RECORDS_MAX:
            trend.read_since = run.nominal_time
        if _is_charted(run):
            trend.add_metrics(trend.buckets[bisect_right(edges, run.nominal_time) - 1], run)
    totals = [SampledTotal() for _ in trend.buckets]
    await history.totals.sum_into(totals, edges, [job.id])
    async for bucket, total in paced(zip(trend.buckets, totals, strict=True)):
        bucket.failures = sum(total.states[state] for state in BROKEN_STATES)
        bucket.runs = bucket.failures + total.states[RunState.SUCCEEDED]
        bucket.succeeded[DURATION] = [it / 1000 for it in total.succeeded_ms]
        bucket.failed[DURATION] = [it / 1000 for it in total.failed_ms]
        bucket.longest_seconds = total.max_ms / 1000
    return trend


def _is_charted(run: Run) -> bool:
    """Whether it ran to its end. A killed run says nothing about the job's speed."""
    return run.state is RunState.SUCCEEDED or run.state in BROKEN_STATES


async def _newest_first(history: RunHistory, where: RunFilter, at_most: int) -> AsyncIterator[Run]:
    before = ""
    while at_most > 0:
        page = await history.paced_page(where, limit=min(_PAGE, at_most), before=before)
        if not page:
            return
        async for run in paced(page):
            yield run
        before, at_most = page[-1].id, at_most - len(page)

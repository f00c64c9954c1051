"""The charts of a job page: the duration and each `::metric`, for the latest runs or some days."""

import math
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, time, timedelta
from statistics import median
from typing import Any, Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.retention import Cutoff
from croncord.protocol.ports import RunHistory
from croncord.schedule import zone_info
from croncord.service import Services
from croncord.service.runs.retained import STARTED, complete_since
from croncord.service.runs.trends import DURATION, Bucket, Trend, latest_trend, trend_between
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc
from croncord.web import bar_chart
from croncord.web.bar_chart import Bar, Plot
from croncord.web.format import duration, letters, stamp
from croncord.web.query import address

_TIME_UNITS: Final = {86400: "d", 3600: "h", 60: "min", 1: "s"}
_LATEST_LABELS: Final = 5
_BARS_TO_COMPARE: Final = 2


class Range(NamedTuple):
    days: int
    bucket_hours: int
    label_days: int


_RANGES: Final = {"7": Range(7, 2, 1), "30": Range(30, 8, 5), "90": Range(90, 24, 15)}


class Column(NamedTuple):
    """A bucket that has runs. `x` is its left edge."""

    x: float
    when: str
    runs: int
    failures: int
    href: str


class Chart(NamedTuple):
    metric: str
    """Empty for the duration."""
    summary: str
    plot: Plot
    texts: list[str]
    """The value in each column."""


async def trends(
    services: Services,
    job: Job,
    query: Mapping[str, str],
    now: datetime,
    zone: str,
) -> dict[str, Any] | None:
    """Return the data of `job_trends.html`; None for a job that has no history to compare."""
    state = services.replica.state
    history = services.run_history
    span = _RANGES.get(query.get("days", ""))
    metric = query.get("metric", "")
    if span:
        edges = _edges(span, now, zone)
        trend = await trend_between(history, job, edges, metric)
        labels = _day_labels(trend.buckets, span, zone)
    else:
        trend = await latest_trend(history, job, metric)
        if sum(it.runs for it in trend.buckets) < _BARS_TO_COMPARE:
            return None
        labels = _run_labels(trend.buckets, zone)
    step = bar_chart.WIDTH / len(trend.buckets)
    found = [_chart(trend.buckets, name) async for name in paced([DURATION, *trend.charted])]
    return {
        "range": span,
        "ranges": [it.days for it in _RANGES.values()],
        "metric": metric if any(it and it.metric == metric for it in found) else "",
        "charts": [it for it in found if it],
        "step": round(step, 1),
        "columns": [
            _column(job, it, round(index * step, 1), span, zone)
            for index, it in enumerate(trend.buckets)
            if it.runs
        ],
        "labels": labels,
        "zone": letters(now.astimezone(zone_info(zone))),
        "other_metrics": sorted(trend.names.difference(trend.charted)),
        "has_more_metrics": trend.has_more_names,
        "gaps": _gaps(state, history, job, trend, now) if span else None,
    }


def _edges(span: Range, now: datetime, zone: str) -> list[datetime]:
    """Return the edges of the buckets by the local clock, up to the end of today."""
    local = zone_info(zone)
    first = datetime.combine(now.astimezone(local).date(), time(), local)
    first -= timedelta(days=span.days - 1)
    hours = range(0, 24 * span.days + 1, span.bucket_hours)
    return sorted({(first + timedelta(hours=it)).astimezone(UTC) for it in hours})


def _day_labels(buckets: Sequence[Bucket], span: Range, zone: str) -> list[tuple[float, str]]:
    """Return dates, each at the middle of its day in percent of the width."""
    first = buckets[0].since.astimezone(zone_info(zone))
    days = range(span.label_days // 2, span.days, span.label_days)
    return [(round(100 * (it + 0.5) / span.days, 1), _day(first + timedelta(it))) for it in days]


def _run_labels(buckets: Sequence[Bucket], zone: str) -> list[tuple[float, str]]:
    is_short = buckets[-1].since - buckets[0].since < timedelta(days=_LATEST_LABELS)
    step = math.ceil(len(buckets) / _LATEST_LABELS)
    labels = []
    for place in range(step // 2, len(buckets) - step // 2, step):
        at = buckets[place].since.astimezone(zone_info(zone))
        text = f"{_day(at)} {at:%H:%M}" if is_short else _day(at)
        labels.append((round(100 * (place + 0.5) / len(buckets), 1), text))
    return labels


def _day(at: datetime) -> str:
    return f"{at.day} {at:%b}"


def _column(job: Job, bucket: Bucket, x: float, span: Range | None, zone: str) -> Column:
    when = stamp(bucket.since, zone)
    if span:
        since, until = (it.astimezone(zone_info(zone)) for it in (bucket.since, bucket.until))
        hours = f" {since:%H:%M}–{until:%H:%M}" if span.bucket_hours < 24 else ""
        when = f"{since:%a} {_day(since)}{hours}"
    href = f"/runs/{bucket.run_id}"
    if bucket.runs > 1 or not bucket.run_id:
        times = {"since": iso_utc(bucket.since), "until": iso_utc(bucket.until)}
        href = address("/runs", times, job=job.name)
    return Column(x, when, bucket.runs, bucket.failures, href)


def _width_before(at: datetime | None, buckets: Sequence[Bucket]) -> float:
    first = buckets[0].since
    last = buckets[-1].until
    return round(bar_chart.WIDTH * ((at - first) / (last - first)), 1) if at else 0


def _runs_needed(cutoff: Cutoff, buckets: Sequence[Bucket], now: datetime) -> int:
    """Estimate the limit on runs with which the records would fill the charts."""
    shown = buckets[-1].until - buckets[0].since
    runs = cutoff.limit * (shown / max(now - cutoff.at, timedelta(seconds=1)))
    unit: int = 10 ** max(0, len(str(int(runs))) - 2)
    return math.ceil(runs / unit) * unit


def _gaps(
    state: ClusterState, history: RunHistory, job: Job, trend: Trend, now: datetime
) -> dict[str, Any]:
    """Return the times before which durations and metrics are incomplete, if they are in range."""
    first = trend.buckets[0].since
    counted = history.totals.complete_since() or now
    counted_since = counted if max(first, job.created_at) < counted else None
    cutoff = complete_since(state, history, job.id, now, STARTED)
    if not trend.names or trend.read_since or (cutoff and cutoff.at <= first):
        cutoff = None
    read_since = trend.read_since if trend.names else None
    return {
        "counted_since": counted_since,
        "cutoff": cutoff,
        "read_since": read_since,
        "missing_width": _width_before(cutoff.at if cutoff else read_since, trend.buckets),
        "runs_needed": cutoff and _runs_needed(cutoff, trend.buckets, now),
    }


def _chart(buckets: Sequence[Bucket], name: str) -> Chart | None:
    bars = [Bar.of(it.succeeded.get(name, ()), it.failed.get(name, ())) for it in buckets]
    if not any(bars):
        return None
    words: Callable[[float], str]
    if name == DURATION:
        bars = [
            bar and bar._replace(maximum=max(bar.maximum, it.longest_seconds))
            for bar, it in zip(bars, buckets, strict=True)
        ]
        words = duration
        plot = bar_chart.plot(bars, _short_duration, [*_TIME_UNITS])
    else:
        words = _number
        plot = bar_chart.plot(bars, _short_number)
    values = [_value(bar, words) for bar, it in zip(bars, buckets, strict=True) if it.runs]
    return Chart(name, _summary(bars, words), plot, values)


def _value(bar: Bar | None, words: Callable[[float], str]) -> str:
    if bar is None:
        return "–"
    if bar.maximum == bar.median:
        return words(bar.median)
    return f"median {words(bar.median)}, max {words(bar.maximum)}"


def _summary(bars: Sequence[Bar | None], words: Callable[[float], str]) -> str:
    """Compare the first and the last quarter of the bars of successful runs."""
    medians = [it.median for it in bars if it and not it.is_failure]
    if len(medians) < _BARS_TO_COMPARE:
        return ""
    quarter = math.ceil(len(medians) / 4)
    before = median(medians[:quarter])
    after = median(medians[-quarter:])
    if words(before) == words(after):
        return f"Median {words(after)}, unchanged"
    change = f" ({after / before - 1:+z,.0%})" if 0 <= after < 100 * before else ""
    return f"Median from {words(before)} to {words(after)}{change}"


def _number(value: float, /) -> str:
    """Format a metric's value: `1,200`, `0.125`."""
    return f"{value:,.0f}" if 1000 <= abs(value) < 1e15 else f"{value:.4g}"


def _short_duration(seconds: float) -> str:
    """Format a label of the axis: `1.5 min`, `250 ms`."""
    for size, name in _TIME_UNITS.items():
        if seconds >= size:
            return f"{seconds / size:.3g} {name}"
    return f"{seconds * 1000:.3g} ms"


def _short_number(value: float) -> str:
    """Format a label of the axis: `1.2k`, `30M`."""
    for size, suffix in ((1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")):
        if size <= abs(value) < 1000 * size:
            return f"{value / size:g}{suffix}"
    return f"{value:g}"

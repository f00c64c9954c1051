"""The summary of a run that a job's history strip needs."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, TypedDict

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Attempt, Run, milliseconds
from croncord.domain.runs.superseding import event_order
from croncord.text.timestamps import iso_utc


class RunSummary(TypedDict):
    """Treat as read-only: many pages share one instance."""

    id: str
    state: str
    reason: str | None
    nominal_time: str
    duration_ms: int | None
    shard_count: int
    node_left: bool
    slot: str
    order: tuple[datetime, bool, bool, int]


def summary_of(run: Run) -> RunSummary:
    return {
        "id": run.id,
        "state": str(run.state),
        "reason": run.reason,
        "nominal_time": iso_utc(run.nominal_time),
        "duration_ms": duration_ms(run),
        "shard_count": run.shard_count,
        "node_left": run.node_left,
        "slot": run.slot,
        "order": event_order(run),
    }


def work_durations_ms(rows: Iterable[Mapping[str, Any]]) -> list[int]:
    """Return the durations from which a typical one is computed: of successes that had work."""
    worked = (
        it for it in rows if it["state"] == "succeeded" and it.get("reason") != "nothing_to_do"
    )
    return [row["duration_ms"] for row in worked if row["duration_ms"] is not None]


def duration_ms(run: Run | Attempt) -> int | None:
    """Return how long the script ran. Of a lost one, only the time of its discovery is known.

    A lost run therefore has no duration, and charts and metrics of durations omit it. Its
    `finished_at` is the time at which it was marked as lost, such as the next boot after a crash.
    """
    return None if run.state is RunState.LOST else ms_between(run.started_at, run.finished_at)


def ms_between(earlier: datetime | None, later: datetime | None) -> int | None:
    if earlier is None or later is None:
        return None
    return milliseconds(later) - milliseconds(earlier)

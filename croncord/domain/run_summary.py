"""A run in short: what a strip of a job's last runs shows of it."""

from datetime import datetime
from typing import TypedDict

from croncord.domain.preview import iso_utc
from croncord.domain.run import Run, milliseconds


class RunSummary(TypedDict):
    """Written as the API writes these fields. Read only: many pages show the same one."""

    id: str
    state: str
    nominal_time: str
    duration_ms: int | None


def summary_of(run: Run) -> RunSummary:
    """Return the run in short."""
    return {
        "id": run.id,
        "state": str(run.state),
        "nominal_time": iso_utc(run.nominal_time),
        "duration_ms": ms_between(run.started_at, run.finished_at),
    }


def ms_between(earlier: datetime | None, later: datetime | None) -> int | None:
    """Return the milliseconds from one instant to the other, None unless both are known."""
    if earlier is None or later is None:
        return None
    return milliseconds(later) - milliseconds(earlier)

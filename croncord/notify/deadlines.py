"""Finds runs that will hardly end, or have not ended, by the time that their job says."""

from collections.abc import Iterator
from datetime import datetime
from statistics import median

from croncord.domain.deadline import deadline
from croncord.domain.lifecycle import Trigger
from croncord.domain.model import Job
from croncord.domain.notification import Watch
from croncord.domain.notify_rules import is_news
from croncord.domain.run_history import span
from croncord.domain.unusual import seconds_of
from croncord.state.notify_commands import Deadline
from croncord.state.state import ClusterState

_NOTHING = Watch()


def deadlines(state: ClusterState, now: datetime) -> Iterator[Deadline]:
    """Yield what is to be told now. Back-filled runs are about the past: they have no deadline."""
    for run in state.open_runs.values():
        job = state.jobs.get(run.job_id)
        if job is None or not job.spec.must_end_by or run.trigger is Trigger.BACKFILL:
            continue
        at = deadline(job.spec.must_end_by, job.spec.timezone, run.nominal_time)
        if not is_news(run.id, at, state.watches.get(job.id, _NOTHING), now):
            continue
        if now >= at:
            yield Deadline(run_id=run.id, at=at)
        elif usual := _usual_seconds(state, job):
            began = run.started_at or run.claimed_at or now
            rest = (at - now).total_seconds()
            if usual - (now - began).total_seconds() > rest:
                detail = f"The job usually takes {span(round(usual))}; the deadline is in {span(round(rest))}."
                yield Deadline(run_id=run.id, at=at, detail=detail)


def _usual_seconds(state: ClusterState, job: Job) -> float:
    """Return how long the job's last runs took that succeeded; 0 when there was none."""
    took = map(seconds_of, state.recent.get(job.id, ()))
    return median([seconds for seconds in took if seconds is not None] or [0.0])

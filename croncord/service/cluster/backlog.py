"""The jobs that are behind schedule, and how many runs will catch up."""

from datetime import datetime, timedelta
from itertools import islice, takewhile

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.runs.start_window import catch_up_host
from croncord.errors import ScheduleError
from croncord.operations.cluster import CatchUp
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none

LATE_SECONDS = 30
"""An undecided tick older than this is a misfire. Matches `PlannerTimeouts.late_after_seconds`."""
_JOBS_MAX = 100
_TICKS_MAX = 1000
_ALL_TICKS_MAX = 5000
"""The list of overdue jobs ends after this many ticks, because counting them blocks the event loop."""


def backlog(state: ClusterState, now: datetime) -> list[CatchUp]:
    """Return at most 100 jobs that are behind schedule, most overdue first."""
    behind, _ = state.due_jobs(now - timedelta(seconds=LATE_SECONDS), _JOBS_MAX)
    waiting = state.pending_catch_ups()
    jobs = {job.id: job for job in behind}
    jobs |= {key: state.jobs[key] for key in waiting if key in state.jobs}
    found: list[CatchUp] = []
    for job in islice(jobs.values(), _JOBS_MAX):
        found.append(_behind(state, job, now, waiting.get(job.id, 0)))
        if sum(it.undecided for it in found) >= _ALL_TICKS_MAX:
            break
    return found


def _behind(state: ClusterState, job: Job, now: datetime, waiting: int) -> CatchUp:
    ticks: list[datetime] = []
    late = now - timedelta(seconds=LATE_SECONDS)
    if job.next_due is not None and job.next_due < late:
        undecided = Timetable(job, state.calendars).undecided()
        try:
            ticks = [*takewhile(lambda tick: tick < late, islice(undecided, _TICKS_MAX))]
        except ScheduleError:  # this node cannot compute the later ones; the first is committed
            ticks = [job.next_due]
    return CatchUp(
        job=job.name,
        job_id=job.id,
        oldest=iso_or_none(ticks[0]) if ticks else None,
        undecided=len(ticks),
        launches=_launches(job, ticks, now),
        waiting=waiting,
    )


def _launches(job: Job, ticks: list[datetime], now: datetime) -> int:
    misfire = job.spec.misfire
    if job.spec.paused or misfire.policy == "skip":
        return 0
    if catch_up_host(job.spec):
        return min(len(ticks), 1)
    window = timedelta(seconds=misfire.window_seconds)
    inside = sum(now - tick <= window for tick in ticks)
    most = 1 if misfire.policy == "run_once" else misfire.max_runs
    return inside if most is None else min(inside, most)

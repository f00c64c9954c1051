# Replicated state: CONTRIBUTING.md says how to change it.
"""The time window in which a run may still start."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.model import Job, JobSpec, Misfire
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.lifecycle import HANDOVER, WITHOUT_NODE, Reason, RunState
from croncord.domain.runs.record import Run

LATE_AFTER_SECONDS: Final = 30.0
"""Minimum window, even if the job's misfire window is shorter."""
REPEATED_HOURS: Final = 3
"""As in cron: a tick that ran at most this many hours early does not run again."""
_OUTAGES: Final = WITHOUT_NODE | {Reason.LATE, Reason.NO_QUORUM, Reason.HOST_OFF}


def processed_until(
    job: Job,
    passed_over: tuple[datetime, datetime] | None,
    *,
    done_until: datetime | None,
    running_since: datetime | None,
) -> datetime | None:
    """Return how far the job had got before its clock was set back, if a step forward undid that.

    A host that boots with a clock in the past does both. The times in between must not recur.
    A step while the daemon is stopped looks like an outage. It counts as a step if it covers
    most of the recurring times, including the last, and these are not known to be missed.
    """
    if job.set_back is None or after_end_delay(job.spec):
        return None
    until = max(job.set_back.until, job.updated_at)
    if passed_over is not None and passed_over[0] < until <= passed_over[1]:
        return until
    if done_until is None or running_since is None or job.set_back.has_missed:
        return None
    remaining = max(job.set_back.until, job.created_at) - done_until
    is_late = (running_since - until).total_seconds() > LATE_AFTER_SECONDS
    return until if is_late and remaining > done_until - job.set_back.at else None


def catch_up_host(spec: JobSpec) -> str:
    """Return the node to which `misfire.if_host_was_up` applies; empty if it has no effect."""
    misfire = spec.misfire
    target = spec.target
    if not misfire.if_host_was_up or misfire.policy != "run_once" or len(target.nodes) != 1:
        return ""
    if target.every_node or spec.has_groups or spec.wait_for or after_end_delay(spec):
        return ""
    return target.nodes[0]


def catch_up_window(spec: JobSpec) -> timedelta:
    """Return how late a scheduled time may be caught up."""
    return timedelta.max if catch_up_host(spec) else timedelta(seconds=spec.misfire.window_seconds)


def off_until(periods: Iterable[tuple[int, int]], tick: datetime) -> datetime | None:
    """Return when a host booted, if one of these periods in Unix time has it off at `tick`."""
    for since, until in periods:
        if since <= tick.timestamp() < until:
            return datetime.fromtimestamp(until, UTC)
    return None


def is_missed_time(run: Run) -> bool:
    """Whether an outage has dropped a scheduled run. A handover catches up by itself."""
    is_missed = run.state is RunState.MISSED and run.reason in _OUTAGES
    return is_missed and is_scheduled(run) and run.ended_by != HANDOVER


def outlasts_shutdown(run: Run) -> bool:
    """Whether this is the retry after a shutdown, which waits however long its node stays off."""
    if not run.attempts or run.is_node_of_group:  # a rollout does not wait for a node
        return False
    return run.attempts[-1].reason is Reason.NODE_STOPPED


def has_passed(run: Run, misfire: Misfire, now: datetime) -> bool:
    """Return whether the run's start window has expired; `now` is the leader's time.

    The window starts at the due time or the assignment, whichever is later, because a run may have
    been queued on purpose.
    """
    if outlasts_shutdown(run):
        return False
    since = max(run.due_at, run.assigned_at or run.due_at)
    return now - since > timedelta(seconds=max(misfire.window_seconds, LATE_AFTER_SECONDS))

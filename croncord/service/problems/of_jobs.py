"""The problems with a job's runs. Each function finds one kind of `KINDS`."""

import shlex
from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.jobs.failures import ANY, OpenFailure, describe_failures
from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState, JobKind
from croncord.domain.notifications.routing import (
    is_below_threshold,
    kinds_of,
    late_since,
)
from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.status import status
from croncord.service.jobs.heartbeats import owed_ping
from croncord.service.problems.problem import Problem
from croncord.state.failures.reading import still_failing
from croncord.state.notifications.open_alerts import long_run_seconds, overdue_run
from croncord.state.state import ClusterState

_NOTHING: Final = AlertState()


def _of_job(state: ClusterState, job: Job, kind: str, event: JobKind, summary: str) -> Problem:
    return Problem(
        key=f"{kind}/{job.id}",
        name=job.name,
        summary=summary,
        advice=f"croncord job why {shlex.quote(job.name)}",
        path=f"/jobs/{job.id}",
        job_id=job.id,
        silent_because=_turned_off(state, job, event),
    )


def _turned_off(state: ClusterState, job: Job, event: str) -> str:
    return "" if event in kinds_of(job, state.notify_rule) else f"the event {event} is turned off"


def failure(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    failures = still_failing(state, job, now)
    if not failures:
        return None
    failures = [it for it in failures if it.acknowledgment is None] or failures
    alerting = [it for it in failures if not why_silent(state, job, it)]
    # A run that went wrong explains more than those that were dropped because of it.
    shown = max(
        alerting or failures,
        key=lambda it: (status(it.run).job == "failure", not it.silence, it.failed_at, it.run.id),
    )
    # A node that has not reported may have done the work, or may still do it.
    is_unreported = any(it.silence for it in failures)
    # A rerun would override the pause or calendar, for work that nobody has requested.
    is_blocked = all(status(it.run).alert == "stopped" and it.work.values == ANY for it in failures)
    command = "job why" if job.spec.heartbeat or is_unreported or is_blocked else "problem rerun"
    return msgspec.structs.replace(
        _of_job(state, job, "failure", "failure", describe_failures(failures)),
        advice=f"croncord {command} {shlex.quote(job.name)}",
        label="Lost" if all(it.run.state == "lost" for it in failures) else "",
        run_id=shown.run.id,
        since=min(it.since for it in failures),
        worsened_at=max(it.since for it in alerting or failures),
        silent_because=why_silent(state, job, shown),
        acknowledgment=shown.acknowledgment,
    )


def why_silent(state: ClusterState, job: Job, failure: OpenFailure) -> str:
    """Return why a failure causes no alert; empty if it causes one."""
    row = status(failure.run)
    if row.broke != "no" and _is_held_back(state, job, failure):
        limit = job.spec.notify.after_failures
        if failure.count >= limit:
            return "its next failure will alert"
        return f"{failure.count} of the {limit} failures that it takes to alert"
    # Such a step is a failure only if its upstream run has succeeded after all.
    is_owed_step = failure.run.reason is Reason.DEPENDENCY_FAILED
    event = "missed" if is_owed_step or row.alert in ("dropped", "stopped") else row.alert
    return _turned_off(state, job, event)


def _is_held_back(state: ClusterState, job: Job, failure: OpenFailure) -> bool:
    """Whether `notify.after_failures` has kept a failed run from all channels."""
    # An upgrade or a skipped run can complete the count without an event. Chats then wait for the
    # next failure too, so that they agree with pagers.
    alerts = state.watches.get(job.id, _NOTHING).trouble
    wanted = kinds_of(job, state.notify_rule)
    is_counted = any(it in wanted for it in alerts.values())
    return is_below_threshold(job, failure.work, failure.count if is_counted else 1)


def has_alert_of_its_own(state: ClusterState, problem: Problem) -> bool:
    """Whether events report it. A run group alerts when it ends, unless it tolerates the failure."""
    failure = state.failures.of_run(problem.run_id) if problem.kind == "failure" else None
    if failure is None or not failure.group:
        return True
    return any(
        it != "too_long" for it in state.watches.get(problem.job_id, _NOTHING).trouble.values()
    )


def auto_pause(state: ClusterState, job: Job, _now: datetime) -> Problem | None:
    if not job.is_auto_paused:
        return None
    summary = "was paused after too many failures, and does not run until it is resumed"
    return msgspec.structs.replace(
        _of_job(state, job, "auto_pause", "failure", summary),
        advice=f"croncord job resume {shlex.quote(job.name)}",
        since=job.paused_at,
    )


def late(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    since = late_since(job, state.watches.get(job.id, _NOTHING), now)
    if since is None:
        return None
    limit = span(job.spec.late_after_seconds or 0)
    summary = f"is late: no successful run for more than {limit}"
    if job.spec.has_ping_schedule:
        summary = "is late: an expected success ping has not arrived"
        if (ping := owed_ping(state, job)) and ping.late_at <= now:
            since = ping.late_at
    return msgspec.structs.replace(_of_job(state, job, "late", "late", summary), since=since)


def deadline(state: ClusterState, job: Job, _now: datetime) -> Problem | None:
    alert_state = state.watches.get(job.id, _NOTHING)
    missed = alert_state.missed_deadline
    if not job.spec.must_end_by or not (missed or alert_state.deadlines):
        return None
    is_missed = bool(missed) or any(alert_state.deadlines.values())
    summary = "missed its deadline" if is_missed else "is likely to miss its deadline"
    problem = _of_job(state, job, "deadline", "too_long", summary)
    label = "Missed deadline" if is_missed else "Deadline at risk"
    return msgspec.structs.replace(problem, label=label, since=missed, cause=f"{label} {missed}")


def too_long(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    found = overdue_run(state, job, now)
    if found is None:
        return None
    since, run_id = found
    summary = f"has been running for more than {span(long_run_seconds(state, job) or 0)}"
    if job.spec.notify.too_long_seconds is None:
        summary += ", and holds up its queued runs"
    problem = _of_job(state, job, "too_long", "too_long", summary)
    path = f"/runs/{run_id}" if run_id else problem.path
    return msgspec.structs.replace(problem, since=since, run_id=run_id, path=path)

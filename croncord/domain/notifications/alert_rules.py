# Replicated state: CONTRIBUTING.md says how to change it.
"""Alerts and recoveries that a finished run causes. Pure."""

from collections.abc import Container, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple, cast

import msgspec

from croncord.domain.jobs.failures import is_for_earlier_date
from croncord.domain.model import Job
from croncord.domain.notifications.lateness import with_success
from croncord.domain.notifications.model import AlertState, JobKind
from croncord.domain.notifications.routing import AlertDecision, alert_kind
from croncord.domain.runs.gates import Gates, Source, gates_of, may_be_for_the_past, source_of
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import cleared_scopes, overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status, status_of

STUCK_AFTER: Final = timedelta(hours=1)
"""An active run for which later runs are skipped or queued causes an alert once it is this old."""
_BACKFILLS: Final = frozenset({Source.BACKFILL, Source.BACKFILL_STEP})
_WHOLE_JOB: Final = ""
"""The scope of an alert that is not about one node."""


class Owed(NamedTuple):
    """A job's open failures after a run has finished. They keep the job's alert open."""

    failures: int
    is_reduced: bool
    """Whether the run has closed one."""


def judge_run(
    run: Run,
    alert_state: AlertState,
    job: Job,
    *,
    wanted: Sequence[JobKind],
    others: Iterable[Run],
    at: datetime,
    owed: Owed,
) -> AlertDecision:
    """Return the notifications for a finished run, and the job's alert state after it.

    `others` are the job's active and recent runs. They are read only if the decision needs them.
    """
    alert_state = without_run(alert_state, run.id)
    if run.state is RunState.SUCCEEDED:
        return _judge_success(run, alert_state, job, wanted=wanted, others=others, at=at, owed=owed)
    kind = alert_kind(run)
    if kind is None:  # it was skipped or killed
        if status(run).alert == "none":
            return AlertDecision((), alert_state)
        if alerts_once(gates_of(run), run.reason):  # such as a lock that skips every scheduled run
            if not _is_persistent(run, job, others, at):
                return AlertDecision((), alert_state)
            if _WHOLE_JOB in alert_state.skipping:
                return AlertDecision((), _with_further_skip(alert_state, run, at))
            alert_state = msgspec.structs.replace(
                alert_state, skipping=(*alert_state.skipping, _WHOLE_JOB)
            )
        kind = "missed"
    # The open failure knows better than a due time which success ends the alert.
    opens_failure = status(run).owed == "always"
    due = None if opens_failure else min(run.nominal_time, at)
    alert_state = with_alert(alert_state, _WHOLE_JOB, kind, due=due, wanted=wanted)
    return AlertDecision((kind,) if kind in wanted else (), alert_state)


def _with_further_skip(alert_state: AlertState, run: Run, at: datetime) -> AlertState:
    """Move the open alert on to this scheduled run, so that `precedes_skips` compares with it."""
    if gates_of(run).skip_alert != "persistent":  # not a scheduled run
        return alert_state
    due = min(run.nominal_time, at)
    newest = {_WHOLE_JOB: max(due, alert_state.trouble_due.get(_WHOLE_JOB, due))}
    return msgspec.structs.replace(alert_state, trouble_due=alert_state.trouble_due | newest)


def precedes_skips(success: Run, alert_state: AlertState, at: datetime) -> bool:
    """Whether the run is from before the last of the repeated skips that have an open alert.

    The run that has waited for a lock succeeds, but those that were skipped meanwhile stay undone.
    """
    due = alert_state.trouble_due.get(_WHOLE_JOB)
    if due is None or _WHOLE_JOB not in alert_state.skipping or may_be_for_the_past(success):
        return False
    return success.nominal_time < due <= at


def is_reported_drop(run: Run, job: Job, others: Iterable[Run], at: datetime) -> bool:
    """Whether a run was dropped in a way that causes an alert, or that already has."""
    if status(run).alert not in ("dropped", "stopped"):
        return False
    return not alerts_once(gates_of(run), run.reason) or _is_persistent(run, job, others, at)


def without_run(alert_state: AlertState, run_id: str) -> AlertState:
    return msgspec.structs.replace(
        alert_state,
        long_runs=tuple(it for it in alert_state.long_runs if it != run_id),
        deadlines={key: it for key, it in alert_state.deadlines.items() if key != run_id},
    )


def with_alert(
    alert_state: AlertState,
    scope: str,
    kind: JobKind,
    *,
    due: datetime | None,
    wanted: Sequence[JobKind],
) -> AlertState:
    """Open an alert. With `due`, a step, rerun or backfill for an older due time does not end it."""
    trouble = alert_state.trouble
    trouble_due = alert_state.trouble_due
    if _replaces_alert(kind, trouble.get(scope), wanted):
        trouble = trouble | {scope: kind}
    if due is not None:
        trouble_due = trouble_due | {scope: max(due, trouble_due.get(scope, due))}
    return msgspec.structs.replace(alert_state, trouble=trouble, trouble_due=trouble_due)


def _replaces_alert(kind: JobKind, known: str | None, wanted: Sequence[JobKind]) -> bool:
    """Whether a new alert takes the place of the open one. A scope has only one.

    An alert that was sent outranks one that was not, because it needs its recovery. Otherwise the
    new one wins, unless it is `too_long`.
    """
    if known is None:
        return True
    is_sent = kind in wanted
    was_sent = known in wanted
    if is_sent != was_sent:
        return is_sent
    return kind != "too_long"


def without_removed_nodes(
    alert_state: AlertState, nodes: Container[str], wanted: Sequence[JobKind]
) -> AlertState:
    """Merge the alerts for removed nodes into the job's own, which a success on any node ends."""
    gone = sorted(scope for scope in alert_state.trouble if scope and scope not in nodes)
    if not gone:
        return alert_state
    for scope in gone:
        kind = cast("JobKind", alert_state.trouble[scope])
        due = alert_state.trouble_due.get(scope)
        alert_state = with_alert(alert_state, "", kind, due=due, wanted=wanted)
    kept = alert_state.trouble.keys() - gone
    return msgspec.structs.replace(
        alert_state,
        trouble={scope: it for scope, it in alert_state.trouble.items() if scope in kept},
        trouble_due={scope: it for scope, it in alert_state.trouble_due.items() if scope in kept},
        skipping=tuple(scope for scope in alert_state.skipping if scope in kept),
    )


def is_outdated(run: Run, others: Iterable[Run]) -> bool:
    """Whether the run is a backfill, or was created after a run for a later time or date had ended."""
    if source_of(run) in _BACKFILLS:
        return True
    if run.is_date_given:
        return any(
            is_for_earlier_date(run, it.business_date) for it in others if not it.is_date_given
        )
    return may_be_for_the_past(run) and any(_has_overtaken(it, run) for it in others)


def _has_overtaken(other: Run, run: Run) -> bool:
    """Whether a run for a later time had ended first, as Tuesday's has before a rerun of Monday's."""
    if other.nominal_time <= run.nominal_time or other.finished_at is None:
        return False
    if status(other).alert == "stopped":  # a pause, a calendar or a date has skipped it
        return False
    return other.nominal_time <= other.finished_at <= run.decided_at


def alerts_once(gates: Gates, reason: str | None) -> bool:
    """Return whether the cause will likely drop the next run too, so that one alert is enough."""
    rule = gates.skip_alert
    return rule == "persistent" or (
        rule == "step" and status_of(RunState.SKIPPED, reason).alert == "stopped"
    )


def _is_persistent(run: Run, job: Job, others: Iterable[Run], at: datetime) -> bool:
    """Return whether a repeating skip means that work is not being done.

    An occasional overlap does not: the job is running, and its next run does the work.
    """
    if gates_of(run).skip_alert == "step":  # a paused `load` leaves the work of `extract` unused
        return True
    if run.reason is Reason.LOCK_HELD:  # an earlier run is still waiting for the lock
        return True
    if run.reason is Reason.QUEUE_FULL and job.spec.wait_for:  # no run does another's date
        return True
    if run.reason is Reason.REPLACED:  # its successor queues for the lock again
        return run.state is RunState.SKIPPED and bool(run.locks)
    if run.reason not in (Reason.OVERLAP, Reason.QUEUE_FULL, Reason.CLUSTER_DELAY):
        return False
    scope = overlap_scope(job.spec.target, run.target)
    # A skipped rollout is reported without a node, so group members on any node count.
    blockers = (
        it for it in others if it.group or overlap_scope(job.spec.target, it.target) == scope
    )
    return any(_is_stuck(it, at) for it in blockers)


def _is_stuck(run: Run, at: datetime) -> bool:
    """Whether a run has been queued or running for longer than `STUCK_AFTER`."""
    waits_on_purpose = run.is_later or run.awaits_approval or run.is_waiting
    if not run.is_open or waits_on_purpose:
        return False
    if gates_of(run).overlap == "own_limit":  # a backfill is outside the concurrency policy
        return False
    return at - max(run.decided_at, run.nominal_time) > STUCK_AFTER


def _judge_success(
    run: Run,
    alert_state: AlertState,
    job: Job,
    *,
    wanted: Sequence[JobKind],
    others: Iterable[Run],
    at: datetime,
    owed: Owed,
) -> AlertDecision:
    """End the alerts that a success resolves, and choose its notifications."""
    scopes = cleared_scopes(job.spec, run.target) & alert_state.trouble.keys()
    is_current = not is_outdated(run, others)
    resolved = {
        scope
        for scope in scopes
        if _resolves(run, alert_state.trouble_due.get(scope), at, is_current=is_current, owed=owed)
    }
    if precedes_skips(run, alert_state, at):
        resolved.discard(_WHOLE_JOB)
    resolves_alert = _has_alert(alert_state, resolved, wanted)
    alert_state = _without_resolved(alert_state, resolved, wanted, owed)
    # A backfill, or a run that had nothing to do, leaves the job as late as it was.
    if is_current and run.did_work:
        resolves_alert = resolves_alert or _has_late_alert(alert_state, wanted)
        alert_state = with_success(alert_state, job, run)
    # A success on n1 is no recovery while the job's alert is open for n2.
    scopes.add(_WHOLE_JOB)
    is_open = _has_alert(alert_state, scopes, wanted) or _has_late_alert(alert_state, wanted)
    kinds = _kinds_for_success(run, wanted, resolves_alert=resolves_alert, is_open=is_open)
    ends_alert = resolves_alert and not is_open
    return AlertDecision(kinds, alert_state, leaves_alert_open=is_open, ends_alert=ends_alert)


def _has_alert(alert_state: AlertState, scopes: Iterable[str], wanted: Sequence[JobKind]) -> bool:
    """Whether one of the scopes has an alert of a kind that the job sends."""
    return any(alert_state.trouble.get(scope) in wanted for scope in scopes)


def _has_late_alert(alert_state: AlertState, wanted: Sequence[JobKind]) -> bool:
    return alert_state.is_late and "late" in wanted


def _without_resolved(
    alert_state: AlertState, resolved: set[str], wanted: Sequence[JobKind], owed: Owed
) -> AlertState:
    """Remove the alerts of these scopes. With open failures, they go on as the whole job's alert.

    If the runs for `a.csv` and `b.csv` have failed, a success for `b.csv` is no recovery.
    """
    after = msgspec.structs.replace(
        alert_state,
        trouble={scope: it for scope, it in alert_state.trouble.items() if scope not in resolved},
        trouble_due={
            scope: it for scope, it in alert_state.trouble_due.items() if scope not in resolved
        },
        skipping=tuple(scope for scope in alert_state.skipping if scope not in resolved),
    )
    if owed.failures:
        for scope in sorted(resolved):
            kind = cast("JobKind", alert_state.trouble[scope])
            after = with_alert(after, _WHOLE_JOB, kind, due=None, wanted=wanted)
    return after


def _kinds_for_success(
    run: Run, wanted: Sequence[JobKind], *, resolves_alert: bool, is_open: bool
) -> tuple[JobKind, ...]:
    """Choose `recovery` or `success`, and `warning`. `is_open`: an alert remains after the run."""
    kinds: tuple[JobKind, ...] = ()
    if resolves_alert and not is_open and "recovery" in wanted:
        kinds = ("recovery",)
    elif "success" in wanted:
        kinds = ("success",)
    if run.reason is not Reason.WARNING or "warning" not in wanted:
        return kinds
    if resolves_alert:  # a warning alone would close no incident
        return (*kinds, "warning")
    return ("warning",)


def _resolves(
    run: Run, due: datetime | None, at: datetime, *, is_current: bool, owed: Owed
) -> bool:
    """Return whether a success resolves an alert about that due time."""
    if due is None or due > at:  # in the future: the clock was set back
        return is_current or owed.is_reduced
    if run.is_date_given and not is_current:  # it is due now, but does the work of an earlier date
        return owed.is_reduced
    return run.nominal_time >= due or not may_be_for_the_past(run)

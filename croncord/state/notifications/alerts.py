# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps the alert state of each job, and queues the notifications for finished runs.

The rules of `croncord.domain.notifications.alert_rules` are applied in the same command that
finalizes the run record, so a leader change cannot lose or duplicate a notification.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import chain, count

import msgspec

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.notifications.alert_rules import (
    STUCK_AFTER,
    Owed,
    is_outdated,
    judge_run,
    with_alert,
    without_removed_nodes,
    without_run,
)
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.model import AlertState, Delivery, JobKind, Kind, Notification
from croncord.domain.notifications.repeated_misses import repeats_miss, with_unreported
from croncord.domain.notifications.routing import (
    AlertDecision,
    channels_of,
    is_below_threshold,
    kinds_of,
)
from croncord.domain.runs.gates import Source, gates_of, source_of
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run, run_id
from croncord.domain.runs.status import status
from croncord.state.delegations.alerts import hold, note_finish_time
from croncord.state.failures.giving_up import GIVEN_UP, is_given_up_skip
from croncord.state.failures.reading import is_idle, new_failure, silence_of, work_of_run
from croncord.state.notifications.deadlines import unmet_after
from croncord.state.notifications.outbox import (
    note_missed_time,
    notify_job,
    post,
    route_event,
)
from croncord.state.state import ClusterState

EXCERPT_CHARACTERS = 1000
DETAIL_CHARACTERS = 500
_NO_ALERTS = AlertState()


def notify_run_finished(
    state: ClusterState,
    row: Run,
    at: datetime,
    *,
    is_tolerated: bool = False,
    repairs: bool = False,
) -> None:
    """Update the job's alert state and queue the notifications for a finished run.

    `is_tolerated`: it stands for a run group that has succeeded although members failed.
    `repairs`: it has closed an open failure.
    """
    job = state.jobs.get(row.job_id)
    if job is None:
        return
    if _may_have_missed_deadline(job, row):
        note_finish_time(state, job, row, at)
    if _is_unwatched_success(state, job, row):
        return
    _store_unmet(state, job, row)
    if not is_given_up_skip(state, row):
        _notify(state, job, row, at, is_tolerated=is_tolerated, repairs=repairs)


def _notify(
    state: ClusterState, job: Job, row: Run, at: datetime, *, is_tolerated: bool, repairs: bool
) -> None:
    # The group's failed members, or the failed attempts, sent nothing.
    hides_failure = is_tolerated or status(row).alert == "warning"
    wanted = _wanted_kinds(state, job, hides_failure=hides_failure)
    owed = _owed(state, row, is_tolerated=is_tolerated, repairs=repairs)
    before = state.watches.get(job.id, _NO_ALERTS)
    # A group's result covers all of its nodes, so their alerts are merged like those of removed ones.
    nodes_with_own_alert = () if row.group else state.nodes
    current = without_removed_nodes(before, nodes_with_own_alert, wanted)
    others = chain(state.recent.lazily(job.id), blocking_runs(state, job, row))
    judged = judge_run(row, current, job, wanted=wanted, others=others, at=at, owed=owed)
    judged = _as_problems_require(state, job, row, current, judged)
    store_alert_state(state, job.id, before, with_unreported(judged.alert_state, row, at))

    if repeats_miss(row, before, state.recent):
        return
    for kind in judged.kinds:
        notification = result_notification(state, job, row, at, kind)
        notification = _with_what_remains(notification, judged, wanted, owed)
        notification = _as_alert_end(notification, judged)
        if kind == "recovery" and _gives_up(state, job, before, at):
            notification = msgspec.structs.replace(notification, is_given_up=True)
        if kind == "warning" and not hides_failure:
            notification = _with_warnings(state, job, row, notification)
        # The first alert after a recovery must not be merged into a message from before it.
        notify_result(state, job, row, notification, may_merge=bool(before.trouble))


def _as_alert_end(notification: Notification, judged: AlertDecision) -> Notification:
    """Keep a success that stands for a recovery from waiting among the routine notifications."""
    is_end = notification.kind == "success" and judged.ends_alert
    return msgspec.structs.replace(notification, is_alert_end=True) if is_end else notification


def _gives_up(state: ClusterState, job: Job, before: AlertState, at: datetime) -> bool:
    """Whether a success has just ended the job's alert without doing the failed work."""
    return bool(before.trouble) and GIVEN_UP.of(state).get(job.id) == at


def _may_have_missed_deadline(job: Job, row: Run) -> bool:
    """Whether a node has reported a success so late that the leader could not watch its deadline."""
    return bool(job.spec.must_end_by and row.late_report) and status(row).deadline == "met"


def _is_unwatched_success(state: ClusterState, job: Job, row: Run) -> bool:
    """Whether the run, like most, can neither change an alert nor send anything."""
    if row.state is not RunState.SUCCEEDED or row.reason or row.variant:
        return False
    is_watched = job.id in state.watches or job.spec.late_after_seconds is not None
    return not is_watched and "success" not in kinds_of(job, state.notify_rule)


def _store_unmet(state: ClusterState, job: Job, row: Run) -> None:
    """Update the due times that lack a success, for the job and for the jobs downstream of it."""
    for job_id, unmet in unmet_after(state, job, row):
        alert_state = state.watches.get(job_id, _NO_ALERTS)
        store_alert_state(
            state, job_id, alert_state, msgspec.structs.replace(alert_state, unmet=unmet)
        )


def _wanted_kinds(state: ClusterState, job: Job, *, hides_failure: bool) -> tuple[JobKind, ...]:
    """Return the kinds to send. A success that hides a failure warns the subscribers of `failure`."""
    wanted = kinds_of(job, state.notify_rule)
    if hides_failure and "failure" in wanted:
        return (*wanted, "warning")
    return wanted


def _owed(state: ClusterState, row: Run, *, is_tolerated: bool, repairs: bool) -> Owed:
    """Count the job's open failures that keep its alert open."""
    count = state.failures.counts[row.job_id]
    if is_tolerated:  # or a rollout that always has a failure would never recover
        count -= sum(it.group == row.group for it in state.failures.of_job(row.job_id))
    return Owed(count, repairs or (not count and _has_repairing_member(state, row)))


def _has_repairing_member(state: ClusterState, row: Run) -> bool:
    """Whether a member has closed the failure that the alert is about, before its group ended."""
    if not row.group:
        return False
    alert_state = state.watches.get(row.job_id, _NO_ALERTS)
    # An alert with a due time is about a dropped run, which may have opened no failure.
    return any(
        kind != "too_long" and scope not in alert_state.trouble_due
        for scope, kind in alert_state.trouble.items()
    )


def _as_problems_require(
    state: ClusterState, job: Job, row: Run, before: AlertState, judged: AlertDecision
) -> AlertDecision:
    """Apply `notify.after_failures`, end a missed deadline, and let no paused job recover."""
    if status(row).broke != "no" and _is_held_back(state, job, row):
        return AlertDecision((), without_run(before, row.id))
    if status(row).job != "success":
        return judged
    if is_idle(state, row) and _follows_missed_deadline(row, before):
        kept = msgspec.structs.replace(judged, alert_state=without_run(before, row.id))
        return _without_recovery(state, job, kept)
    if _ends_missed_deadline(state, row, judged.alert_state):
        alert_state = msgspec.structs.replace(judged.alert_state, missed_deadline=None)
        judged = msgspec.structs.replace(judged, alert_state=alert_state)
    if job.is_auto_paused or _has_overdue_run(state, job, judged.alert_state):
        return _without_recovery(state, job, judged)
    return judged


def _follows_missed_deadline(run: Run, alert_state: AlertState) -> bool:
    """Whether the deadline was that of an earlier run, whose work may still be undone."""
    missed = alert_state.missed_deadline
    return missed is not None and missed <= run.nominal_time


def _has_overdue_run(state: ClusterState, job: Job, alert_state: AlertState) -> bool:
    """Whether another run keeps the alert open, which the leader would otherwise send again."""
    is_alerted = "too_long" in kinds_of(job, state.notify_rule)
    has_run = bool(alert_state.long_runs or alert_state.deadlines)
    return has_run and is_alerted


def _is_held_back(state: ClusterState, job: Job, failed: Run) -> bool:
    work = work_of_run(state, job, failed)
    return is_below_threshold(job, work, _count_of_work(state, job, failed))


def _count_of_work(state: ClusterState, job: Job, failed: Run) -> int:
    """Count the runs of the same work since its last success; for a group, of its worst member.

    Failed and missed runs count. A success with other parameters does not reset the count.
    """
    if job.spec.notify.after_failures == 1:  # spares most jobs the search
        return 1
    table = state.failures
    # An entry shows another run if an earlier run has ended last.
    found = [table.of_run(failed.id) or table.get(new_failure(state, job, failed).key)]
    if failed.group:
        found += (it for it in table.of_job(job.id) if it.group == failed.group)
    return max((it.count for it in found if it and status(it.run).broke != "no"), default=1)


def _ends_missed_deadline(state: ClusterState, success: Run, after: AlertState) -> bool:
    """Whether a success ends the problem of a missed deadline. `after` is the state that it leaves.

    It does not while an alert waits for the success of a later due time, or if the run is outdated,
    such as a backfill, and leaves any alert open.
    """
    if after.missed_deadline is None or after.trouble_due:
        return False
    return not after.trouble or not is_outdated(success, state.recent.get(success.job_id, ()))


def _without_recovery(state: ClusterState, job: Job, judged: AlertDecision) -> AlertDecision:
    """Report a plain success, because it has neither resumed the job nor ended its other runs."""
    kinds = tuple(it for it in judged.kinds if it != "recovery")
    if "recovery" in judged.kinds and "success" in kinds_of(job, state.notify_rule):
        kinds = ("success", *kinds)
    return AlertDecision(kinds, judged.alert_state, leaves_alert_open=True)


def _with_what_remains(
    notification: Notification, judged: AlertDecision, wanted: Sequence[JobKind], owed: Owed
) -> Notification:
    """Add how many failures and alerts are still open after a success."""
    if judged.leaves_alert_open:
        notification = msgspec.structs.replace(notification, open_failures=owed.failures)
    if notification.kind not in ("recovery", "success"):
        return notification
    still = sum(kind in wanted for kind in judged.alert_state.trouble.values())
    return msgspec.structs.replace(
        notification, still=still, leaves_alert_open=judged.leaves_alert_open
    )


def _with_warnings(
    state: ClusterState, job: Job, row: Run, notification: Notification
) -> Notification:
    """Show the script's warnings as the detail, after a warning about the run's wait."""
    warnings = row.messages.warnings
    if not warnings:
        return notification
    if row.wait and row.wait.warning:
        warnings = (_without_foreign_names(state, job, row).detail, *warnings)
    return msgspec.structs.replace(notification, detail="; ".join(warnings)[:DETAIL_CHARACTERS])


def notify_result(
    state: ClusterState, job: Job, row: Run, notification: Notification, *, may_merge: bool = False
) -> None:
    if hold(state, row, notification):
        return
    if notification.kind == "missed":
        is_listed = status(row).owed in ("always", "if_lost") or state.failures.of_run(row.id)
        channels = route_event(state, job, notification, is_listed=bool(is_listed))
        _notify_dropped(state, channels, notification, may_merge=may_merge)
    else:
        notify_job(state, job, notification, notification.at)


def notify_owed_step(state: ClusterState, step: OpenFailure, at: datetime) -> None:
    """Alert on a step that was skipped for a lost run, whose own alert ends with its late success."""
    is_listed = state.failures.get(step.key) is not None  # its node may have been removed
    if not is_listed:
        return
    job = state.jobs[step.job_id]
    run = step.run
    before = state.watches.get(job.id, _NO_ALERTS)
    wanted = kinds_of(job, state.notify_rule)
    store_alert_state(
        state, job.id, before, with_alert(before, "", "missed", due=None, wanted=wanted)
    )
    if "missed" not in wanted:
        return
    notification = Notification(
        kind="missed",
        at=at,
        job_id=job.id,
        job=job.name,
        run_id=run.id,
        state=str(run.state),
        reason=str(run.reason),
        nominal_time=run.nominal_time,
        business_date=step.business_date,
        work=step.work.text[:DETAIL_CHARACTERS],
        source=str(Source.BACKFILL_STEP if step.backfill else Source.DEPENDENCY),
    )
    channels = route_event(state, job, notification)
    _notify_dropped(state, channels, notification, may_merge=bool(before.trouble))


def result_notification(
    state: ClusterState, job: Job, row: Run, at: datetime, kind: Kind
) -> Notification:
    """Describe a finished run for the job's channels."""
    notification = run_notification(_without_foreign_names(state, job, row), job, at, kind=kind)
    notification = msgspec.structs.replace(
        notification,
        business_date=row.business_date,
        work=work_of_run(state, job, row).text[:DETAIL_CHARACTERS],
        is_paused=job.is_auto_paused,
    )
    if kind == "failure":
        notification = _with_count_of_work(notification, _count_of_work(state, job, row))
    if kind == "missed":
        # The upstream job may belong to a team that this job's channels are not for.
        detail = (
            "" if notification.detail.startswith(f"run {row.upstream} of ") else notification.detail
        )
        notification = msgspec.structs.replace(
            notification, source=str(source_of(row)), detail=detail
        )
    if silence := silence_of(state, row):
        notification = msgspec.structs.replace(notification, since=silence.since)
    return notification


def _with_count_of_work(failure: Notification, runs: int) -> Notification:
    """Say why the threshold is reached, if the job's consecutive failures do not explain it."""
    if runs <= max(failure.failures, 1):
        return failure
    return msgspec.structs.replace(failure, unsuccessful_runs=runs)


def withdraw_unmet(state: ClusterState, run: Run) -> None:
    """Let a reported run decide about its deadline, in place of its unreported record."""
    if (alert_state := state.watches.get(run.job_id)) and alert_state.unmet:
        unmet = tuple(it for it in alert_state.unmet if it.run_id != run.id)
        store_alert_state(
            state, run.job_id, alert_state, msgspec.structs.replace(alert_state, unmet=unmet)
        )


def _without_foreign_names(state: ClusterState, job: Job, row: Run) -> Run:
    """Remove from the detail the awaited jobs that one of the job's teams may not see."""

    def is_foreign(job_id: str) -> bool:
        upstream = state.jobs.get(job_id)
        return not {*job.spec.tags} <= {*(upstream.spec.tags if upstream else ())}

    if row.wait is None:
        return row
    detail = row.detail
    for it in row.wait.conditions:
        if it.job and is_foreign(it.job_id):
            detail = detail.replace(it.text, "another job")
        if it.failed and is_foreign(it.failed.job_id):
            detail = detail.replace(f"run {it.failed.run}", "a run")
    return msgspec.structs.replace(row, detail=detail)


def end_run_alerts(state: ClusterState, row: Run) -> None:
    """End the alerts about the duration of a finished group member."""
    if alert_state := state.watches.get(row.job_id):
        store_alert_state(state, row.job_id, alert_state, without_run(alert_state, row.id))


def blocking_runs(state: ClusterState, job: Job, row: Run) -> list[Run]:
    """Return the active runs because of which a run may have been skipped."""
    if row.state is not RunState.SKIPPED or gates_of(row).skip_alert != "persistent":
        return []
    scope = overlap_scope(job.spec.target, row.target)
    if not row.delegated_to:
        return state.runs_of_job(job.id, scope)
    # Reported runs are active until their results arrive, however long ago they have ended.
    runs = [it for it in state.runs_with_node(job.id, scope) if it.nominal_time < row.nominal_time]
    return runs if all(row.nominal_time - it.nominal_time > STUCK_AFTER for it in runs) else []


def _notify_dropped(
    state: ClusterState, channels: Iterable[str], notification: Notification, *, may_merge: bool
) -> None:
    """Queue a `missed` notification, or merge it into an unsent one.

    Only notifications with the same minute and cause are merged. The first one after a recovery is
    never merged, so that it arrives after the recovery.
    """
    for channel, key, unsent in _missed_deliveries(state, channels, notification):
        if may_merge and unsent is not None:
            _add_more(state, unsent, 1)
        else:
            post(state, key, channel, notification, notification.at)


def count_more_missed(state: ClusterState, job: Job, row: Run, more: int, first: datetime) -> None:
    """Add further runs to the notifications that a missed run has just queued."""
    notification = run_notification(row, job, row.decided_at, kind="missed")
    notification = msgspec.structs.replace(notification, source=str(source_of(row)))
    note_missed_time(state, problem_key(notification), first)
    for _, _, unsent in _missed_deliveries(
        state, channels_of(job, state.notify_rule), notification
    ):
        if unsent is not None:
            _add_more(state, unsent, more)


def _missed_deliveries(
    state: ClusterState, channels: Iterable[str], notification: Notification
) -> Iterator[tuple[str, str, Delivery | None]]:
    """Yield each channel, its next free key, and its unsent delivery of this minute and cause."""
    minute = notification.at.replace(second=0, microsecond=0)
    cause = f"missed:{notification.source}:{notification.state}:{notification.reason}"
    for channel in channels:
        last = None
        for number in count():
            key = run_id(notification.job_id, minute, f"{cause}:{number}", channel)
            if key not in state.deliveries and key not in state.delivered:
                break
            last = state.deliveries.get(key)
        yield channel, key, last if last is not None and last.tries == 0 else None


def _add_more(state: ClusterState, delivery: Delivery, more: int) -> None:
    grown = msgspec.structs.replace(delivery.notice, more=delivery.notice.more + more)
    state.deliveries[delivery.id] = msgspec.structs.replace(delivery, notice=grown)


def run_notification(row: Run, job: Job, at: datetime, *, kind: Kind) -> Notification:
    """Return a notification with the fields that every event about a run has."""
    files = [f"file: {it.met_by}" for it in row.wait.files if it.met_by] if row.wait else []
    return Notification(
        kind=kind,
        at=at,
        job_id=job.id,
        job=job.name,
        run_id=row.id,
        state=str(row.state),
        reason=str(row.reason or ""),
        node=row.node or "",
        attempt=row.attempt,
        nominal_time=row.nominal_time,
        exit_code=row.exit_code,
        signal=row.signal,
        failures=job.failures,
        detail="; ".join(filter(None, (row.detail, *files)))[:DETAIL_CHARACTERS],
        excerpt=row.excerpt[-EXCERPT_CHARACTERS:],
        error=row.error,
    )


def store_alert_state(
    state: ClusterState, job_id: str, before: AlertState, after: AlertState
) -> None:
    """Store a job's alert state if it changed. An empty state is removed."""
    if after == before:
        return
    if after == _NO_ALERTS:
        state.watches.pop(job_id, None)
    else:
        state.watches[job_id] = after


def unknown_channel(state: ClusterState, names: Iterable[str]) -> str | None:
    """Return the first name that is not an existing channel."""
    return next((name for name in names if name not in state.channels), None)

# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for notifications. Channel URLs arrive already encrypted."""

import msgspec

from croncord.domain.feature_level import reworded
from croncord.domain.model import join_names
from croncord.domain.notifications.model import Delivery, DeliveryAttempt, Notice, Watch
from croncord.domain.notifications.routing import (
    KEPT_FOR,
    TRIES_MIN,
    UNCONFIRMED_DELAYS,
    UNCONFIRMED_MAX,
    is_overdue,
    needs_deadline_alert,
    next_try,
    takes_too_long,
    with_long_run,
    with_too_long_alert,
)
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, run_id
from croncord.state.alerts import (
    finish,
    notify_overdue,
    notify_unusual_run,
    post,
    settle_deadline,
    store_watch,
    unknown_channel,
)
from croncord.state.delay_alert import end_delay_alert
from croncord.state.notify_commands import (
    DeleteChannel,
    DeliveryResult,
    PutChannel,
    RaiseAlarms,
    RecordDeliveries,
    SendReport,
    SendTest,
    SetNotifySettings,
    SetPublicUrl,
    UnusualRun,
)
from croncord.state.notify_tables import NOTIFY_KEY
from croncord.state.runs_apply import refuse_stale_term
from croncord.state.state import ClusterState, Outcome, refuse

CHANNELS_MAX = 200
ATTEMPTS_KEPT = 10
_ERROR_CHARACTERS = 500
_REPORT_CHARACTERS = 20_000
_UNUSUAL_STATES = frozenset({RunState.RUNNING, RunState.SUCCEEDED})


def put_channel(state: ClusterState, command: PutChannel) -> Outcome:
    """Create or replace a channel. Queued deliveries go to the new destination."""
    name = command.channel.name
    if name not in state.channels and len(state.channels) >= CHANNELS_MAX:
        return refuse(
            "conflict",
            f"the limit of {CHANNELS_MAX} channels is reached; delete one first",
            before=f"there are {CHANNELS_MAX} channels already",
        )
    state.channels[name] = command.channel
    return Outcome(command.channel)


def delete_channel(state: ClusterState, command: DeleteChannel) -> Outcome:
    """Delete an unused channel and drop its queued deliveries."""
    channel = state.channels.get(command.name)
    if channel is None:
        return refuse("not_found", f"no channel is named {command.name!r}")
    rule = state.notify_rule
    routed = (name for route in rule.routes for name in route.channels)
    if command.name in (*rule.channels, *routed, *rule.report.channels):
        return refuse(
            "conflict",
            "the notification settings use this channel; remove the channel from those settings first",
            before="it is one of the cluster's own channels; change the settings",
        )
    jobs = state.jobs.values()
    users = [job.name for job in jobs if command.name in job.spec.notify.channels]
    if users:
        return refuse("conflict", f"the channel is used by {join_names(users)}")
    del state.channels[command.name]
    for delivery in [*state.deliveries.values()]:
        if delivery.channel == command.name:
            finish(state, delivery, command.at, dropped="its channel was deleted")
    return Outcome(channel)


def set_notify_settings(state: ClusterState, command: SetNotifySettings) -> Outcome:
    if unknown := unknown_channel(state, command.settings.channels):
        return refuse("invalid", f"no channel is named {unknown!r}", "channels")
    for route in command.settings.routes:
        if unknown := unknown_channel(state, route.channels):
            return refuse("invalid", f"no channel is named {unknown!r}", "routes")
    if unknown := unknown_channel(state, command.settings.report.channels):
        return refuse("invalid", f"no channel is named {unknown!r}", "report.channels")
    settings, before = command.settings, state.notify_rule
    if state.level >= 2:
        since = before.reported_at if before.report.channels else command.at
        reported_at = since if settings.report.channels else None
        settings = msgspec.structs.replace(settings, reported_at=reported_at)
    state.notify_settings[NOTIFY_KEY] = settings
    return Outcome(settings)


def send_report(state: ClusterState, command: SendReport) -> Outcome:
    """Queue the weekly report for the configured email channels."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    rule = state.notify_rule
    if rule.reported_at is None or command.due <= rule.reported_at:
        return refuse(
            "conflict",
            "the weekly report was already sent or is turned off",
            before="this report was sent, or nobody wishes it any more",
        )
    notice = Notice(kind="report", at=command.at, detail=command.text[:_REPORT_CHARACTERS])
    for name in rule.report.channels:
        channel = state.channels.get(name)
        if channel is not None and channel.kind == "email":
            post(state, run_id("cluster", command.due, "report", name), name, notice, command.at)
    reported = msgspec.structs.replace(rule, reported_at=command.due)
    state.notify_settings[NOTIFY_KEY] = reported
    return Outcome(reported)


def set_public_url(state: ClusterState, command: SetPublicUrl) -> Outcome:
    state.notify_settings[NOTIFY_KEY] = msgspec.structs.replace(
        state.notify_rule, public_url=command.url
    )
    return Outcome(command.url)


def send_test(state: ClusterState, command: SendTest) -> Outcome:
    """Queue a test notification; the value is its delivery."""
    if command.channel not in state.channels:
        return refuse("not_found", f"no channel is named {command.channel!r}")
    notice = Notice(kind="test", at=command.at, detail=command.by)
    return Outcome(post(state, command.delivery_id, command.channel, notice, command.at))


def raise_alarms(state: ClusterState, command: RaiseAlarms) -> Outcome:
    """Raise the alerts that are new and still apply; the value is their job and run IDs."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    end_delay_alert(state, command)
    alerted: list[str] = []
    for job_id in command.late:
        job, watch = state.jobs.get(job_id), state.watches.get(job_id)
        if job is None or watch is None or not is_overdue(job, watch, command.at):
            continue
        notify_overdue(state, job, command.at, None)
        store_watch(state, job_id, watch, msgspec.structs.replace(watch, is_late=True))
        alerted.append(job_id)
    for open_id in command.too_long:
        run = state.open_runs.get(open_id)
        job = state.jobs.get(run.job_id) if run is not None else None
        if run is None or job is None:
            continue
        watch = state.watches.get(job.id, Watch())
        if not takes_too_long(job, run, watch, command.at):
            continue
        notify_overdue(state, job, command.at, run)
        store_watch(state, job.id, watch, with_long_run(job, run, watch))
        alerted.append(open_id)
    for deadline in command.deadlines:
        run = state.open_runs.get(deadline.run_id)
        job = state.jobs.get(run.job_id) if run is not None else None
        if run is None or job is None:
            continue
        watch = state.watches.get(job.id, Watch())
        if not needs_deadline_alert(run.id, deadline.at, watch, command.at):
            continue
        notify_overdue(state, job, command.at, run, deadline)
        passed = {run.id: command.at >= deadline.at}
        watched = msgspec.structs.replace(watch, deadlines=watch.deadlines | passed)
        store_watch(state, job.id, watch, with_too_long_alert(job, run, watched))
        alerted.append(run.id)
    alerted += [
        it.job_id for it in command.missed_deadlines if settle_deadline(state, it, command.at)
    ]
    rows = [
        marked
        for found in command.unusual
        if (marked := _mark_unusual(state, found, command)) is not None
    ]
    ended = tuple(row for row in rows if not row.is_open)
    return Outcome((*alerted, *(row.id for row in rows)), rows=ended)


def _mark_unusual(state: ClusterState, found: UnusualRun, command: RaiseAlarms) -> Run | None:
    """Record an anomaly on a run and send a notification, once per run."""
    run = state.run(found.run_id)
    job = state.jobs.get(run.job_id) if run is not None else None
    if run is None or job is None or run.unusual or run.state not in _UNUSUAL_STATES:
        return None
    marked = msgspec.structs.replace(run, unusual=found.text[:_ERROR_CHARACTERS])
    if marked.is_open:
        state.put_run(marked)
    else:
        state.close_run(marked)
    notify_unusual_run(state, job, marked, command.at)
    return marked


def record_deliveries(state: ClusterState, command: RecordDeliveries) -> Outcome:
    """Record delivery results; the value is the IDs of the changed deliveries."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    changed: list[str] = []
    for delivery_id in command.sent:
        if (sent := state.deliveries.get(delivery_id)) is not None:
            state.deliveries[delivery_id] = msgspec.structs.replace(sent, sent_by=command.by)
    for result in command.results:
        delivery = state.deliveries.get(result.delivery_id)
        if delivery is not None:
            _record(state, delivery, result, command)
            changed.append(delivery.id)
    return Outcome(tuple(changed))


def _record(
    state: ClusterState, delivery: Delivery, result: DeliveryResult, command: RecordDeliveries
) -> None:
    attempt = DeliveryAttempt(
        at=result.at,
        by=command.by,
        error=result.error[:_ERROR_CHARACTERS],
        answer=result.answer[:_ERROR_CHARACTERS],
    )
    tries = delivery.tries + 1
    refused = "; ".join(filter(None, (delivery.detail, result.refused)))
    tried = msgspec.structs.replace(
        delivery,
        tries=tries,
        attempts=(*delivery.attempts, attempt)[-ATTEMPTS_KEPT:],
        left=result.left or delivery.left,
        detail=refused[:_ERROR_CHARACTERS],
        sent_by="",
        unconfirmed=delivery.unconfirmed + result.is_unconfirmed,
    )
    if not result.error:
        finish(state, tried, command.at)
        left = delivery.notice.more - result.more
        if left > 0:
            # More missed runs were merged in during delivery. Report them in a new notification.
            rest = msgspec.structs.replace(delivery.notice, more=left - 1)
            post(state, f"{delivery.id}.{left}", delivery.channel, rest, command.at)
    elif result.is_unconfirmed and tried.unconfirmed >= UNCONFIRMED_MAX:
        reason = (
            f"the email was sent {tried.unconfirmed} times without a confirmation from the SMTP "
            "server; it may have been delivered"
        )
        finish(state, tried, command.at, dropped=reason)
    elif result.is_unconfirmed:
        next_at = command.at + UNCONFIRMED_DELAYS[delivery.unconfirmed]
        state.deliveries[delivery.id] = msgspec.structs.replace(tried, next_at=next_at)
    elif command.at - delivery.created_at > KEPT_FOR and (tries >= TRIES_MIN or state.level < 2):
        finish(
            state,
            tried,
            command.at,
            dropped=reworded(
                state.level,
                "delivery kept failing for 24 hours",
                before="nobody took it for 24 hours",
            ),
        )
    elif state.level >= 2 and not result.reached:
        # The leader backs off the whole channel. A per-delivery delay would let later ones overtake
        # this one.
        state.deliveries[delivery.id] = msgspec.structs.replace(tried, next_at=command.at)
    else:
        next_at = next_try(command.at, tries, reached=result.reached)
        state.deliveries[delivery.id] = msgspec.structs.replace(tried, next_at=next_at)

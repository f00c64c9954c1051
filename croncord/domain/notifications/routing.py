# Replicated state: CONTRIBUTING.md says how to change it.
"""Pure rules for job notifications and delivery retries."""

from collections.abc import Collection
from datetime import datetime, timedelta

import msgspec

from croncord.domain.jobs.failures import Work
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.notifications.lateness import expires_at
from croncord.domain.notifications.model import (
    INCIDENT_TOOLS,
    AlertState,
    Channel,
    Delivery,
    JobKind,
    NotifySettings,
    Route,
    Style,
)
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status

KEPT_FOR = timedelta(hours=24)
"""A delivery that is still pending after this long is dropped."""
TRIES_MIN = 20
"""Minimum attempts before that: the clock may have been ahead, or all nodes down."""
_FIRST_DELAY_SECONDS = 15.0
_DELAY_SECONDS_MAX = {False: 120.0, True: 900.0}
"""Maximum retry delay, by whether the channel responded (with a rejection)."""
LONGEST_DELAY_SECONDS = max(_DELAY_SECONDS_MAX.values())
PROMPT_RETRY = timedelta(minutes=8)
"""The longest wait for a retry, so that a repaired channel gets its alerts within ten minutes."""
NO_REQUEST = "not sent:"
"""Begins the `answer` of a delivery that would have changed nothing at its destination."""
UNCONFIRMED_DELAYS = (timedelta(seconds=15), timedelta(minutes=5))
"""The delays before another copy of an email that was transmitted but not confirmed."""
UNCONFIRMED_MAX = len(UNCONFIRMED_DELAYS) + 1


class AlertDecision(msgspec.Struct, frozen=True):
    """The notifications and the new alert state that result from a finished run."""

    kinds: tuple[JobKind, ...]
    alert_state: AlertState
    leaves_alert_open: bool = False
    """Whether the run succeeded for an older due time than that of an open alert."""
    ends_alert: bool = False


def alert_kind(run: Run | RunEntry) -> JobKind | None:
    """Return the alert that a finished run causes whatever its source."""
    match alert := status(run).alert:
        case "failure" | "lost" | "missed":
            return alert
    return None


def kinds_of(job: Job, settings: NotifySettings) -> tuple[JobKind, ...]:
    """Return the kinds of notifications that are enabled for a job."""
    return () if job.spec.notify.muted else job.spec.notify.on or settings.on


def is_below_threshold(job: Job, work: Work, count: int = 1) -> bool:
    """Whether `notify.after_failures` holds back a failure, because the next run can repair it.

    `count` is that of the work's open failure. The job's own count applies too: a fan-out that gets
    new items each time never fails twice for the same work.
    """
    if work.has_inputs or work.date or job.is_auto_paused:
        return False
    return max(job.failures, count) < job.spec.notify.after_failures


def style_of(channel: Channel) -> Style:
    if channel.kind in INCIDENT_TOOLS:
        return "events"
    return channel.style or ("events" if channel.kind in ("webhook", "command") else "changes")


def channels_of(job: Job, settings: NotifySettings) -> tuple[str, ...]:
    """Return the names of a job's notification channels, without duplicates."""
    if own := job.spec.notify.channels:
        return tuple(dict.fromkeys(own))
    return inherited_channels(job.name, job.spec.tags, settings)


def inherited_channels(
    name: str, tags: Collection[str], settings: NotifySettings
) -> tuple[str, ...]:
    """Return the channels of a job that has none of its own, without duplicates."""
    routed = [it for route in settings.routes if _fits(name, tags, route) for it in route.channels]
    return tuple(dict.fromkeys(routed or settings.channels))


def _fits(name: str, tags: Collection[str], route: Route) -> bool:
    if route.tag and route.tag not in tags:
        return False
    return name.startswith(route.prefix)


def is_overdue(job: Job, alert_state: AlertState, now: datetime) -> bool:
    """Return whether a job has exceeded `late_after_seconds` without an alert so far.

    A paused job is exempt. A cluster-wide pause is not, because this alert should reveal a
    forgotten one.
    """
    return not (alert_state.is_late or job.spec.paused) and expires_at(job, alert_state) < now


def late_since(job: Job, alert_state: AlertState, now: datetime) -> datetime | None:
    """Return when the job became late, unless it got a higher limit since."""
    if not alert_state.is_late:
        return None
    since = expires_at(job, alert_state)
    return since if since <= now else None


def needs_deadline_alert(
    run_id: str, deadline: datetime, alert_state: AlertState, now: datetime
) -> bool:
    """Return whether a deadline alert is due: once before the deadline, and once after it."""
    reported_as_missed = alert_state.deadlines.get(run_id)
    return reported_as_missed is None or (not reported_as_missed and now >= deadline)


def with_long_run(job: Job, run: Run, alert_state: AlertState) -> AlertState:
    """Record that a run was reported as taking too long. Its success resolves the alert."""
    alert_state = msgspec.structs.replace(alert_state, long_runs=(*alert_state.long_runs, run.id))
    return with_too_long_alert(job, run, alert_state)


def with_too_long_alert(job: Job, run: Run, alert_state: AlertState) -> AlertState:
    """Open an alert for an active run, so that its success counts as a recovery."""
    trouble = {overlap_scope(job.spec.target, run.target): "too_long"} | alert_state.trouble
    return msgspec.structs.replace(alert_state, trouble=trouble)


def without_unused_alerts(job: Job, alert_state: AlertState) -> AlertState:
    """Remove what does not apply to a job's target, deadline or pause."""
    trouble = {
        place: kind
        for place, kind in alert_state.trouble.items()
        if overlap_scope(job.spec.target, place) == place
    }
    has_deadline = bool(job.spec.must_end_by)
    return msgspec.structs.replace(
        alert_state,
        trouble=trouble,
        trouble_due={
            scope: due for scope, due in alert_state.trouble_due.items() if scope in trouble
        },
        skipping=tuple(scope for scope in alert_state.skipping if scope in trouble),
        unmet=alert_state.unmet if has_deadline and not job.spec.paused else (),
        last_deadline=alert_state.last_deadline if has_deadline else None,
        missed_deadline=alert_state.missed_deadline if has_deadline else None,
        recorded_until=alert_state.recorded_until if job.spec.heartbeat else None,
    )


def is_rejected(delivery: Delivery) -> bool:
    """Whether its last attempt gave it a delay of its own, instead of one for the whole channel."""
    if not delivery.attempts:
        return False
    return delivery.next_at >= next_try(delivery.attempts[-1].at, 1, reached=True)


def next_try(at: datetime, tries: int, *, reached: bool) -> datetime:
    """Return the time of the next attempt after `tries` failures; the delay doubles from 15 s."""
    doublings = min(max(tries - 1, 0), 10)
    seconds = min(_FIRST_DELAY_SECONDS * 2**doublings, _DELAY_SECONDS_MAX[reached])
    return at + timedelta(seconds=seconds)

# Replicated state: CONTRIBUTING.md says how to change it.
"""The timer of the `late` alert, which counts the unpaused time since a job's last success. Pure.

While `AlertState.timer` is None, `AlertState.since` is also the timer.
"""

from datetime import UTC, datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Job, timing
from croncord.domain.notifications.model import AlertState, Timer
from croncord.domain.runs.record import Run

NEVER: Final = datetime.max.replace(tzinfo=UTC)
PAUSES_MAX: Final = 50
_PLAIN: Final = Timer()


def timer_of(alert_state: AlertState) -> Timer:
    return alert_state.timer or _PLAIN


def timer_start(alert_state: AlertState) -> datetime | None:
    """Return None if the job cannot be late."""
    since = alert_state.since
    restarted_at = timer_of(alert_state).restarted_at
    return since and max(since, restarted_at or since)


def after_unpaused(alert_state: AlertState, start: datetime, duration: timedelta) -> datetime:
    """Return when that much unpaused time has passed; `NEVER` if the current pause comes first."""
    timer = timer_of(alert_state)
    for begin, end in timer.pauses:
        if begin - start >= duration:
            break
        duration -= max(begin - start, timedelta())
        start = max(start, end)
    if timer.paused_at is not None and timer.paused_at - start < duration:
        return NEVER
    return start + duration


def expires_at(job: Job, alert_state: AlertState) -> datetime:
    """Return the earliest time at which a job is late. Gaps in its schedule can postpone that."""
    limit = job.spec.late_after_seconds
    start = timer_start(alert_state)
    if limit is None or start is None or has_untimed_pause(job, alert_state):
        return NEVER
    return after_unpaused(alert_state, start, timedelta(seconds=limit))


def has_untimed_pause(job: Job, alert_state: AlertState) -> bool:
    """Whether the start of the job's pause was not stored. Such a pause ends lateness."""
    return job.spec.paused and timer_of(alert_state).paused_at is None


def _with_timer(alert_state: AlertState, timer: Timer) -> AlertState:
    is_needed = alert_state.since is not None and timer != _PLAIN
    return replace(alert_state, timer=timer if is_needed else None)


def with_success(alert_state: AlertState, job: Job, success: Run) -> AlertState:
    """End the `late` alert, and count `late_after_seconds` from the end of this run."""
    if job.spec.late_after_seconds is None:
        return replace(alert_state, is_late=False)
    finished_at = success.finished_at or success.decided_at
    timer = timer_of(alert_state)
    since = max(alert_state.since or finished_at, finished_at)
    # A node can report a success late, after a pause or a restart of the timer.
    timer = replace(
        timer,
        restarted_at=timer.restarted_at if (timer.restarted_at or since) > since else None,
        pauses=tuple(it for it in timer.pauses if it[1] > since),
    )
    return _with_timer(replace(alert_state, since=since, is_late=False), timer)


def with_restart(alert_state: AlertState, at: datetime) -> AlertState:
    """End the `late` alert without a success, and give the job its whole limit again."""
    timer = Timer(restarted_at=at, paused_at=timer_of(alert_state).paused_at)
    return _with_timer(replace(alert_state, is_late=False), timer)


def with_pause(alert_state: AlertState, at: datetime) -> AlertState:
    timer = timer_of(alert_state)
    return _with_timer(alert_state, replace(timer, paused_at=timer.paused_at or at))


def _without_pause(alert_state: AlertState, at: datetime) -> AlertState:
    timer = timer_of(alert_state)
    if timer.paused_at is None:
        return alert_state
    pauses = [*timer.pauses]
    if len(pauses) == PAUSES_MAX:
        # The earlier pauses of a late job say when it became late, which must not change.
        shortest = min(pauses, key=lambda it: it[1] - it[0])
        pauses.remove(pauses[-1] if alert_state.is_late else shortest)
    pauses.append((min(timer.paused_at, at), at))
    return _with_timer(alert_state, replace(timer, pauses=tuple(sorted(pauses)), paused_at=None))


def has_new_ping_schedule(job: Job, old: Job | None) -> bool:
    return old is not None and job.spec.has_ping_schedule and timing(old.spec) != timing(job.spec)


def timer_after_job_change(
    job: Job, old: Job | None, alert_state: AlertState, at: datetime
) -> AlertState:
    """Start, stop or continue the timer of a job that was saved, paused or resumed.

    Raising or removing the limit ends the alert. After a new schedule or time zone, a heartbeat job
    needs no pings for its past times, but one that is late stays late until its next success.
    """
    if job.spec.late_after_seconds is None:
        return replace(alert_state, since=None, is_late=False, timer=None)
    if alert_state.since is None:
        alert_state = replace(alert_state, since=at, is_late=False)
    elif old is not None and has_untimed_pause(old, alert_state):
        return alert_state if job.spec.paused else with_restart(alert_state, at)
    follow = with_pause if job.spec.paused else _without_pause
    alert_state = follow(alert_state, at)
    if alert_state.is_late and expires_at(job, alert_state) <= at:
        return alert_state
    if has_new_ping_schedule(job, old):  # its past times were never expected
        return with_restart(alert_state, at)
    return replace(alert_state, is_late=False)


def rewound(alert_state: AlertState, at: datetime) -> AlertState:
    """Let a timer that counts from a future time count from `at`. Finished pauses do no harm."""
    timer = timer_of(alert_state)
    timer = replace(
        timer,
        restarted_at=timer.restarted_at and min(timer.restarted_at, at),
        paused_at=timer.paused_at and min(timer.paused_at, at),
    )
    since = alert_state.since and min(alert_state.since, at)
    return _with_timer(replace(alert_state, since=since), timer)


def after_clock_return(alert_state: AlertState, at: datetime) -> AlertState | None:
    """Correct a timer that counts from a clock in the past, if the clock has returned since.

    It counts from the last success before the boot, or restarts if the job succeeded meanwhile.
    """
    start = timer_start(alert_state)
    timer = timer_of(alert_state)
    if alert_state.set_back is None or alert_state.since is None or start is None:
        return None
    before, after = alert_state.set_back
    if not start < before <= at:
        return None
    # The true time of a success by the wrong clock is unknown, so the timer then starts now.
    true_start = before if start == after else at
    if timer.restarted_at and alert_state.since < after:  # only the restart was rewound
        corrected = _with_timer(alert_state, replace(timer, restarted_at=true_start))
    else:
        corrected = replace(alert_state, since=true_start)
    return replace(corrected, set_back=None)

"""Whether the channels were notified of a problem, and why not. Derived for the rows on a page.

"Routed to" means that the state has no record of a delivery, as for Alertmanager.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta
from functools import cached_property
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.notifications.incidents import (
    ends_incident,
    incident_key,
    opens_incident,
    problem_key,
)
from croncord.domain.notifications.model import Delivery, Notification
from croncord.domain.notifications.routing import channels_of
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.of_jobs import has_alert_of_its_own, why_silent
from croncord.service.problems.problem import Problem
from croncord.state.adoptions.alerts import notified_job
from croncord.state.notifications.deliveries import CHANNEL_ERRORS
from croncord.state.notifications.incidents import has_received
from croncord.state.notifications.outbox import (
    ALERTED,
    FINISHED_KEPT,
    INCIDENTS,
    gets_changes,
    is_muted,
)
from croncord.state.notifications.reports import REPORTED, Reported
from croncord.state.state import ClusterState
from croncord.text.format import plural, series

_Status = Literal["notified", "queued", "dropped", "unsent", "unknown"]
_CLOCK_OFFSET: Final = timedelta(seconds=2)
"""A run's node says when its failure began, and the leader says when it sent a message."""
_NAMED_MAX: Final = 3


class Notified(NamedTuple):
    is_notified: bool | None
    """None if the state cannot tell."""
    text: str


class NotificationStatus:
    """Serves one request, which reads the deliveries at most once."""

    def __init__(self, state: ClusterState, caller: Caller) -> None:
        self._state = state
        self._caller = caller

    def of(self, problem: Problem) -> Notified:
        job = notified_job(self._state, problem.job_id)
        routed = self._routed(problem, job)
        statuses = {it: self._status(it, problem) for it in self._state.channels}
        notified = [it for it, status in statuses.items() if status == "notified"]
        others = {it: statuses[it] for it in routed if it not in notified}
        unknown = [it for it, status in others.items() if status == "unknown"]
        names = _Names(self._caller, own=routed if job else ())
        silence = self._silence(problem, job) if routed else "no channel"
        reasons = self._reasons(problem, others, names, silence)
        if notified:
            routes = [f"also routed to {names.of(unknown)}"] if unknown and not silence else []
            return Notified(True, "; ".join([f"Notified {names.of(notified)}", *reasons, *routes]))
        if unknown and silence:  # they may have been notified before that
            return Notified(None, f"No notifications are sent: {silence}")
        if unknown:
            return Notified(None, "; ".join([f"Routed to {names.of(unknown)}", *reasons]))
        is_coming = any(self._is_coming(problem, *it, silence) for it in others.items())
        why = "; ".join(filter(None, (silence, *reasons)))
        return Notified(False, f"Not notified{' yet' if is_coming else ''}: {why}")

    def of_failure(self, problem: Problem, failure: OpenFailure) -> Notified:
        """Narrow a job's problem to one of its failures, which may be newer or silent."""
        why = why_silent(self._state, self._state.jobs[failure.job_id], failure)
        if why and not problem.is_silent:  # the job's messages are about its other failures
            return Notified(False, f"Not notified: {why}")
        known = failure.acknowledgment
        return self.of(
            replace(problem, since=failure.since, silent_because=why, acknowledgment=known)
        )

    def _routed(self, problem: Problem, job: Job | None) -> list[str]:
        state = self._state
        if job is None and problem.job_id:  # it was purged
            return []
        names = channels_of(job, state.notify_rule) if job else state.notify_rule.channels
        return [it for it in names if it in state.channels and problem.key != f"channel/{it}"]

    def _silence(self, problem: Problem, job: Job | None) -> str:
        return "the job is muted" if job and is_muted(self._state, job) else problem.silent_because

    def _is_coming(self, problem: Problem, channel: str, status: _Status, silence: str) -> bool:
        if status == "queued":
            return True
        return self._gets_open(problem, channel) and not (silence or problem.acknowledgment)

    def _gets_open(self, problem: Problem, channel: str) -> bool:
        """Whether the leader sends the channel this problem although it has missed the start."""
        state = self._state
        if gets_changes(state, channel):
            return True
        is_lacking = f"{channel}/{problem.key}" not in ALERTED.of(state)
        return is_lacking and has_alert_of_its_own(state, problem)

    def _reasons(
        self, problem: Problem, statuses: Mapping[str, _Status], names: "_Names", silence: str
    ) -> list[str]:
        """Say why these channels were not notified, apart from `silence`."""
        by_reason: defaultdict[str, list[str]] = defaultdict(list)
        for channel, status in statuses.items():
            if status == "queued" or (status != "unknown" and not silence):
                by_reason[self._reason(problem, channel, status)].append(channel)
        return [
            reason.format(names.of(channels), do="does" if len(channels) == 1 else "do")
            for reason, channels in by_reason.items()
        ]

    def _reason(self, problem: Problem, channel: str, status: _Status) -> str:
        if self._is_coming(problem, channel, status, ""):
            # Users who are limited to tags do not see the problems of channels.
            if channel in CHANNEL_ERRORS.of(self._state) and sees_all(self._caller):
                return "{} {do} not accept the message"
            return "the message to {} is pending"
        if status == "dropped":
            return "the message to {} could not be delivered"
        if self._gets_open(problem, channel):
            return "acknowledged before it was sent to {}"
        if not has_alert_of_its_own(self._state, problem):
            return "{} will be alerted only if its run group fails"
        return "no alert was sent to {} when it began"

    def _status(self, channel: str, problem: Problem) -> _Status:
        state = self._state
        if state.channels[channel].kind == "alertmanager":  # its resends are not recorded
            return "unknown"
        if not gets_changes(state, channel):
            return self._status_of_events(channel, problem)
        row = REPORTED.of(state).get(f"{channel}/{problem.key}")
        if row is not None and row.heard in ("open", "unstable"):
            return self._status_of_row(channel, row, problem)
        # It may have got an event before its style changed.
        return "notified" if self._has_incident(channel, problem) else "unsent"

    def _status_of_row(self, channel: str, row: Reported, problem: Problem) -> _Status:
        """Check the delivery too, because a row counts a message as heard once it is queued."""
        if queued := self._state.deliveries.get(row.delivery):
            change = next(
                (it for it in queued.notice.problems if it.key == problem.key), row.problem
            )
            is_first = change.status in ("new", "unstable") or self._is_cut_off(channel, problem)
            return "queued" if is_first else "notified"
        last = self._state.delivered.get(row.delivery)
        if self._is_cut_off(channel, problem):
            return "dropped"
        if row.problem.status in ("new", "unstable") and row.waits_since:
            return "unsent"
        was_dropped = last and last.state == "dropped"
        if was_dropped or (row.is_quiet and not row.delivery):
            return "unknown"  # the lost message may have been a reminder
        is_behind = row.heard == "open" and (row.is_quiet or row.waits_since)
        if is_behind and row.sent_at and _is_before(row.sent_at, problem):
            return "unsent"  # it has heard only of the job's other failures
        return "notified"

    def _is_cut_off(self, channel: str, problem: Problem) -> bool:
        """Whether the channel has accepted nothing since the problem began."""
        errors = CHANNEL_ERRORS.of(self._state).get(channel)
        return bool(errors and problem.since and errors.since <= problem.since + _CLOCK_OFFSET)

    def _status_of_events(self, channel: str, problem: Problem) -> _Status:
        alerted_at = ALERTED.of(self._state).get(f"{channel}/{problem.key}")
        if self._has_incident(channel, problem) or (
            alerted_at and not _is_before(alerted_at, problem)
        ):
            return "notified"
        alerts = self._alerts.get((channel, _incident_of(problem)), ())
        found = [it for it in alerts if _is_about(it.notice, problem)]
        if any(it.state == "delivered" for it in found):
            return "notified"
        if not (self._history_covers(problem) or self._is_cut_off(channel, problem)):
            return "unknown"
        if any(it.unconfirmed for it in found):
            return "unknown"
        if any(it.state == "pending" for it in found):
            return "queued"
        return "dropped" if found else "unsent"

    def _has_incident(self, channel: str, problem: Problem) -> bool:
        alert = INCIDENTS.of(self._state).get(f"{channel}/{_incident_of(problem)}")
        if alert is None or not _is_about(alert, problem):
            return False
        return has_received(self._state, channel, alert)

    def _history_covers(self, problem: Problem) -> bool:
        history = self._state.delivered
        if len(history) < FINISHED_KEPT:
            return True
        oldest = next(iter(history.values()))
        return _is_before(oldest.finished_at or oldest.created_at, problem)

    @cached_property
    def _alerts(self) -> Mapping[tuple[str, str], Sequence[Delivery]]:
        """The deliveries of alerts since their last end, by channel and `incident_key`."""
        found: defaultdict[tuple[str, str], list[Delivery]] = defaultdict(list)
        for it in (*self._state.delivered.values(), *self._state.deliveries.values()):
            if opens_incident(it.notice):
                found[it.channel, incident_key(it.notice)].append(it)
            elif ends_incident(it.notice):
                found.pop((it.channel, incident_key(it.notice)), None)
        return found


class _Names(NamedTuple):
    """Viewers and users who are limited to tags may know only the channels of their jobs."""

    caller: Caller
    own: Collection[str]

    def of(self, channels: Sequence[str]) -> str:
        is_allowed = self.caller.may("operator") or all(it in self.own for it in channels)
        if not is_allowed or len(channels) > _NAMED_MAX:
            return plural(len(channels), "channel")
        return series(sorted(channels))


def _incident_of(problem: Problem) -> str:
    return f"job/{problem.job_id}" if KINDS[problem.kind].of_job else problem.key


def _is_about(alert: Notification, problem: Problem) -> bool:
    """Whether it reports this occurrence of the problem. All problems of a job share an incident."""
    is_same = alert.is_paused if problem.kind == "auto_pause" else problem_key(alert) == problem.key
    # A new ping schedule moves the start of lateness, but its alert lasts until a success.
    return is_same and (problem.kind == "late" or not _is_before(alert.at, problem))


def _is_before(at: datetime, problem: Problem) -> bool:
    return problem.since is not None and at < problem.since - _CLOCK_OFFSET

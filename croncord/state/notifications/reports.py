# Replicated state: CONTRIBUTING.md says how to change it.
"""What channels have heard about the open problems, and which problems users have acknowledged.

The leader decides what to send, so those rules can change without a new feature level.
"""

from collections.abc import Iterable
from typing import Literal

from croncord.domain.model import Instant, Value
from croncord.domain.notifications.model import Notification, ProblemChange
from croncord.state.adoptions.alerts import notified_job
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command, Event, LeaderCommand, Part
from croncord.state.notifications.incidents import forget_alerts, has_ended, queued_alerts
from croncord.state.notifications.job_changes import reopen_alert
from croncord.state.notifications.outbox import ALERTED, INCIDENTS, NEW_ALERTS, is_muted, post
from croncord.state.quiet.table import audit_detail
from croncord.state.state import ClusterState, FeatureTable, Outcome


class Reported(Value, frozen=True, kw_only=True):
    """One problem as one channel knows it. It outlasts the problem, to recognize a relapse."""

    problem: ProblemChange
    """The last news about it."""
    waits_since: Instant | None = None
    """None if that news was sent."""
    group: str
    """Problems with the same one share messages."""
    causes: tuple[str, ...] = ()
    worsened_at: Instant | None = None
    heard: Literal["nothing", "open", "unstable", "ended"] = "nothing"
    is_quiet: bool = False
    """Acknowledged, muted or no longer routed here: only its end is sent."""
    wants_end: bool = True
    announced_at: Instant | None = None
    """The first message about its group, from which the intervals grow."""
    sent_at: Instant | None = None
    was_in_update: bool = False
    delivery: str = ""
    """The last message about it."""


class ProblemAcknowledgment(Value, frozen=True, kw_only=True):
    """Like that of a failure, for the other kinds of problems."""

    occurrence: str
    """See `Problem.occurrence`."""
    by: str
    at: Instant
    note: str = ""
    until: Instant | None = None


REPORTED = FeatureTable("reported", Reported)
"""By channel and problem key."""
ACKNOWLEDGED = FeatureTable("acknowledged_problems", ProblemAcknowledgment)
"""By problem key."""


class AcknowledgeProblem(Command[None], frozen=True, kw_only=True, tag="AcknowledgeProblem"):
    """Acknowledge one occurrence of a problem, or undo that."""

    key: str
    occurrence: str
    job_id: str = ""
    note: str = ""
    undo: bool = False
    until: Instant | None = None

    def apply(self, state: ClusterState) -> Outcome[None]:
        if self.undo:
            ACKNOWLEDGED.of(state).pop(self.key, None)
        else:
            ACKNOWLEDGED.of(state)[self.key] = ProblemAcknowledgment(
                occurrence=self.occurrence, by=self.by, at=self.at, note=self.note, until=self.until
            )
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "problem.unacknowledge" if self.undo else "problem.acknowledge"
        detail = "; ".join(filter(None, (self.key, audit_detail(self.until, self.note))))
        if self.job_id:
            return job_audit(state, self.job_id, action, detail)
        return AuditText(action, "cluster", detail)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        if self.job_id:
            return [{"kind": "acknowledgment", "id": self.key, "job_id": self.job_id}]
        return [{"kind": "cluster", "change": "acknowledgment"}]


class ProblemMessage(Part, frozen=True, kw_only=True):
    """A notification that the leader has composed."""

    id: str
    channel: str
    notice: Notification
    incident: str = ""
    """The entry of `INCIDENTS` that it ends."""

    def is_outdated(self, state: ClusterState, now: Instant) -> bool:
        """Whether it would resolve an incident whose job has failed again in the meantime."""
        alert = INCIDENTS.of(state).get(self.incident)
        return bool(self.incident) and (alert is None or not has_ended(state, alert, now))


class MissedAlert(Part, frozen=True, kw_only=True):
    """The alert of an open problem, for a channel with the style `events` that lacks it."""

    id: str
    channel: str
    problem: str
    notice: Notification

    def is_outdated(self, state: ClusterState, now: Instant) -> bool:
        """Whether it has arrived since the leader's check, or no longer applies."""
        alert = self.notice
        if self.channel not in state.channels or f"{self.channel}/{self.problem}" in ALERTED.of(
            state
        ):
            return True
        job = notified_job(state, alert.job_id)
        if job is not None and is_muted(state, job):
            return True
        if self.problem.startswith("failure/"):
            return state.failures.of_run(alert.run_id) is None
        # Only the leader knows some problems of the cluster, and it sends their ends too.
        return alert.kind != "cluster_problem" and has_ended(state, alert, now)


class ReportProblems(LeaderCommand[None], frozen=True, kw_only=True, tag="ReportProblems"):
    """Queue messages together with the record of them, so that a leader change loses none."""

    messages: tuple[ProblemMessage, ...] = ()
    reported: tuple[tuple[str, Reported | None], ...] = ()
    """Entries of `REPORTED`; None removes one."""
    taken_over: tuple[str, ...] = ()
    """The keys of `INCIDENTS` that those entries replace."""
    seen: tuple[tuple[str, Instant], ...] = ()
    """Entries of `NEW_ALERTS`, each with its time."""
    outdated: tuple[tuple[str, Instant], ...] = ()
    """Entries of `ACKNOWLEDGED`, each with its time."""
    alerts: tuple[MissedAlert, ...] = ()
    closed: tuple[tuple[str, Instant], ...] = ()
    """Entries of `ALERTED` whose problems have ended, each with its time."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        for it in self.messages:
            if it.channel in state.channels and not it.is_outdated(state, self.at):
                post(state, it.id, it.channel, it.notice, self.at)
                if it.incident:
                    forget_alerts(state, it.notice)
        for key, row in self.reported:
            if row is None:
                REPORTED.of(state).pop(key, None)
            elif key.partition("/")[0] in state.channels:
                REPORTED.of(state)[key] = row
        self._post_alerts(state)
        self._remove_handled(state)
        return Outcome()

    def _post_alerts(self, state: ClusterState) -> None:
        queued = queued_alerts(state) if self.alerts else set()
        for it in self.alerts:
            if f"{it.channel}/{it.problem}" in queued or it.is_outdated(state, self.at):
                continue
            post(state, it.id, it.channel, it.notice, self.at)
            # `notify.after_failures` may have kept it out of the job's alert state.
            if failure := state.failures.of_run(it.notice.run_id):
                reopen_alert(state, state.jobs[failure.job_id], failure)

    def _remove_handled(self, state: ClusterState) -> None:
        for key in self.taken_over:
            INCIDENTS.of(state).pop(key, None)
        alerts = NEW_ALERTS.of(state)
        acknowledged = ACKNOWLEDGED.of(state)
        for key, at in self.seen:
            if key in alerts and alerts[key].at == at:
                del alerts[key]
        for key, at in self.outdated:
            if key in acknowledged and acknowledged[key].at == at:
                del acknowledged[key]
        for key, at in self.closed:
            if ALERTED.of(state).get(key) == at:
                del ALERTED.of(state)[key]

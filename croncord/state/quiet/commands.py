# Replicated state: CONTRIBUTING.md says how to change it.
"""Muting jobs, and ending pauses, mutes and acknowledgments at their end times."""

from collections.abc import Iterable, Iterator
from itertools import chain

from msgspec.structs import replace

from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.model import Instant, Job
from croncord.domain.runs.record import Run
from croncord.state.audit import job_audit
from croncord.state.cluster.settings import PauseCluster
from croncord.state.command import AuditText, Command, Event, LeaderCommand
from croncord.state.deleted_jobs import job_event
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import PauseJob
from croncord.state.notifications.outbox import MUTES, Mute
from croncord.state.notifications.reports import (
    ACKNOWLEDGED,
    AcknowledgeProblem,
    ProblemAcknowledgment,
)
from croncord.state.quiet.table import CLUSTER, PAUSE_DETAILS, PauseDetails, audit_detail
from croncord.state.state import ClusterState, Outcome, StepReport, refuse


class MuteJob(Command[Job], frozen=True, kw_only=True, tag="MuteJob"):
    """Mute or unmute a job. Muting again replaces the end time, and the note if it has one."""

    job_id: str
    muted: bool
    until: Instant | None = None
    note: str = ""

    def apply(self, state: ClusterState) -> Outcome[Job]:
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        if not self.muted:
            MUTES.of(state).pop(job.id, None)
            return Outcome(job)
        old = MUTES.of(state).get(job.id) or Mute(by=self.by, at=self.at)
        MUTES.of(state)[job.id] = replace(
            old, by=self.by, at=self.at, until=self.until, note=self.note or old.note
        )
        return Outcome(job)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "job.mute" if self.muted else "job.unmute"
        return job_audit(state, self.job_id, action, audit_detail(self.until, self.note))

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [job_event(outcome.value, "saved")]


class EndQuiet(LeaderCommand[None], frozen=True, kw_only=True, tag="EndQuiet"):
    """Resume, unmute or unacknowledge as a user would, but only if the stored end time has passed."""

    pauses: tuple[str, ...] = ()
    """Job IDs, or `CLUSTER`."""
    mutes: tuple[str, ...] = ()
    failures: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()
    """The keys of acknowledged failures, and of other acknowledged problems."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        rows: list[Run] = []
        steps = []
        for action in chain(self._actions(state), self._unacknowledgments(state)):
            outcome = action.apply(state)
            if outcome.refusal is None:
                rows += outcome.rows
                audit = replace(action.audit(state, outcome), detail="its end time was reached")
                steps.append(StepReport(audit, tuple(action.events(outcome))))
        return Outcome(rows=tuple(rows), steps=tuple(steps))

    def _actions(self, state: ClusterState) -> Iterator[MuteJob | PauseCluster | PauseJob]:
        for key in self.pauses:
            if not self._is_over(PAUSE_DETAILS.of(state).get(key)):
                continue
            if key == CLUSTER:
                yield PauseCluster(at=self.at, by=self.by, paused=False)
            else:
                yield PauseJob(at=self.at, by=self.by, job_id=key, paused=False)
        for key in self.mutes:
            if self._is_over(MUTES.of(state).get(key)):
                yield MuteJob(at=self.at, by=self.by, job_id=key, muted=False)

    def _unacknowledgments(
        self, state: ClusterState
    ) -> Iterator[AcknowledgeFailure | AcknowledgeProblem]:
        for key in self.failures:
            if (it := state.failures.get(key)) and self._is_over(it.acknowledgment):
                yield AcknowledgeFailure(
                    at=self.at, by=self.by, job_id=it.job_id, run_id=it.run.id, undo=True
                )
        for key in self.problems:
            if self._is_over(ACKNOWLEDGED.of(state).get(key)):
                subject = key.partition("/")[2].partition("/")[0]
                job_id = subject if state.job_or_deleted(subject) else ""
                yield AcknowledgeProblem(
                    at=self.at, by=self.by, key=key, occurrence="", job_id=job_id, undo=True
                )

    def _is_over(
        self, entry: PauseDetails | Mute | Acknowledgment | ProblemAcknowledgment | None
    ) -> bool:
        return entry is not None and entry.until is not None and entry.until <= self.at

# Replicated state: CONTRIBUTING.md says how to change it.
"""Acknowledgment of failures. It changes no run, job state or alert."""

from collections.abc import Iterable
from typing import Annotated, Final

from msgspec.structs import replace

from croncord.domain.feature_level import Rule, since
from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.runs.lifecycle import RunState
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command, Event
from croncord.state.failures.recording import store
from croncord.state.state import ClusterState, Outcome, refuse

_NOT_OPEN: Final = "the run is not a current failure of the job"


class AcknowledgeFailure(Command[None], frozen=True, kw_only=True, tag="AcknowledgeFailure"):
    """Acknowledge an open failure by its run, or undo that. Only a note replaces the first one."""

    needs_level = 4

    job_id: str
    run_id: str
    undo: bool = False
    note: Annotated[str, since(6)] = ""

    def apply(self, state: ClusterState) -> Outcome[None]:
        if not state.has(Rule.OPEN_FAILURES):
            return self._apply_to_result(state)
        failure = state.failures.of_run(self.run_id)
        if failure is None or failure.job_id != self.job_id:
            return refuse("conflict", _NOT_OPEN)
        new = Acknowledgment(state=failure.run.state, by=self.by, at=self.at, note=self.note)
        kept = new if self.note else failure.acknowledgment or new
        store(
            state, replace(failure, acknowledgment=None if self.undo else kept, has_recurred=False)
        )
        return Outcome()

    def _apply_to_result(self, state: ClusterState) -> Outcome[None]:
        entry = state.result_of(self.job_id).entries.get(self.run_id)
        if entry is None or entry.state is RunState.SUCCEEDED:
            return refuse("conflict", _NOT_OPEN)
        known = dict(state.acknowledgments.get(self.job_id, {}))
        if self.undo:
            known.pop(entry.id, None)
        else:
            known.setdefault(entry.id, Acknowledgment(state=entry.state, by=self.by, at=self.at))
        state.set_acknowledgments(self.job_id, known)
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "failure.unacknowledge" if self.undo else "failure.acknowledge"
        detail = "; ".join(filter(None, (f"run {self.run_id}", self.note)))
        return job_audit(state, self.job_id, action, detail)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "acknowledgment", "id": self.run_id, "job_id": self.job_id}]

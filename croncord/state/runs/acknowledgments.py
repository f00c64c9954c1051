# Replicated state: CONTRIBUTING.md says how to change it.
"""Acknowledgment of failures. It changes no run, job state or alert."""

from collections.abc import Iterable

from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.runs.lifecycle import RunState
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command, Event
from croncord.state.state import ClusterState, Outcome, refuse


class AcknowledgeFailure(Command[None], frozen=True, kw_only=True, tag="AcknowledgeFailure"):
    """Acknowledge a run in a job's result, or undo that. The first acknowledgment is kept."""

    needs_level = 4

    job_id: str
    run_id: str
    undo: bool = False

    def apply(self, state: ClusterState) -> Outcome[None]:
        entry = state.result_of(self.job_id).entries.get(self.run_id)
        if entry is None or entry.state is RunState.SUCCEEDED:
            return refuse("conflict", "the run is not a current failure of the job")
        known = dict(state.acknowledgments.get(self.job_id, {}))
        if self.undo:
            known.pop(entry.id, None)
        else:
            known.setdefault(entry.id, Acknowledgment(state=entry.state, by=self.by, at=self.at))
        state.set_acknowledgments(self.job_id, known)
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "failure.unacknowledge" if self.undo else "failure.acknowledge"
        return job_audit(state, self.job_id, action, f"run {self.run_id}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "acknowledgment", "id": self.run_id, "job_id": self.job_id}]

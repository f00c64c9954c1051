# Replicated state: CONTRIBUTING.md says how to change it.
"""Acknowledgment of failures. It changes no run or job state."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.model import Instant
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command, Event
from croncord.state.failures.giving_up import is_routine
from croncord.state.failures.reading import is_failing
from croncord.state.failures.recording import store
from croncord.state.notifications.job_changes import reopen_alert
from croncord.state.notifications.open_alerts import has_open_alert
from croncord.state.quiet.table import audit_detail
from croncord.state.state import ClusterState, Outcome, refuse

_NOT_OPEN: Final = "the run is not a current failure of the job"


class AcknowledgeFailure(Command[None], frozen=True, kw_only=True, tag="AcknowledgeFailure"):
    """Acknowledge an open failure by its run, or undo that."""

    job_id: str
    run_id: str
    undo: bool = False
    note: str = ""
    until: Instant | None = None
    any_error: bool = False

    def apply(self, state: ClusterState) -> Outcome[None]:
        failure = state.failures.of_run(self.run_id)
        if failure is None or failure.job_id != self.job_id:
            return refuse("conflict", _NOT_OPEN)
        if self.undo:
            self._undo(state, failure)
        else:
            known = self._acknowledgment(state, failure)
            store(state, replace(failure, acknowledgment=known, has_recurred=False))
        return Outcome()

    def _acknowledgment(self, state: ClusterState, failure: OpenFailure) -> Acknowledgment:
        """Return the one to store. A further one replaces the terms, unless it only adds a note."""
        new = Acknowledgment(
            state=failure.run.state,
            by=self.by,
            at=self.at,
            note=self.note,
            until=self.until,
            any_error=self.any_error,
        )
        known = failure.acknowledgment
        if known is not None and self.note and not new.only_silences:
            return replace(known, by=self.by, note=self.note)
        note = self.note or (known.note if known else "")
        return replace(new, note=note, is_routine=is_routine(state, failure, self.at))

    def _undo(self, state: ClusterState, failure: OpenFailure) -> None:
        job = state.jobs[failure.job_id]
        has_ended = not is_failing(state, failure, self.at)
        needs_alert = has_ended and not has_open_alert(state, job, self.at)
        store(state, replace(failure, acknowledgment=None, has_recurred=False))
        if needs_alert:
            reopen_alert(state, job, failure)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "failure.unacknowledge" if self.undo else "failure.acknowledge"
        scope = "any error" if self.any_error else ""
        terms = audit_detail(self.until, self.note)
        detail = "; ".join(filter(None, (f"run {self.run_id}", scope, terms)))
        return job_audit(state, self.job_id, action, detail)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "acknowledgment", "id": self.run_id, "job_id": self.job_id}]

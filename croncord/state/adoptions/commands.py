# Replicated state: CONTRIBUTING.md says how to change it.
"""Changes an adoption's record and its job's schedule in one step."""

from collections.abc import Sequence
from typing import Literal, Never

from msgspec.structs import replace

from croncord.domain.model import Instant
from croncord.domain.runs.lifecycle import HANDOVER
from croncord.domain.runs.record import Run
from croncord.state.adoptions.alerts import notify_adoption
from croncord.state.adoptions.table import ADOPTIONS, Adoption, is_left_to_host
from croncord.state.audit import job_audit
from croncord.state.business_days import calendar_revision
from croncord.state.command import AuditText, Command, Part
from croncord.state.deleted_jobs import job_event
from croncord.state.jobs import PauseJob
from croncord.state.notifications.job_changes import end_lateness
from croncord.state.plans.batch import JobBatch, apply_batch
from croncord.state.runs.scheduling import DecideTicks, Decision, JobDecisions
from croncord.state.state import ClusterState, Outcome, StepReport, refuse


class AdoptionChange(Part, frozen=True, kw_only=True):
    """Replaces the record that has `adoption.step`; 0 adds one. The other fields affect its job."""

    adoption: Adoption
    forgets: bool = False
    """Delete the record."""
    paused: bool | None = None
    decisions: tuple[Decision, ...] = ()
    """For the job's scheduled times that passed while it was stopped."""
    next_due: Instant | None = None
    """Used if the job is no longer stopped after this change."""
    anchor: Instant | None = None


class StartAdoptions(Command[None], frozen=True, kw_only=True, tag="StartAdoptions"):
    """Save the jobs of some entries, and record the intent to adopt them."""

    is_slow = True

    batch: JobBatch = JobBatch()
    action: Literal["adopt", "update"] = "adopt"
    changes: tuple[AdoptionChange, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        if refused := _check_steps(state, self.changes) or self._check_owners(state):
            return refused
        saved = apply_batch(state, self, self.batch)
        if saved.refusal is not None:
            return Outcome(refusal=saved.refusal)
        changed = _apply_changes(state, self, self.changes)
        return Outcome(rows=saved.rows + changed.rows, steps=saved.steps + changed.steps)

    def _check_owners(self, state: ClusterState) -> Outcome[Never] | None:
        """Reject a second job for an entry, which two simultaneous requests would create."""
        wanted = {(it.adoption.node, it.adoption.entry.id): it.adoption.key for it in self.changes}
        for key, it in ADOPTIONS.of(state).items():
            if it.phase == "adopting" and wanted.get((it.node, it.entry.id), key) != key:
                return refuse("version", "another request is already adopting one of the entries")
        return None

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(f"discovery.{self.action}", "cluster", f"entries: {len(self.changes)}")


class ChangeAdoptions(Command[None], frozen=True, kw_only=True, tag="ChangeAdoptions"):
    """Request a release, or record what a node has done or found. All changes apply, or none."""

    changes: tuple[AdoptionChange, ...]
    action: Literal["release", "keep", "pause"] = "release"

    def apply(self, state: ClusterState) -> Outcome[None]:
        return _check_steps(state, self.changes) or _apply_changes(state, self, self.changes)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if not self.is_requested:
            return None
        return AuditText(f"discovery.{self.action}", "cluster", f"entries: {len(self.changes)}")


def _check_steps(state: ClusterState, changes: Sequence[AdoptionChange]) -> Outcome[Never] | None:
    if len({it.adoption.key for it in changes}) < len(changes):
        return refuse("malformed", "the command has several changes for one entry")
    for change in changes:
        old = ADOPTIONS.of(state).get(change.adoption.key)
        if change.adoption.step != (old.step if old else 0):
            return refuse("version", "an adoption was changed by another request")
    return None


def _apply_changes(
    state: ClusterState, command: Command, changes: Sequence[AdoptionChange]
) -> Outcome[None]:
    table = ADOPTIONS.of(state)
    rows: list[Run] = []
    reports = []
    for change in changes:
        was_left = is_left_to_host(state, change.adoption.key)
        old = table.pop(change.adoption.key, None)
        new = replace(change.adoption, step=change.adoption.step + 1)
        was_stopped = old is not None and old.is_stopped
        job = state.jobs.get(new.key)
        if job is not None and new.is_stopped and not was_stopped:
            new = replace(new, stopped_due=job.next_due)
            state.put_job(replace(job, next_due=None))
        elif job is not None:
            rows += _continue_job(state, command, change, was_stopped=was_stopped)
        state.delegations.changed_jobs.add(new.key)
        if change.forgets:
            new = replace(new, alert="")
        else:
            table[new.key] = new
        if not was_left and is_left_to_host(state, new.key):
            end_lateness(state, new.key, command.at)
        notify_adoption(state, old, new, command.at)
        if old is None or (old.phase, old.has_conflict) != (new.phase, new.has_conflict):
            reports.append(_report(state, new))
    return Outcome(rows=tuple(rows), steps=tuple(reports))


def _continue_job(
    state: ClusterState, command: Command, change: AdoptionChange, *, was_stopped: bool
) -> list[Run]:
    job_id = change.adoption.key
    at = command.at
    by = change.adoption.requested_by
    rows: list[Run] = []
    if change.paused is not None:
        rows += PauseJob(at=at, by=by, job_id=job_id, paused=change.paused).apply(state).rows
    if not was_stopped:
        return rows
    if change.decisions:
        job = state.jobs[job_id]
        due = min(it.nominal_time for it in change.decisions)
        state.put_job(replace(job, next_due=due))
        decided = JobDecisions(
            job_id=job_id,
            job_version=job.version,
            due=due,
            next_due=None,
            decisions=change.decisions,
            calendar_revision=calendar_revision(state, job.spec),
        )
        rows += DecideTicks(at=at, by=HANDOVER, term=state.term, jobs=(decided,)).apply(state).rows
    job = state.jobs[job_id]
    next_due = None if change.adoption.is_stopped else change.next_due
    state.put_job(replace(job, next_due=next_due, anchor=change.anchor or job.anchor))
    return rows


def _report(state: ClusterState, adoption: Adoption) -> StepReport:
    phase = "conflict" if adoption.has_conflict and not adoption.is_moving else adoption.phase
    detail = f"{phase}: {adoption.entry.file} on {adoption.node}"
    job = state.jobs.get(adoption.key)
    events = (job_event(job, "saved"),) if job else ()
    return StepReport(job_audit(state, adoption.job_id, "job.adoption", detail), events)

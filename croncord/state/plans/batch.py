# Replicated state: CONTRIBUTING.md says how to change it.
"""Saving and deleting many jobs as one change.

All steps are first tried on a draft. Only then are they stored, by code that cannot reject them.
"""

from collections import Counter
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.state.business_days import OUTDATED
from croncord.state.command import AuditText, Command, Part
from croncord.state.deleted_jobs import job_event
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.plans.draft import DraftState, Step
from croncord.state.plans.new_times import NewTimes
from croncord.state.plans.staging import STAGED, discard
from croncord.state.state import ClusterState, Outcome, StepReport, refuse

_decoder: msgspec.msgpack.Decoder[list[Step]] = msgspec.msgpack.Decoder(list[Step])


class JobBatch(Part, frozen=True, kw_only=True):
    """`PutJob` and `DeleteJob` steps in order, at most one for each job.

    Expected versions refer to the state before the batch, because a rename gives downstream jobs a
    new version. The steps get the time and the actor of the command that carries the batch.
    """

    part_ids: tuple[str, ...] = ()
    data: bytes = b""
    """The staged parts, followed by these bytes, are the list of steps in MessagePack."""
    times: tuple[NewTimes, ...] = ()
    """For each job that is created or gets another timing."""


class ApplyJobs(Command[dict[str, int]], frozen=True, kw_only=True, tag="ApplyJobs"):
    is_slow = True

    batch: JobBatch

    def apply(self, state: ClusterState) -> Outcome[dict[str, int]]:
        return apply_batch(state, self, self.batch)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        counts = outcome.value or {}
        return AuditText("job.apply", "cluster", ", ".join(f"{counts[it]} {it}" for it in counts))


def apply_batch(state: ClusterState, command: Command, batch: JobBatch) -> Outcome[dict[str, int]]:
    """Apply all steps, or reject the batch and change nothing.

    The value has the numbers of `created`, `updated` and `deleted` jobs. The command must return
    the outcome's `rows` and `steps`, which give each job its audit entry and event.
    """
    steps = _decoded(state, batch)
    if not isinstance(steps, Outcome):
        steps = _checked(state, command, steps, batch.times)
    if isinstance(steps, Outcome):
        return steps
    discard(state, batch.part_ids)
    counts = Counter(created=0, updated=0, deleted=0)
    rows: list[Run] = []
    reports = []
    for step in steps:
        saved = "updated" if step.job_id in state.jobs else "created"
        followers = _following_rename(state, step)
        outcome = step.store(state)
        audit = step.audit(state, outcome)
        if audit is None:  # the job was already as the step defines it
            continue
        counts["deleted" if isinstance(step, DeleteJob) else saved] += 1
        rows += outcome.rows
        reports.append(StepReport(audit, tuple(step.events(outcome))))
        reports += outcome.steps
        reports += (_rename_report(state.jobs[it.id]) for it in followers)
    return Outcome(dict(counts), rows=tuple(rows), steps=tuple(reports))


def _following_rename(state: ClusterState, step: Step) -> list[Job]:
    """Return the jobs that get a new version because the step renames their upstream job."""
    old = state.jobs.get(step.job_id)
    if old is None or isinstance(step, DeleteJob) or old.name == step.spec.name:
        return []
    return state.downstream_jobs(old.name, with_suspended=True)


def _rename_report(job: Job) -> StepReport:
    detail = f"version {job.version}: an upstream job was renamed"
    text = AuditText("job.edit", f"job:{job.name}", detail, job.id)
    return StepReport(text, (job_event(job, "saved"),))


def _decoded(state: ClusterState, batch: JobBatch) -> list[Step] | Outcome:
    staged = STAGED.of(state)
    if any(it not in staged for it in batch.part_ids):
        return refuse("busy", "the change took too long to replicate")
    data = b"".join([*(staged[it].data for it in batch.part_ids), batch.data])
    try:
        steps = _decoder.decode(data) if data else []
    except (ValueError, OverflowError, RecursionError):
        return refuse("malformed", "the steps of the change cannot be decoded")
    if len({it.job_id for it in steps}) < len(steps):
        return refuse("malformed", "the change has several steps for one job")
    return steps


def _checked(
    state: ClusterState, command: Command, steps: Sequence[Step], times: Sequence[NewTimes]
) -> list[Step] | Outcome:
    """Return the steps as they are stored, or the first rejection."""
    draft = DraftState(state)
    times_by_id = {it.job_id: it for it in times}
    checked = []
    for given in steps:
        if refused := given.check_version(state):
            return _for_job(state, given, refused)
        step: Step | None = replace(given, at=command.at, by=command.by, expect_version=None)
        old = state.jobs.get(given.job_id)
        if isinstance(step, PutJob) and step.is_retiming(old):
            new_times = times_by_id.get(step.job_id)
            step = new_times.set_in(step, old) if new_times else None
        if step is None:
            return _for_job(state, given, OUTDATED)
        outcome = step.check_times(state) or draft.attempt(step)
        if outcome.refusal is not None:
            return _for_job(state, step, outcome)
        checked.append(step)
    return checked


def _for_job(state: ClusterState, step: Step, refused: Outcome) -> Outcome:
    """Return the rejection with the job's name in its message."""
    refusal = refused.refusal
    assert refusal is not None
    named = step.spec if isinstance(step, PutJob) else state.jobs.get(step.job_id)
    name = named.name if named else step.job_id
    return refuse(refusal.code, f"job {name!r}: {refusal.message}", refusal.field)

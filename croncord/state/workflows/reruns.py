# Replicated state: CONTRIBUTING.md says how to change it.
"""Repeats a step in its workflow run: a resume or a rerun."""

from collections.abc import Iterable
from datetime import date

import msgspec

from croncord.domain.model import Instant, Job
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import (
    NOTHING_INHERITED,
    FanOutData,
    GivenSecret,
    Inherited,
    InputFiles,
    Run,
    WorkflowState,
    run_id,
)
from croncord.domain.runs.wait import ReceivedFile
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command
from croncord.state.groups.repeating import STILL_ACTIVE, GroupRepetition, reopen_group
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import store_runs
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import describe_inputs, refuse_request
from croncord.state.runs.starting import admit, new_run, refuse_start
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.file_conditions import with_same_file
from croncord.state.workflows.inheritance import with_values_from
from croncord.state.workflows.joins import (
    detach_superseded,
    is_being_repeated,
    remember,
    reopen,
    restore_ends,
)


class ContinueFlow(Command[Run | str], frozen=True, kw_only=True, tag="ContinueFlow"):
    """Run a job again in the same workflow run. Resuming from the same run twice creates one run.

    The state may no longer hold the earlier run, so the command carries what must stay the same.
    """

    job_id: str
    failed_run: str
    flow: str
    nominal_time: Instant
    business_date: date | None = None
    is_date_given: bool = False
    environment: dict[str, str] = {}  # noqa: RUF012  # a struct: each gets a copy
    secrets: tuple[GivenSecret, ...] = ()
    given: InputFiles | None = None
    target: str = ""
    shard_index: int = 0
    shard_count: int = 1
    upstream: str = ""
    joined: tuple[str, ...] = ()
    fire_dependents: bool = True
    rerun_id: str = ""
    """ID of the new run, for a rerun. `failed_run` may then have succeeded and can be rerun
    repeatedly."""
    inherited: Inherited = NOTHING_INHERITED
    ends: WorkflowState | None = None
    """The results that joins wait for, from the run history, in case the state has forgotten them."""
    fruitless: tuple[str, ...] = ()
    """See `fruitless_reruns`. For joins, `ends` takes the place of their results."""
    group: GroupRepetition | None = None
    new_files: dict[str, ReceivedFile] = {}  # noqa: RUF012  # as above
    """By ID of each repeated run, the file that it received with `new`."""
    upstream_members: tuple[str, ...] = ()
    listed: FanOutData | None = None
    """The list for `for_each.from`, if the earlier run did not become a group."""

    def apply(self, state: ClusterState) -> Outcome[Run | str]:
        """Queue a run in the same workflow run.

        The value is that run, or only its ID if the state no longer holds it.
        """
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        new_id = self.rerun_id or run_id(job.id, self.nominal_time, f"continue:{self.failed_run}")
        key = repetition_key(job.id, self.rerun_id or self.failed_run)
        if (known := state.keys.get(key)) is not None:
            return Outcome(state.run(known) or known)
        earlier = state.run(self.failed_run)
        if earlier is not None:
            is_done = earlier.state is RunState.SUCCEEDED and not self.rerun_id
            if earlier.is_open or is_done:
                return refuse("conflict", f"the run is {earlier.state}")
        run = with_values_from(state, _repetition(job, self, new_id), self.by)
        run = as_requested(state, run, self.by)
        if refusal := refuse_start(job.spec) or refuse_request(
            state, job, run, has_list=self.listed is not None
        ):
            return refusal
        if obstacle := _obstacle(state, run):
            return refuse("conflict", obstacle)
        return self._repeat(state, job, run, key)

    def _repeat(self, state: ClusterState, job: Job, run: Run, key: str) -> Outcome[Run | str]:
        """Void what followed the earlier run, and store its repetition.

        The joins are restored before they are reset, and reset before a new run can reach them.
        """
        rows: list[Run] = []
        # Downstream steps follow a whole group, not its run for one node or item.
        step = msgspec.structs.replace(run, target="", item="") if run.group else run
        # Later steps may have run despite a group's tolerated failure. If that member is repeated
        # with `--no-dependents`, they stay. A single run always replaces all of their input.
        supersedes = run.fire_dependents or not run.group
        is_workflow_step = bool(run.upstream or state.jobs_after(job.name))
        if is_workflow_step:
            if is_being_repeated(state, step):
                return refuse(
                    "conflict",
                    "this step or an earlier one is already being repeated; wait for it, or kill it",
                )
            if supersedes:
                rows += _supersede(state, job, step, self)
        self._restore_join_results(state)
        if supersedes:
            reopen(state, job, step)
        runs = self._admit(state, job, run)
        rows += store_runs(state, runs, self)
        state.remember_key(key, run.id)
        if run.group:
            state.remember_key(_group_key(run), run.id)
        return Outcome(runs[0], rows=tuple(rows))

    def _restore_join_results(self, state: ClusterState) -> None:
        """Put back the results for joins that were evicted, or that fruitless reruns replaced."""
        if self.ends is None:
            return
        if self.flow not in state.flows:
            remember(state, self.flow, msgspec.structs.replace(self.ends, unmerged=0))
        elif self.fruitless:
            restore_ends(state, self.flow, self.ends.ends, set(self.fruitless))

    def _admit(self, state: ClusterState, job: Job, run: Run) -> list[Run]:
        """Return the new runs. Each waits for the `new` file of the run that it repeats, if any."""
        runs = admit(state, job, run, self.by, self.listed)
        if self.group is not None:
            runs = reopen_group(state, runs[0], self.group)
        return [with_same_file(state, job, it, self.new_files.get(it.rerun_of)) for it in runs]

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        inputs = describe_inputs(state, self.job_id, self.environment, self.secrets, self.given)
        inputs = inputs and f"; {inputs}"
        if self.rerun_id:
            detail = f"run {self.rerun_id}; rerun of run {self.failed_run}{inputs}"
            return job_audit(state, self.job_id, "job.run", detail)
        return job_audit(state, self.job_id, "run.continue", f"from run {self.failed_run}{inputs}")

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        return (run for run in state.runs_of_job(self.job_id) if run.decided_at == self.at)


def repetition_key(job_id: str, run_id: str) -> str:
    """Return the idempotency key for a `rerun_id`, or without one for a `failed_run`."""
    return f"{job_id}/continue:{run_id}"


def _obstacle(state: ClusterState, run: Run) -> str:
    if run.group in state.group_index.members:
        return f"{STILL_ACTIVE}; wait for it, or kill it"
    # The sender's run history lacks the last repetition, whose members would run again.
    if run.group and _group_key(run) in state.keys:
        return "the group has just been continued; check its runs before you try again"
    if state.run(run.id) is not None:
        return f"run {run.id} already exists"
    return ""


def _group_key(run: Run) -> str:
    return f"{run.job_id}/continue:{run.group}/{run.inherited.generation}"


def _supersede(state: ClusterState, job: Job, run: Run, command: ContinueFlow) -> list[Run]:
    """Detach the active runs that a repetition supersedes. Return those that it cancels."""
    rows: list[Run] = []
    for other in detach_superseded(state, job, run):
        if other.awaits_approval or other.is_waiting:  # it could run last, with outdated inputs
            cancel = RequestKill(at=command.at, by=command.by, run_id=other.id)
            rows += cancel.apply(state).rows
    return rows


def _repetition(job: Job, command: ContinueFlow, new_id: str) -> Run:
    run = new_run(
        job, command, run_id=new_id, nominal_time=command.nominal_time, trigger=Trigger.MANUAL
    )
    return msgspec.structs.replace(
        run,
        by=command.by,
        environment={**run.environment, **command.environment},
        secrets=command.secrets,
        given=command.given,
        target=command.target,
        business_date=command.business_date,
        is_date_given=command.is_date_given,
        group=command.group.id if command.group else "",
        item=command.group.item if command.group else "",
        shard_index=command.shard_index,
        shard_count=command.shard_count,
        upstream=command.upstream,
        joined=command.joined,
        upstream_members=command.upstream_members,
        flow=command.flow,
        fire_dependents=command.fire_dependents,
        inherited=command.inherited,
        rerun_of=command.failed_run,
    )

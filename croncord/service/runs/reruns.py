"""Repeating a run in its workflow run: rerun and resume."""

import secrets
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from itertools import chain
from typing import Any, NamedTuple

import msgspec

from croncord.domain.jobs.validation import environment_errors
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.placement import is_in_target, overlap_scope
from croncord.domain.runs.record import (
    NOTHING_INHERITED,
    Inherited,
    InputFiles,
    Run,
    WorkflowState,
    backfill_key,
)
from croncord.domain.runs.record import run_id as id_of_run
from croncord.domain.runs.status import status
from croncord.domain.runs.superseding import current_runs, fruitless_reruns, outdated_runs
from croncord.domain.runs.wait import ReceivedFile
from croncord.errors import Conflict, Invalid, NotFound
from croncord.operations.nodes import return_command
from croncord.operations.runs import RunView
from croncord.protocol.ports import RunHistory, Vault
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_run
from croncord.service.auth.variable_permissions import (
    require_inheritable,
    require_repeatable,
    require_same_user,
)
from croncord.service.patterns import PatternChecker
from croncord.service.runs.group_history import GroupHistory, upstream_item_list, upstream_members
from croncord.service.runs.input_files import Files, InputFileService
from croncord.service.runs.parameters import RunValues, named_inputs, run_values
from croncord.service.runs.service import RunService
from croncord.service.runs.views import with_business_date
from croncord.service.runs.workflow_records import workflow_records, workflow_runs
from croncord.service.runs.workflows import run_record
from croncord.service.state_client import StateClient
from croncord.state.cluster.awaited import is_returning
from croncord.state.groups.fan_out_data import has_fan_out_data
from croncord.state.groups.repeating import GroupRepetition
from croncord.state.groups.results import with_group_results
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import ClusterState
from croncord.state.workflows.inheritance import private_names
from croncord.state.workflows.joins import joins_after, unneeded_ends, with_end
from croncord.state.workflows.reruns import ContinueFlow, repetition_key


class RerunService:
    """Repeats runs with the inputs that they had."""

    def __init__(
        self,
        state_client: StateClient,
        run_history: RunHistory,
        runs: RunService,
        vault: Vault | None,
        *,
        given_files: InputFileService,
        patterns: PatternChecker,
    ) -> None:
        self._state_client = state_client
        self._run_history = run_history
        self._runs = runs
        self._vault = vault
        self._given_files = given_files
        self._patterns = patterns

    async def resume(
        self,
        caller: Caller,
        run_id: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
        fire_dependents: bool = True,
    ) -> RunView:
        """Resume a workflow run from a step that did not succeed.

        A second call for the same run returns the first result. `environment` replaces the run's
        environment; `parameters` overrides individual values.
        """
        run, job = await self._repeatable(caller, run_id)
        state = self._state_client.state
        group = known = None
        if run.group:
            history = self._history(run)
            if (known := history.repetition(run)) is None:
                run, group = history.to_resume(run)
        elif run.is_open or run.state is RunState.SUCCEEDED:
            if run.is_open:
                hint = "Wait for the run to finish, or kill it."
            else:
                hint = "Rerun the job instead."
            raise Conflict(
                f"cannot rerun the workflow from this run because its state is {run.state}",
                hint=hint,
            )
        elif has_lost_its_node(state, job, run):
            raise _node_is_gone(state, run)
        else:
            known = self._known_retry(run)
        if environment is None:
            require_same_user(state, job, run)
            environment = run.environment
        require_repeatable(self._state_client, caller, job, run, environment, parameters, files)
        if errors := list(environment_errors(environment)):
            raise Invalid(errors)
        new_id = _retry_id(run)
        # The request that created a rerun holds that run's key, so its retry is keyed by its own ID.
        is_key_taken = state.keys.get(repetition_key(job.id, run.id)) == run.id
        inputs = self._inputs(caller, job, run, new_id, _Changes(environment, parameters, files))
        async with inputs as (values, given):
            if known is not None:
                started = await self._runs.get(caller, known.id)
            else:
                started = await self._repeat(
                    caller,
                    run,
                    values,
                    given,
                    rerun_id=new_id if is_key_taken else "",
                    has_uploads=bool(files),
                    fire_dependents=fire_dependents,
                    group=group,
                )
        record = run_record(self._state_client.state, self._run_history, started.id)
        if not values.environment.items() <= record.environment.items():
            raise Conflict(
                f"this run was already rerun with other values, as run {started.id}",
                hint="Rerun that run instead.",
            )
        return started

    async def rerun(self, caller: Caller, run_id: str, *, on_all_nodes: bool = False) -> RunView:
        """Run a run's job again with the same inputs, in the same workflow run.

        Where the run cannot be superseded, start a new workflow run with its parameters instead.
        """
        run, job = await self._repeatable(caller, run_id)
        if on_all_nodes:
            run = _for_whole_job(run)
        require_repeatable(self._state_client, caller, job, run, run.environment)
        state = self._state_client.state
        now = self._state_client.now()
        require_same_user(state, job, run)
        target = run.target if is_in_target(job.spec.target, state.nodes, run.target) else ""
        if (run.upstream or run.group) and run.is_open:
            kind = "workflow step" if run.upstream else "run of a group"
            raise Conflict(
                f"cannot rerun a {kind} that is {run.state}",
                hint="Wait for the run to finish, or kill it.",
            )
        lacks_node = has_lost_its_node(state, job, run)
        if lacks_node and not _may_run_elsewhere(state, run):
            raise _node_is_gone(state, run)
        is_past = not run.is_open and run.nominal_time <= now and not lacks_node
        supersedes = bool(run.upstream) or is_past
        key = f"manual:{secrets.token_hex(8)}"
        new_id = id_of_run(run.job_id, run.nominal_time if supersedes else now, key, target)
        inputs = self._inputs(caller, job, run, new_id, _Changes(run.environment))
        async with inputs as (values, given):
            if supersedes:
                run, group = self._history(run).to_rerun(run) if run.group else (run, None)
                return await self._repeat(caller, run, values, given, rerun_id=new_id, group=group)
            files = given.names if given else {}
            require_inheritable(self._state_client, caller, job, named_inputs(values, files))
            value = await self._state_client.propose(
                lambda at: TriggerRun(
                    at=at,
                    by=caller.name,
                    job_id=run.job_id,
                    run_id=new_id if given else id_of_run(run.job_id, at, key, target),
                    environment=values.environment,
                    secrets=values.secrets,
                    given=given,
                    node=target,
                    business_date=run.business_date,
                    is_date_given=run.is_date_given,
                )
            )
            return self._runs.started(caller, value)

    def last_try(self, run_id: str) -> Run:
        """Return the run from which to resume an open failure, or raise Conflict. Checks no permission."""
        run = run_record(self._state_client.state, self._run_history, run_id)
        records = workflow_records(self._state_client, self._run_history, run)
        run = records.last_try(run)
        if run.id in records.outdated:
            raise _superseded(records.runs)
        # Stored retries can be linked only by their IDs.
        while retry := self._run_history.get(_retry_id(run)):
            run = retry
        return run

    def _known_retry(self, run: Run) -> Run | None:
        if retry := self._run_history.get(_retry_id(run)):
            return retry  # the record outlasts the idempotency key
        # A user opens an old alert, and continues from a run that a rerun has repaired since.
        records = workflow_records(self._state_client, self._run_history, run)
        last = records.last_try(run)
        is_repair = last.slot == run.slot and (last.is_open or last.did_work)
        is_other = last.id != _retry_id(run) and run.id not in records.outdated
        return last if is_repair and is_other else None

    def group_action(self, run_id: str) -> str:
        """Return "kill", "continue" or nothing for the run's group. Checks no permission."""
        state = self._state_client.state
        run = run_record(state, self._run_history, run_id)
        if run.group in state.group_index.members:
            return "kill"
        return "continue" if run.group and self._history(run).can_resume(run) else ""

    def _history(self, run: Run) -> GroupHistory:
        return workflow_records(self._state_client, self._run_history, run).group_history(run)

    async def _repeatable(self, caller: Caller, run_id: str) -> tuple[Run, Job]:
        """Return a run that the caller may repeat, with its hidden upstream runs, and its job."""
        state = await self._state_client.read()
        run = run_record(state, self._run_history, self._runs.row(state, caller, run_id, "run").id)
        job = state.jobs.get(run.job_id)
        if job is None:
            raise NotFound(f"job {run.job!r} was deleted", hint="Recreate the job first.")
        if status(run).shown == "not_needed":  # its upstream steps left it no inputs
            raise Conflict(
                "cannot repeat this step: it was skipped because an upstream job had nothing to do",
                hint="Rerun the upstream job, or start this job with `croncord job run`.",
            )
        return with_business_date(state, run), job

    @asynccontextmanager
    async def _inputs(
        self, caller: Caller, job: Job, run: Run, new_id: str, changes: "_Changes"
    ) -> AsyncIterator[tuple[RunValues, InputFiles | None]]:
        """Validate the values of a repetition and store its input files."""
        files = await self._given_files.of_earlier(run, job.spec, changes.files or {})
        values = await run_values(
            job.spec,
            self._vault,
            changes.environment,
            changes.parameters or {},
            patterns=self._patterns,
            caller=caller,
            kept=run.secrets,
            files=files,
        )
        async with self._given_files.kept_for(new_id, files) as given:
            yield values, given

    async def _repeat(
        self,
        caller: Caller,
        run: Run,
        values: RunValues,
        given: InputFiles | None,
        *,
        rerun_id: str = "",
        has_uploads: bool = False,
        fire_dependents: bool = True,
        group: GroupRepetition | None = None,
    ) -> RunView:
        state = self._state_client.state
        if job := state.jobs.get(run.job_id):
            run, group = _on_current_target(state, job, run, group)
        rows = workflow_runs(state, self._run_history, run.flow_id)
        new_files = _new_files(run, group, rows)
        generation = 1 + max(it.inherited.generation for it in (run, *rows))
        inherited = _inherited(state, run, values, generation)
        inherited = _with_files(inherited, given, has_uploads=has_uploads)
        if job is not None:
            require_inheritable(
                self._state_client, caller, job, _new_inputs(run.inherited, inherited)
            )
        is_known = repetition_key(run.job_id, rerun_id or run.id) in state.keys
        if not is_known and run.id in outdated_runs(rows):
            raise _superseded(rows)
        fruitless = fruitless_reruns(run, rows)
        rows = [it for it in rows if it.id not in fruitless]
        listed = upstream_item_list(state, run, rows)
        members = upstream_members(run, rows)
        ends = None
        if fruitless or run.flow_id not in state.flows or has_fan_out_data(state, run.flow_id):
            ends = _ends(state, rows)
        value = await self._state_client.propose(
            lambda at: ContinueFlow(
                at=at,
                by=caller.name,
                job_id=run.job_id,
                failed_run=run.id,
                flow=run.flow_id,
                nominal_time=run.nominal_time,
                business_date=run.business_date,
                is_date_given=run.is_date_given,
                environment=values.environment,
                secrets=values.secrets,
                given=given,
                target=run.target,
                shard_index=run.shard_index,
                shard_count=run.shard_count,
                upstream=run.upstream,
                joined=run.joined,
                upstream_members=members,
                listed=listed,
                # An upstream rerun has detached the step if that was active at the time.
                fire_dependents=fire_dependents and (run.fire_dependents or bool(fruitless)),
                rerun_id=rerun_id,
                inherited=inherited,
                ends=ends,
                fruitless=tuple(sorted(fruitless)) if ends else (),
                new_files=new_files,
                group=group,
            )
        )
        started = (
            value if isinstance(value, str) else redact_run(state, self._run_history, caller, value)
        )
        return self._runs.started(caller, started)


class _Changes(NamedTuple):
    """The inputs of a repetition, where they may differ from those of the earlier run."""

    environment: Mapping[str, str]
    parameters: Mapping[str, Any] | None = None
    files: Files | None = None


def _new_files(
    run: Run, group: GroupRepetition | None, rows: Iterable[Run]
) -> dict[str, ReceivedFile]:
    others = {it.run_id for it in group.others} if group else set()
    repeated = [run, *(it for it in rows if it.id in others)]
    return {
        it.id: file
        for it in repeated
        if it.wait and not it.returns_file and (file := it.wait.new_file)
    }


def _retry_id(run: Run) -> str:
    return id_of_run(run.job_id, run.nominal_time, f"continue:{run.id}")


def has_lost_its_node(state: ClusterState, job: Job, run: Run) -> bool:
    """Whether its work belongs to one node, on which the job no longer runs."""
    node = overlap_scope(job.spec.target, run.target)
    return bool(node) and not is_in_target(job.spec.target, state.nodes, node)


def _may_run_elsewhere(state: ClusterState, run: Run) -> bool:
    """Whether it is a run by itself, whose node has left the cluster for good."""
    if run.upstream or run.group:
        return False
    return run.target not in state.nodes and not is_returning(state, run.target)


def _on_current_target(
    state: ClusterState, job: Job, run: Run, group: GroupRepetition | None
) -> tuple[Run, GroupRepetition | None]:
    """Keep a repetition from waiting for nodes on which its job no longer runs."""
    replace = msgspec.structs.replace
    nodes = {it.shard_index: it.target for it in group.others} if group else {}
    nodes[run.shard_index] = run.target
    former = {
        index
        for index, it in nodes.items()
        if it and not is_in_target(job.spec.target, state.nodes, it)
    }
    if not former:
        return run, group
    if group and run.item:  # the items were started with `--node`
        others = tuple(replace(it, target="") for it in group.others)
        return replace(run, target=""), replace(group, others=others)
    if group and job.spec.target.every_node:  # the rollout goes on without a node that had failed
        return run, replace(group, failed=tuple(it for it in group.failed if it not in former))
    return _for_whole_job(run), None


def _for_whole_job(run: Run) -> Run:
    return msgspec.structs.replace(run, target="", group="", shard_index=0, shard_count=1)


def _superseded(rows: Iterable[Run]) -> Conflict:
    hint = (
        "Open the workflow and choose one of its current runs. If this step is no longer needed, "
        "acknowledge its failure."
    )
    if any(it.is_open for it in rows):
        hint = "Wait for the workflow to finish: it may start this step again."
    return Conflict(
        "cannot rerun this run because an earlier step has been repeated since", hint=hint
    )


def _node_is_gone(state: ClusterState, run: Run) -> Conflict:
    if is_returning(state, run.target):
        return Conflict(
            f"node {run.target} has not returned to the cluster",
            hint=f"Let it join with `{return_command(run.target)}`, then rerun this.",
        )
    where = "the job's target" if run.target in state.nodes else "the cluster"
    return Conflict(
        f"node {run.target} is no longer in {where}",
        hint="Start a new run of the job, or rerun the workflow from a later step.",
    )


def _inherited(state: ClusterState, run: Run, values: RunValues, generation: int) -> Inherited:
    """Return what a repetition passes on: what the earlier run did, with the values that changed."""
    before = msgspec.structs.replace(run.inherited, request=None, is_from_operator=False)
    known = run.environment
    if before == NOTHING_INHERITED and not run.upstream and run.job_id in state.jobs:
        # A stored record can lack them, as when the job had no downstream jobs yet.
        job = state.job_version(run.job_id, run.job_version) or state.jobs[run.job_id]
        known = job.spec.default_parameter_values()
    changed = {
        name: value for name, value in values.environment.items() if known.get(name) != value
    }
    sealed = {secret.name: secret for secret in (*before.secrets, *values.secrets)}
    return msgspec.structs.replace(
        before,
        generation=generation,
        values=before.values | changed,
        changed_in=before.changed_in | dict.fromkeys(changed, generation),
        secrets=tuple(sealed.values()),
        backfill=before.backfill or backfill_key(run.job_id, run.backfill),
        is_from_operator=run.inherited.is_from_operator,  # an admin's rerun is no review
    )


def _new_inputs(before: Inherited, after: Inherited) -> list[tuple[str, str | None]]:
    """Return the inputs that a repetition passes on and the earlier run did not."""
    values = {name: it for name, it in after.values.items() if before.values.get(name) != it}
    sealed = tuple(it for it in after.secrets if it not in before.secrets)
    files = after.given.names if after.given and after.given != before.given else {}
    return named_inputs(RunValues(values, sealed), files)


def _with_files(inherited: Inherited, given: InputFiles | None, *, has_uploads: bool) -> Inherited:
    """Pass on a repetition's input files, unless they are only a copy of some of the inherited ones."""
    if given is None or (inherited.given is not None and not has_uploads):
        return inherited
    result = msgspec.structs.replace(inherited, given=given)
    withheld = {*inherited.withheld, *private_names(inherited)} - private_names(result)
    return msgspec.structs.replace(result, withheld=tuple(sorted(withheld)))


def _ends(state: ClusterState, rows: Iterable[Run]) -> WorkflowState | None:
    """Return what the state would remember of these runs for joins; None if there is no join."""
    by_job: dict[str, list[Run]] = {}
    for run in with_group_results(current_runs(rows)):
        if run.job_id in state.jobs:
            by_job.setdefault(run.job_id, []).append(run)
    ends = {
        job_id: with_end(None, finished)
        for job_id, runs in by_job.items()
        if joins_after(state, state.jobs[job_id])
        and (finished := [run for run in runs if not run.is_open])
    }
    for run in chain.from_iterable(by_job.values()):
        ends |= unneeded_ends(state, ends, run)
    decided = tuple(job_id for job_id, runs in by_job.items() if runs[0].joined)
    return WorkflowState(ends=ends, decided=decided) if ends else None

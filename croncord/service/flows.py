"""Workflow runs: their outcome and steps, and repeating a step (rerun and resume)."""

import secrets
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from datetime import datetime
from statistics import median
from typing import Any, Final, NamedTuple

import msgspec

from croncord.domain.lifecycle import Reason, RunState
from croncord.domain.model import Job
from croncord.domain.outcome import (
    GroupOutcome,
    StepOutcome,
    WorkflowOutcome,
    WorkflowState,
    current_runs,
    event_order,
    group_outcome,
    outdated_runs,
    workflow_outcome,
)
from croncord.domain.preview import iso_utc
from croncord.domain.run import NOTHING_INHERITED, Flow, GivenFiles, Inherited, Run, backfill_key
from croncord.domain.run import run_id as id_of_run
from croncord.domain.run_summary import RunSummary
from croncord.domain.validation import environment_errors
from croncord.errors import Conflict, Invalid, NotFound
from croncord.ports import Ledger, RunFilter, Vault
from croncord.service.caller import Caller
from croncord.service.given_files import Files, GivenFilesService
from croncord.service.hidden_jobs import job_in_reach, run_in_reach, text_in_reach
from croncord.service.lookup import job_ids_in_reach, require_variables, sees
from croncord.service.patterns import PatternChecker
from croncord.service.pending_reason import waits_for
from croncord.service.run_values import RunValues, run_values
from croncord.service.runs import RunService
from croncord.service.state_client import StateClient
from croncord.service.views import Json, RunView, Time, View, run_json
from croncord.state.commands import TriggerRun
from croncord.state.flow_commands import ContinueFlow
from croncord.state.inheritance import private_names
from croncord.state.joins import joins_after, with_end
from croncord.state.state import ClusterState
from croncord.vitals import NodeReport

ROWS_MAX: Final = 1000
"""The view of a workflow run lists so many of its newest runs. Its outcome counts all."""
_ALL_ROWS: Final = 1_000_000
_ENOUGH: Final = 3
"""From so many runs on it is known how long a job usually takes."""
WAITING, NOT_STARTED = "waiting", "not_started"


class FlowPart(View, frozen=True, kw_only=True):
    """A step of a workflow: one job and its runs in that workflow."""

    job: str
    job_id: str
    state: str
    """That of its runs: the open one, else the worst. Before it has any `waiting`, or `not_started` when
    it will have none."""
    summary: str
    """For several runs, for example `failed on 1 of 4 nodes`; otherwise empty."""
    is_needed: bool
    """False if the step's condition was not met, so that it did not have to run."""
    after: list[str]
    """The jobs of the flow that it runs after."""
    after_mode: str
    text: str
    """What it waits for, or why it did not start."""
    usual_ms: int | None
    """How long it usually takes; null when too few runs are known."""
    runs: list[RunView]
    """The newest first."""
    go_on_from: list[str]
    """Those of them at which the flow stopped, and from which it can go on."""


class FlowView(View, frozen=True, kw_only=True):
    """One execution of a workflow.

    It contains the first run and the downstream runs that it triggered, grouped into steps (`parts`).
    """

    flow: str
    state: str
    """`running`; `succeeded` if every step that had to run succeeded; otherwise `failed`."""
    outcome: WorkflowState
    """Like `state`, but `incomplete` if no step failed and a step was skipped or never started."""
    summary: str
    """For example `2 of 5 steps succeeded`."""
    nominal_time: Time
    parts: list[FlowPart]
    """Each after those that it runs after."""
    is_more: bool
    """Whether it has more runs than are told."""


class FlowService:
    """What people do with flows."""

    def __init__(
        self,
        state_client: StateClient,
        ledger: Ledger,
        runs: RunService,
        node_reports: Callable[[], Sequence[NodeReport]],
        vault: Vault | None,
        *,
        given_files: GivenFilesService,
        patterns: PatternChecker,
    ) -> None:
        self._state_client = state_client
        self._ledger = ledger
        self._runs = runs
        self._node_reports = node_reports
        self._patterns = patterns
        self._vault = vault
        self._given_files = given_files

    async def get(self, caller: Caller, run_id: str, *, stale: bool = False) -> Json:
        """Return the workflow run that a run belongs to.

        The state is that of all steps; the steps are those that the caller may see.
        """
        agreed = await self._state_client.read(stale=stale)
        asked = self._runs.row(agreed, caller, run_id)
        rows = self._rows(agreed, self._row(agreed, asked.id).flow_id)
        jobs = _jobs(agreed, rows)
        whole = shown = workflow_outcome(rows, jobs)
        if caller.is_limited:
            seen = job_ids_in_reach(agreed, caller)
            rows = [run for run in rows if seen is None or run.job_id in seen]
            visible = (job for job in jobs.values() if sees(caller, job))
            jobs = {job.id: job_in_reach(agreed, caller, job) for job in visible}
            shown = _restricted(whole, workflow_outcome(rows, jobs))
        by_job: dict[str, list[Run]] = {}
        for run in rows[:ROWS_MAX]:
            by_job.setdefault(run.job_id, []).append(
                run_in_reach(agreed, self._ledger, caller, run)
            )
        recent = await self._runs.recent(caller, jobs)
        names = {step.job for step in shown.steps}
        parts = []
        for step in shown.steps:
            runs = by_job.get(step.job_id, [])
            part = _part(step, jobs.get(step.job_id), runs, names)
            if waiting := next((run for run in runs if run.state is RunState.PENDING), None):
                part["text"] = self._waits(agreed, caller, waiting)
            parts.append(part | {"usual_ms": _usual_ms(recent.get(step.job_id, []))})
        return {
            "flow": asked.flow_id,
            "state": "failed" if whole.state == "incomplete" else whole.state,
            "outcome": whole.state,
            "summary": whole.text_for(shown.steps),
            "nominal_time": iso_utc(asked.nominal_time),
            "parts": parts,
            "is_more": len(rows) > ROWS_MAX,
        }

    def group(self, run_id: str) -> GroupOutcome:
        """Return the outcome of a run's job in its workflow run, on all nodes. Checks no permission."""
        agreed = self._state_client.state
        run = self._row(agreed, run_id)
        return group_outcome(self._rows(agreed, run.flow_id, run.job_id) or [run])

    def workflow(self, run_id: str) -> WorkflowOutcome:
        """Return the outcome of the workflow run that a run belongs to. Checks no permission."""
        agreed = self._state_client.state
        rows = self._rows(agreed, self._row(agreed, run_id).flow_id)
        return workflow_outcome(rows, _jobs(agreed, rows))

    def is_of_several(self, caller: Caller, run_id: str) -> bool:
        """Whether a run belongs to a flow of more than itself, by this node's own copy."""
        agreed = self._state_client.state
        run = self._runs.row(agreed, caller, run_id)
        follow = run.fire_dependents and agreed.jobs_after(run.job)
        if run.upstream or run.shard_count > 1 or follow:
            return True
        seen = job_ids_in_reach(agreed, caller)
        others = {it.job_id for it in self._rows(agreed, run.flow_id)} - {run.job_id}
        return any(seen is None or job_id in seen for job_id in others)

    async def go_on(
        self,
        caller: Caller,
        run_id: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
    ) -> Json:
        """Resume a workflow run from a step that did not succeed.

        Twice for the same run gives the first answer. `environment` takes the place of the run's own,
        `parameters` that of single values.
        """
        run, job = await self._repeatable(caller, run_id)
        if run.is_open or run.state is RunState.SUCCEEDED:
            hint = (
                "Wait for the run to finish, or kill it."
                if run.is_open
                else "Rerun the job instead."
            )
            raise Conflict(
                f"cannot retry the workflow from this run because its state is {run.state}",
                hint=hint,
            )
        if run.target and run.target not in self._state_client.state.nodes:
            raise _node_is_gone(run)
        environment = run.environment if environment is None else environment
        require_variables(caller, job, environment)
        if errors := list(environment_errors(environment)):
            raise Invalid(errors)
        new_id = id_of_run(run.job_id, run.nominal_time, f"continue:{run.id}")
        inputs = self._inputs(caller, job, run, new_id, _Changes(environment, parameters, files))
        async with inputs as (values, given):
            started = await self._repeat(caller, run, values, given, has_uploads=bool(files))
        if not values.environment.items() <= started["environment"].items():
            raise Conflict(
                f"this run was already retried with other values, as run {started['id']}",
                hint="Retry or rerun that run instead.",
            )
        return started

    async def rerun(self, caller: Caller, run_id: str) -> Json:
        """Run a run's job again with the same inputs, in the same workflow run.

        Where the run cannot be superseded, start a new workflow run with its parameters instead.
        """
        run, job = await self._repeatable(caller, run_id)
        require_variables(caller, job, run.environment)
        agreed, now = self._state_client.state, self._state_client.now()
        target = run.target if run.target in agreed.nodes else ""
        if run.upstream and run.is_open:
            raise Conflict(
                f"cannot rerun a workflow step that is {run.state}",
                hint="Wait for the run to finish, or kill it.",
            )
        has_lost_its_node = job.spec.target.every_node and target != run.target
        if run.upstream and has_lost_its_node:
            raise _node_is_gone(run)
        is_past = not run.is_open and run.nominal_time <= now and not has_lost_its_node
        supersedes = bool(run.upstream) or (agreed.level >= 4 and is_past)
        key = f"manual:{secrets.token_hex(8)}"
        new_id = id_of_run(run.job_id, run.nominal_time if supersedes else now, key, target)
        inputs = self._inputs(caller, job, run, new_id, _Changes(run.environment))
        async with inputs as (values, given):
            if supersedes:
                run = msgspec.structs.replace(run, target=target)
                return await self._repeat(caller, run, values, given, rerun_id=new_id)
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
                )
            )
            return self._runs.started(caller, value)

    async def _repeatable(self, caller: Caller, run_id: str) -> tuple[Run, Job]:
        """Return a run that the caller may repeat, with its hidden upstream runs, and its job."""
        agreed = await self._state_client.read()
        run = self._row(agreed, self._runs.row(agreed, caller, run_id, "run").id)
        job = agreed.jobs.get(run.job_id)
        if job is None:
            raise NotFound(f"job {run.job!r} was deleted", hint="Recreate the job first.")
        return run, job

    @asynccontextmanager
    async def _inputs(
        self, caller: Caller, job: Job, run: Run, new_id: str, changes: "_Changes"
    ) -> AsyncIterator[tuple[RunValues, GivenFiles | None]]:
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
        given: GivenFiles | None,
        *,
        rerun_id: str = "",
        has_uploads: bool = False,
    ) -> Json:
        agreed = self._state_client.state
        inherited, ends = NOTHING_INHERITED, None
        if agreed.level >= 4:
            rows = self._rows(agreed, run.flow_id)
            generation = 1 + max(it.inherited.generation for it in (run, *rows))
            inherited = _inherited(agreed, run, values, generation)
            inherited = _with_files(inherited, given, has_uploads=has_uploads)
            inherited = msgspec.structs.replace(inherited, started_by=caller.name)
            is_known = f"{run.job_id}/continue:{rerun_id or run.id}" in agreed.keys
            if not is_known and run.id in outdated_runs(rows):
                raise Conflict(
                    "cannot repeat this run because an earlier step has been repeated since",
                    hint="Open the workflow and choose one of its current runs.",
                )
            if run.flow_id not in agreed.flows:
                ends = _ends(agreed, rows)
        value = await self._state_client.propose(
            lambda at: ContinueFlow(
                at=at,
                by=caller.name,
                job_id=run.job_id,
                failed_run=run.id,
                flow=run.flow_id,
                nominal_time=run.nominal_time,
                environment=values.environment,
                secrets=values.secrets,
                given=given,
                target=run.target,
                shard_index=run.shard_index,
                shard_count=run.shard_count,
                upstream=run.upstream,
                joined=run.joined,
                fire_dependents=run.fire_dependents,
                rerun_id=rerun_id,
                inherited=inherited,
                ends=ends,
            )
        )
        started = (
            value if isinstance(value, str) else run_in_reach(agreed, self._ledger, caller, value)
        )
        return self._runs.started(caller, started)

    def _row(self, agreed: ClusterState, run_id: str) -> Run:
        run = agreed.open_runs.get(run_id) or self._ledger.get(run_id) or agreed.run(run_id)
        if run is None:
            raise NotFound(f"run {run_id[:64]!r} not found")
        return run

    def _rows(self, agreed: ClusterState, flow_id: str, job_id: str = "") -> list[Run]:
        """Return the runs of a workflow run, or those of one job in it, the newest first."""
        where = RunFilter(flow=flow_id, job_ids=frozenset({job_id}) if job_id else None)
        found = {run.id: run for run in self._ledger.page(where, limit=_ALL_ROWS)}
        if first := self._ledger.get(flow_id) or agreed.run(flow_id):
            found[first.id] = first
        found |= {run.id: run for run in agreed.runs_of_flow(flow_id)}
        rows = (run for run in found.values() if job_id in ("", run.job_id))
        return sorted(rows, key=event_order, reverse=True)

    def _waits(self, agreed: ClusterState, caller: Caller, run: Run) -> str:
        now, leader = self._state_client.now(), self._state_client.leader()
        step = waits_for(agreed, run, now, leader, self._node_reports())
        return text_in_reach(agreed, self._ledger, caller, step.text)


class _Changes(NamedTuple):
    """The inputs of a repetition, where they may differ from those of the earlier run."""

    environment: Mapping[str, str]
    parameters: Mapping[str, Any] | None = None
    files: Files | None = None


def _node_is_gone(run: Run) -> Conflict:
    return Conflict(
        f"node {run.target} is no longer in the cluster",
        hint="Retry the workflow from a later step.",
    )


def _inherited(agreed: ClusterState, run: Run, values: RunValues, generation: int) -> Inherited:
    """Return what a repetition passes on: what the earlier run did, with the values that changed."""
    before = run.inherited
    known = run.environment
    if before == NOTHING_INHERITED and not run.upstream and run.job_id in agreed.jobs:
        # It ran below feature level 4, or before the job had downstream jobs.
        known = agreed.jobs[run.job_id].spec.usual_values()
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
    )


def _with_files(inherited: Inherited, given: GivenFiles | None, *, has_uploads: bool) -> Inherited:
    """Pass on a repetition's input files, unless they are only a copy of some of the inherited ones."""
    if given is None or (inherited.given is not None and not has_uploads):
        return inherited
    result = msgspec.structs.replace(inherited, given=given)
    withheld = {*inherited.withheld, *private_names(inherited)} - private_names(result)
    return msgspec.structs.replace(result, withheld=tuple(sorted(withheld)))


def _ends(agreed: ClusterState, rows: Iterable[Run]) -> Flow | None:
    """Return what the state would remember of these runs for joins; None if there is no join."""
    by_job: dict[str, list[Run]] = {}
    for run in current_runs(rows):
        if run.job_id in agreed.jobs:
            by_job.setdefault(run.job_id, []).append(run)
    ends = {
        job_id: with_end(None, finished)
        for job_id, runs in by_job.items()
        if joins_after(agreed, agreed.jobs[job_id])
        and (finished := [run for run in runs if not run.is_open])
    }
    decided = tuple(job_id for job_id, runs in by_job.items() if runs[0].joined)
    return Flow(ends=ends, decided=decided) if ends else None


def _jobs(agreed: ClusterState, rows: Sequence[Run]) -> dict[str, Job]:
    """Return the jobs of a workflow run, with those that may follow and were part of it at its time."""
    begun = min(run.decided_at for run in rows)
    is_over = not any(run.is_open for run in rows)
    ended = max(run.finished_at or run.decided_at for run in rows) if is_over else None
    found = {run.job_id: agreed.jobs[run.job_id] for run in rows if run.job_id in agreed.jobs}
    starting = {run.job_id for run in rows if run.fire_dependents}
    todo = [job for job in found.values() if job.id in starting]
    while todo:
        upstream = todo.pop()
        for job in agreed.jobs_after(upstream.name):
            if job.id in found or job.created_at > begun:
                continue
            if ended is None or not _was_added_after(agreed, job, upstream, ended):
                found[job.id] = job
                todo.append(job)
    return found


def _was_added_after(agreed: ClusterState, job: Job, upstream: Job, at: datetime) -> bool:
    """Whether the retained versions show that a job gained its dependency on another after that time."""
    earlier = [it.spec.after for it in agreed.versions.get(job.id, ()) if it.updated_at <= at]
    if not earlier or len(earlier[-1]) >= len(job.spec.after):  # the upstream job may be renamed
        return False
    return all(entry.job != upstream.name for entry in earlier[-1])


def _restricted(whole: WorkflowOutcome, visible: WorkflowOutcome) -> WorkflowOutcome:
    """Return the visible steps with their true results, and with texts that name only visible jobs."""
    true = {step.job_id: step for step in whole.steps}
    steps = []
    for step in visible.steps:
        known = true.get(step.job_id, step)
        steps.append(known._replace(text=step.text if step.result == known.result else ""))
    return WorkflowOutcome(tuple(steps))


def _part(step: StepOutcome, job: Job | None, runs: Sequence[Run], names: Collection[str]) -> Json:
    """Return a step of the view; `names` are the jobs of all steps."""
    group = step.group
    if group is None:
        state = WAITING if step.result == "open" else NOT_STARTED
    else:
        state = str(group.state)
    after = [] if job is None else [entry.job for entry in job.spec.after if entry.job in names]
    return {
        "job": step.job,
        "job_id": step.job_id,
        "state": state,
        "summary": group.text if group is not None and len(group.runs) > 1 else "",
        "is_needed": step.result != "not_needed",
        "after": list(dict.fromkeys(after)),
        "after_mode": "any" if job is None else job.spec.after_mode,
        "text": step.text,
        "runs": [run_json(run) for run in runs],
        "go_on_from": [run.id for run in group.runs if _has_stopped(run)] if group else [],
    }


def _has_stopped(run: Run) -> bool:
    """Whether the flow stopped at a run, and not because of one before it."""
    is_good = run.is_open or run.state is RunState.SUCCEEDED
    return not is_good and run.reason is not Reason.DEPENDENCY_FAILED


def _usual_ms(rows: Iterable[RunSummary]) -> int | None:
    """Return the median of those that succeeded."""
    took = [row["duration_ms"] for row in rows if row["state"] == "succeeded"]
    known = [each for each in took if each is not None]
    return round(median(known)) if len(known) >= _ENOUGH else None

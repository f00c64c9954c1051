"""Flows: what one trigger set off, part by part; and going on from a part that did not succeed."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from graphlib import TopologicalSorter
from statistics import median
from typing import Any, Final, Literal

from croncord.domain.lifecycle import Reason, RunState
from croncord.domain.model import Job
from croncord.domain.preview import iso_utc
from croncord.domain.run import Run
from croncord.domain.run import run_id as id_of_run
from croncord.domain.run_summary import RunSummary
from croncord.domain.validation import environment_errors
from croncord.errors import Conflict, Invalid, NotFound
from croncord.ports import Ledger, RunFilter, Vault
from croncord.service.caller import Caller
from croncord.service.given_files import Files, GivenFilesService
from croncord.service.hidden_jobs import job_in_reach, run_in_reach, text_in_reach
from croncord.service.lookup import job_ids_in_reach, open_runs_of, require_variables, sees
from croncord.service.patterns import PatternChecker
from croncord.service.pending_reason import waits_for
from croncord.service.run_values import run_values
from croncord.service.runs import RunService
from croncord.service.state_client import StateClient
from croncord.service.views import Json, RunView, Time, View, run_json
from croncord.state.flow_commands import ContinueFlow
from croncord.state.state import ClusterState, join_names
from croncord.vitals import NodeReport

ROWS_MAX: Final = 1000
"""So many runs of a flow are told; the newest, by the order of their ids."""
_ENOUGH: Final = 3
"""From so many runs on it is known how long a job usually takes."""
WAITING, NOT_STARTED = "waiting", "not_started"
_BAD: Final = (
    RunState.FAILED,
    RunState.TIMED_OUT,
    RunState.LOST,
    RunState.KILLED,
    RunState.MISSED,
)
_SHOWN: Final = (RunState.RUNNING, RunState.PENDING, *_BAD, RunState.SKIPPED, RunState.SUCCEEDED)
"""Of several runs of a part, that in the first of these states tells how it stands."""
_End = Literal["open", "success", "failure", "none"]
"""How a part ended; none when nothing ran."""


class FlowPart(View, frozen=True, kw_only=True):
    """A step of a workflow: one job and its runs in that workflow."""

    job: str
    job_id: str
    state: str
    """That of its runs: the open one, else the worst. Before it has any `waiting`, or `not_started` when
    it will have none."""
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
    """`running` while something is open, else `succeeded` or `failed`."""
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
        """Return the flow to which a run belongs, as far as the caller sees it."""
        agreed = await self._state_client.read(stale=stale)
        asked = self._runs.row(agreed, caller, run_id)
        rows = self._rows(agreed, caller, self._flow_id(agreed, asked))
        by_job: dict[str, list[Run]] = {}
        for run in rows[:ROWS_MAX]:
            by_job.setdefault(run.job_id, []).append(run)
        jobs = _jobs(agreed, caller, by_job)
        recent = await self._runs.recent(caller, jobs)
        parts = []
        ends: dict[str, _End] = {}
        for job_id in _in_order(jobs, by_job):
            runs = by_job.get(job_id, [])
            part = _part(job_id, jobs.get(job_id), runs, ends)
            waiting = next((run for run in runs if run.state is RunState.PENDING), None)
            if waiting:
                part["text"] = self._waits(agreed, caller, waiting)
            parts.append(part | {"usual_ms": _usual_ms(recent.get(job_id, []))})
        is_open = any(run.is_open for run in rows)
        is_bad = any(end == "failure" for end in ends.values())
        return {
            "flow": asked.flow_id,
            "state": "running" if is_open else "failed" if is_bad else "succeeded",
            "nominal_time": iso_utc(asked.nominal_time),
            "parts": parts,
            "is_more": len(rows) > ROWS_MAX,
        }

    def is_of_several(self, caller: Caller, run_id: str) -> bool:
        """Whether a run belongs to a flow of more than itself, by this node's own copy."""
        agreed = self._state_client.state
        run = self._runs.row(agreed, caller, run_id)
        follow = run.fire_dependents and agreed.jobs_after(run.job)
        return bool(run.flow or follow or len(self._rows(agreed, caller, run.id, limit=2)) > 1)

    async def go_on(
        self,
        caller: Caller,
        run_id: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
    ) -> Json:
        """Run a part that did not succeed again in its flow; what waits for it goes on then.

        Twice for the same run gives the first answer. `environment` takes the place of the run's own,
        `parameters` that of single values.
        """
        agreed = await self._state_client.read()
        run = self._runs.row(agreed, caller, run_id, "run")
        job = agreed.jobs.get(run.job_id)
        if job is None:
            raise NotFound(f"job {run.job!r} was deleted", hint="Recreate the job first.")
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
        if run.target and run.target not in agreed.nodes:
            raise Conflict(
                f"node {run.target} is no longer in the cluster",
                hint="Retry the workflow from a later step.",
            )
        environment = run.environment if environment is None else environment
        require_variables(caller, job, environment)
        if errors := list(environment_errors(environment)):
            raise Invalid(errors)
        files = await self._given_files.of_earlier(run, job.spec, files or {})
        values = await run_values(
            job.spec,
            self._vault,
            environment,
            parameters or {},
            patterns=self._patterns,
            caller=caller,
            kept=run.secrets,
            files=files,
        )
        agreed_row = self._row(agreed, run.id) or run  # with the runs that the caller does not see
        new_id = id_of_run(run.job_id, run.nominal_time, f"continue:{run.id}")
        async with self._given_files.kept_for(new_id, files) as given:
            value = await self._state_client.propose(
                lambda at: ContinueFlow(
                    at=at,
                    by=caller.name,
                    job_id=run.job_id,
                    failed_run=run.id,
                    flow=agreed_row.flow_id,
                    nominal_time=run.nominal_time,
                    environment=values.environment,
                    secrets=values.secrets,
                    given=given,
                    target=run.target,
                    shard_index=run.shard_index,
                    shard_count=run.shard_count,
                    upstream=agreed_row.upstream,
                    joined=agreed_row.joined,
                    fire_dependents=run.fire_dependents,
                )
            )
        return self._runs.started(caller, value)

    def _row(self, agreed: ClusterState, run_id: str) -> Run | None:
        return agreed.open_runs.get(run_id) or self._ledger.get(run_id) or agreed.run(run_id)

    def _flow_id(self, agreed: ClusterState, run: Run) -> str:
        """Return the flow of a run, also when the caller does not see who began it."""
        return (self._row(agreed, run.id) or run).flow_id

    def _rows(
        self, agreed: ClusterState, caller: Caller, flow_id: str, *, limit: int = ROWS_MAX + 1
    ) -> list[Run]:
        """Return the runs of a flow that the caller sees, the newest first."""
        seen = job_ids_in_reach(agreed, caller)
        found = {
            run.id: run
            for run in self._ledger.page(RunFilter(flow=flow_id, job_ids=seen), limit=limit)
        }
        first = self._row(agreed, flow_id)
        if first is not None and (seen is None or first.job_id in seen):
            found[first.id] = first
        found |= {r.id: r for r in open_runs_of(agreed, seen) if r.flow_id == flow_id}
        rows = sorted(found.values(), key=lambda run: (run.decided_at, run.id), reverse=True)
        return [run_in_reach(agreed, self._ledger, caller, run) for run in rows[:limit]]

    def _waits(self, agreed: ClusterState, caller: Caller, run: Run) -> str:
        now, leader = self._state_client.now(), self._state_client.leader()
        step = waits_for(agreed, run, now, leader, self._node_reports())
        return text_in_reach(agreed, self._ledger, caller, step.text)


def _jobs(
    agreed: ClusterState, caller: Caller, by_job: Mapping[str, Sequence[Run]]
) -> dict[str, Job]:
    """Return the jobs of the flow, with those that may follow; they were there when it began."""
    begun = min(run.decided_at for runs in by_job.values() for run in runs)
    found = {job_id: agreed.jobs[job_id] for job_id in by_job if job_id in agreed.jobs}
    todo = [job for job_id, job in found.items() if by_job[job_id][0].fire_dependents]
    while todo and len(found) < ROWS_MAX:
        for job in agreed.jobs_after(todo.pop().name):
            if job.id not in found and job.created_at <= begun:
                found[job.id] = job
                todo.append(job)
    return {
        job.id: job_in_reach(agreed, caller, job) for job in found.values() if sees(caller, job)
    }


def _in_order(jobs: Mapping[str, Job], by_job: Iterable[str]) -> Iterable[str]:
    """Return the ids of the parts, each after those that it runs after."""
    ids = {job.name: job.id for job in jobs.values()}
    graph = {
        job.id: [ids[entry.job] for entry in job.spec.after if entry.job in ids]
        for job in jobs.values()
    }
    return TopologicalSorter({**dict.fromkeys(by_job, ()), **graph}).static_order()


def _part(job_id: str, job: Job | None, runs: Sequence[Run], ends: dict[str, _End]) -> Json:
    """Return a job's part in a flow; `ends` are those of the parts before it, and gets its own."""
    newest = {run.target: run for run in reversed(runs)}
    name = job.name if job is not None else runs[0].job
    was_skipped = bool(runs) and runs[0].reason is Reason.DEPENDENCY_FAILED
    is_due_again = was_skipped and job is not None and _to_come(job, ends)[0] == WAITING
    if runs and not is_due_again:
        worst = min(newest.values(), key=lambda run: _SHOWN.index(run.state))
        state, text = str(worst.state), ""
        ends_as = _end(newest.values())
        if worst.reason is Reason.DEPENDENCY_FAILED and job is not None:
            text = _unmet(job, ends) or text
    else:
        assert job is not None, "a part without runs is a job that may follow"
        state, text = _to_come(job, ends)
        ends_as = "open" if state == WAITING else "none"
    after = [] if job is None else [entry.job for entry in job.spec.after if entry.job in ends]
    ends[name] = ends_as
    return {
        "job": name,
        "job_id": job_id,
        "state": state,
        "after": list(dict.fromkeys(after)),
        "after_mode": "any" if job is None else job.spec.after_mode,
        "text": text,
        "runs": [run_json(run) for run in runs],
        "go_on_from": [run.id for run in newest.values() if _has_stopped(run)],
    }


def _has_stopped(run: Run) -> bool:
    """Whether the flow stopped at a run, and not because of one before it."""
    is_good = run.is_open or run.state is RunState.SUCCEEDED
    return not is_good and run.reason is not Reason.DEPENDENCY_FAILED


def _end(runs: Collection[Run]) -> _End:
    """Return how a job has ended by the newest run of each target."""
    if any(run.is_open for run in runs):
        return "open"
    if any(run.state in _BAD or run.reason is Reason.DEPENDENCY_FAILED for run in runs):
        return "failure"
    return "success" if any(run.state is RunState.SUCCEEDED for run in runs) else "none"


def _wishes(job: Job) -> dict[str, set[str]]:
    """Return how each job that this one names is to end."""
    wishes: dict[str, set[str]] = {}
    for entry in job.spec.after:
        wishes.setdefault(entry.job, set()).add(entry.on)
    return wishes


def _unmet(job: Job, ends: Mapping[str, _End]) -> str:
    """Say which jobs ended otherwise than this one wants; empty for none."""
    ended = {
        name: ends[name]
        for name, on in _wishes(job).items()
        if ends.get(name) in ("success", "failure") and not on & {"always", ends[name]}
    }
    if failed := [name for name, end in ended.items() if end == "failure"]:
        return f"cannot start: {join_names(failed)} did not succeed"
    return f"runs only if {join_names(ended)} fails" if ended else ""


def _to_come(job: Job, ends: Mapping[str, _End]) -> tuple[str, str]:
    """Return the state of a job without a run, and why it has none."""
    wishes = _wishes(job)
    open_ = [name for name in wishes if ends.get(name) == "open"]
    if job.spec.after_mode == "all":
        unmet = _unmet(job, ends)
        never = [name for name in wishes if ends.get(name, "none") == "none"]
        if unmet or never:
            return NOT_STARTED, unmet or f"{join_names(never)} did not run"
    if open_:
        return WAITING, f"waiting for {join_names(open_)}"
    return NOT_STARTED, _unmet(job, ends) or f"{join_names(wishes)} did not run"


def _usual_ms(rows: Iterable[RunSummary]) -> int | None:
    """Return the median of those that succeeded."""
    took = [row["duration_ms"] for row in rows if row["state"] == "succeeded"]
    known = [each for each in took if each is not None]
    return round(median(known)) if len(known) >= _ENOUGH else None

"""The methods of `client.jobs`, `client.runs` and `client.cluster`."""

import asyncio
import builtins
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from datetime import date, datetime
from typing import Literal

from croncord.client.http import Transport
from croncord.client.job_edits import edited_definition
from croncord.client.typed import I, Listing, T
from croncord.client.waiting import wait_for_all_nodes
from croncord.errors import FieldError, Invalid
from croncord.operations import Operation, ReadInput, job_plans, runs
from croncord.operations import jobs as job_ops
from croncord.operations.cluster import GET_CLUSTER, ClusterView
from croncord.text.printable import printable

Names = str | Iterable[str]
Definition = Mapping[str, object]
_log = logging.getLogger("croncord.client")
_SCRIPT_KEPT = (
    "the saved script is kept, because listed jobs have an empty script too; "
    "to run the image without a script, put the definition as a dictionary"
)


def names(given: Names) -> tuple[str, ...]:
    return (given,) if isinstance(given, str) else tuple(given)


class _Resource:
    def __init__(self, connect: Callable[[], AbstractAsyncContextManager[Transport]]) -> None:
        self._connect = connect

    async def _call(
        self,
        operation: Operation[I, T],
        given: I,
        *,
        body: object = None,
        version: int | None = None,
    ) -> T:
        async with self._connect() as transport:
            return (await transport.call(operation, given, body=body, if_match=version)).value

    async def _list(
        self, operation: Operation[I, Listing[T]], given: I, limit: int | None
    ) -> list[T]:
        async with self._connect() as transport:
            return (await transport.call_all(operation, given, at_most=limit)).value


class AsyncJobs(_Resource):
    """Operations on jobs. `job` is a name or an ID."""

    async def list(
        self, *, search: str = "", tag: Names = (), state: Names = (), limit: int | None = None
    ) -> builtins.list[job_ops.JobAnswer]:
        """Return the jobs with all of the tags and any of the states, without their scripts."""
        query = job_ops.JobsQuery(q=search, tag=names(tag), state=names(state))
        return await self._list(job_ops.LIST_JOBS, query, limit)

    async def get(self, job: str) -> job_ops.JobAnswer:
        """Return a job's definition and status."""
        return await self._call(job_ops.GET_JOB, job_ops.JobQuery(job=job))

    async def put(
        self, job: job_ops.JobAnswer | Definition, *, version: int | None = None
    ) -> job_ops.JobAnswer:
        """Save a complete definition, or the changes to a job that you read.

        Raises VersionChanged unless the job is at `version`, where 0 means that it does not exist.
        The default is the version that `job` contains, if any.
        """
        if isinstance(job, job_ops.JobAnswer):
            version = job.version if version is None else version
            async with self._connect() as transport:
                saved = await transport.call(job_ops.GET_JOB, job_ops.JobQuery(job=job.id))
            definition = edited_definition(saved, job, version)
            if job.container and not job.script and definition["script"]:
                _log.warning("job %s: %s", job.name, _SCRIPT_KEPT)
            update = job_ops.JobUpdate(job=job.id, body=definition)
        elif isinstance(name := job.get("name"), str):
            if version is None and isinstance(contained := job.get("version"), int):
                version = contained
            update = job_ops.JobUpdate(job=name, body=dict(job))
        else:
            raise Invalid([FieldError("name", "is required and must be a string")])
        answer = await self._call(job_ops.PUT_JOB, update, version=version)
        _log_script_warnings(answer.name, answer.warnings)
        return answer

    async def delete(self, job: str, *, kill: bool = False, version: int | None = None) -> None:
        """Delete a job. With `kill`, also kill its active runs."""
        await self._call(
            job_ops.DELETE_JOB, job_ops.JobDeletion(job=job, kill=kill), version=version
        )

    async def run(
        self,
        job: str,
        *,
        parameters: Mapping[str, str | int | float | bool] | None = None,
        environment: Mapping[str, str] | None = None,
        node: str = "",
        business_date: date | str = "",
        idempotency_key: str = "",
    ) -> runs.RunView:
        """Start a run without waiting for it. A known `idempotency_key` returns the first run."""
        body = job_ops.RunBody(
            parameters=dict(parameters or {}),
            environment=dict(environment or {}),
            node=node,
            business_date=str(business_date),
            idempotency_key=idempotency_key,
        )
        return await self._call(job_ops.RUN_JOB, job_ops.JobStart(job=job), body=body)

    async def pause(self, job: str) -> job_ops.JobAnswer:
        """Skip the job's scheduled runs until it is resumed."""
        return await self._call(job_ops.PAUSE_JOB, job_ops.JobQuiet(job=job))

    async def resume(self, job: str) -> job_ops.JobAnswer:
        """Run a paused job on its schedule again."""
        return await self._call(job_ops.RESUME_JOB, job_ops.JobRef(job=job))

    async def why(self, job: str, *, at: datetime | None = None) -> job_ops.WhyAnswer:
        """Explain the scheduled run nearest to `at`. A naive time is in the job's time zone."""
        query = job_ops.WhyQuery(job=job, at=at.isoformat() if at else "")
        return await self._call(job_ops.EXPLAIN_JOB, query)

    async def plan(
        self, jobs: Iterable[Definition], *, delete: Names = (), prune: bool = False
    ) -> job_plans.Plan:
        """Return what `apply` would change, and the errors that would prevent it."""
        return await self._call(job_plans.PLAN_JOBS, _plan_request(jobs, delete, prune=prune))

    async def apply(
        self, jobs: Iterable[Definition], *, delete: Names = (), prune: bool = False
    ) -> job_plans.Plan:
        """Save and delete jobs as one change. `prune` deletes all other jobs that you may edit."""
        plan = await self._call(job_plans.APPLY_JOBS, _plan_request(jobs, delete, prune=prune))
        for item in plan.items:
            _log_script_warnings(item.job, item.warnings)
        return plan


def _log_script_warnings(job: str, warnings: Iterable[str]) -> None:
    for warning in filter(job_plans.is_script_warning, warnings):
        _log.warning("job %s: %s", job, printable(warning))


def _plan_request(
    jobs: Iterable[Definition], delete: Names, *, prune: bool
) -> job_plans.PlanRequest:
    definitions = tuple(dict(it) for it in jobs)
    desired = job_plans.DesiredJobs(jobs=definitions, delete=names(delete), prune=prune)
    return job_plans.PlanRequest(body=desired)


class AsyncRuns(_Resource):
    """Operations on runs. `run` is a run ID."""

    async def list(
        self,
        *,
        job: str = "",
        state: Names = (),
        since: datetime | None = None,
        until: datetime | None = None,
        limit: int | None = None,
    ) -> builtins.list[runs.RunView]:
        """Return runs by scheduled time, newest first. A naive time is in the local time zone."""
        query = runs.RunsQuery(job=job, state=names(state), since=since, until=until)
        return await self._list(runs.LIST_RUNS, query, limit)

    async def get(self, run: str) -> runs.RunWithOutcome:
        """Return a run, with the `outcome` of its job on all nodes and for all items."""
        return await self._call(runs.GET_RUN, runs.RunQuery(run=run))

    async def wait(self, run: str, *, timeout_seconds: float | None = None) -> runs.RunWithOutcome:
        """Wait for all attempts, nodes and items, and return the run that decides `outcome.state`.

        Raises TimeoutError after `timeout_seconds`. The run then continues.
        """
        try:
            async with self._connect() as transport, asyncio.timeout(timeout_seconds):
                return (await wait_for_all_nodes(transport, run)).value
        except TimeoutError:
            raise TimeoutError(f"run {run} has no result after {timeout_seconds} s") from None

    async def output(
        self,
        run: str,
        *,
        stream: Literal["stdout", "stderr"] | None = None,
        attempt: int | None = None,
        tail: int | None = None,
    ) -> str:
        """Return the logs so far, by default of the latest attempt. Invalid UTF-8 is replaced."""
        query = runs.LogQuery(run=run, stream=stream or "", attempt=attempt, tail=tail)
        return (await self._call(runs.GET_LOG, query)).decode(errors="replace")

    async def kill(
        self, run: str, *, grace_seconds: int | None = None, group: bool = False
    ) -> runs.RunView:
        """Request that a run, or its whole run group, be killed. This does not wait for the end."""
        body = runs.KillBody(grace_seconds=grace_seconds, group=group)
        return await self._call(runs.KILL_RUN, runs.RunKill(run=run, body=body))


class AsyncCluster(_Resource):
    """Operations on the cluster."""

    async def status(self) -> ClusterView:
        """Return the leader, the nodes and the health of the cluster."""
        return await self._call(GET_CLUSTER, ReadInput())

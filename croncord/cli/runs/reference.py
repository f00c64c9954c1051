"""The RUN argument: a run ID, or the name of a job, which stands for one of its runs."""

import argparse
import re
import shlex
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final, Literal, NamedTuple

from croncord.cli import format as fmt
from croncord.cli.calling import Call, connected
from croncord.cli.output import note
from croncord.cli.parser import Handler
from croncord.client.http import Transport
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.domain.runs.status import BROKEN_STATES
from croncord.errors import Conflict, NotFound
from croncord.operations.jobs import GET_JOB, JobQuery, LastRun
from croncord.operations.runs import GET_RUN, LIST_RUNS, RunQuery, RunsQuery, RunView
from croncord.text.timestamps import iso_utc

Which = Literal["newest", "newest started", "newest finished"]

_RUN_ID: Final = re.compile(r"0[0-9a-v]{23}")
_EXECUTED: Final = (RunState.SUCCEEDED, RunState.KILLED, *BROKEN_STATES)
_LISTED_MAX: Final = 10
_REPORTED_WITHIN: Final = timedelta(seconds=5)
_LOST_MAX: Final = 1000
"""The cluster accepts kills for this many lost runs."""


class _Job(NamedTuple):
    """An existing or a deleted job."""

    id: str
    name: str
    last_run: LastRun | RunView | None
    running: int


def add_run_argument(parser: argparse.ArgumentParser, which: str = "newest") -> None:
    parser.add_argument("run", metavar="RUN|JOB", help=f"run ID, or a job name for its {which} run")


def with_run(call: Call, which: Which = "newest") -> Handler:
    """Like `connected`, but first replaces a job name in `args.run` with a run ID."""

    async def resolved(client: Transport, args: argparse.Namespace) -> int | None:
        args.run = await find_run(client, args.run, which)
        return await call(client, args)

    return connected(resolved)


async def find_run(client: Transport, ref: str, which: Which) -> str:
    """Return the run ID that `ref` stands for. For a job, print which run that is."""
    if _RUN_ID.fullmatch(ref):
        return ref
    job = await _job(client, ref)
    run_id = await _choose(client, job, which)
    if run_id is None:
        await _raise_if_expired(client, job)
        raise _no_run(job, f"{which} run".removeprefix("newest "))
    try:
        run = (await client.call(GET_RUN, RunQuery(run=run_id))).value
    except NotFound:
        await _raise_if_expired(client, job)
        raise
    note(f"Using the {which} run of {fmt.cell(job.name)}: {_describe(run)}")
    if (last := job.last_run) and last.nominal_time > run.nominal_time:
        note(f"A later run exists: {last.id} ({last.state.replace('_', ' ')}).")
    if run.shard_count > 1:
        note(
            f"This run covers one of {run.shard_count} {'items' if run.item else 'nodes'}. {_history_hint(job)}"
        )
    elif job.running > (run.state in OPEN_STATES):
        note(f"The job has {fmt.plural(job.running, 'active run')}. {_history_hint(job)}")
    return run.id


async def _raise_if_expired(client: Transport, job: _Job) -> None:
    query = RunsQuery(job=job.id, skipped="none")
    if notice := (await client.call(LIST_RUNS, query)).value.retention:
        raise NotFound(f"job {job.name!r} has no retained run", hint=notice.message)


async def find_active_runs(client: Transport, ref: str, *, several: bool) -> list[str]:
    """Return a run ID, or the active runs of a job, queued ones first so that none takes over.

    A job's name also selects a lost run on an unreachable node, whose script may still be running.
    """
    if _RUN_ID.fullmatch(ref):
        return [ref]
    job = await _job(client, ref)
    active = await _runs(client, job.id, OPEN_STATES)
    runs = [run for run in active if run.reason != "unreported"]
    if several or not runs:
        runs += await _runs_on_down_nodes(client, job)
    # An unreported run cannot be killed. It goes last, so that the refusal spares no other run.
    runs += await _unreported_run(client, job, active, is_alone=not runs)
    if not runs:
        raise _no_run(job, "active run")
    if len(runs) > 1 and not several:
        for run in runs[:_LISTED_MAX]:
            note(f"  {_describe(run)}")
        raise Conflict(
            f"job {job.name!r} has {len(runs)} active runs", hint="Pass one run ID, or add --all."
        )
    runs.sort(key=lambda run: (run.reason == "unreported", run.state != RunState.PENDING))
    return [run.id for run in runs]


async def _unreported_run(
    client: Transport, job: _Job, active: list[RunView], *, is_alone: bool
) -> list[RunView]:
    """Return one run whose node is silent, if any. A healthy node's next run counts only alone."""
    if job.last_run and job.last_run.reason == "unreported":
        return [(await client.call(GET_RUN, RunQuery(run=job.last_run.id))).value]
    overdue = iso_utc(datetime.now(UTC) - _REPORTED_WITHIN)
    unreported = (it for it in active if it.reason == "unreported")
    return [it for it in unreported if is_alone or it.due_at < overdue][:1]


async def _runs_on_down_nodes(client: Transport, job: _Job) -> list[RunView]:
    """Return the lost runs whose scripts may still be running."""
    query = RunsQuery(job=job.id, state=(RunState.LOST.value,), reason=("node_down",))
    lost = (await client.call_all(LIST_RUNS, query, at_most=_LOST_MAX)).value
    details = [(await client.call(GET_RUN, RunQuery(run=it.id))).value for it in lost]
    return [it for it in details if it.node_warning]


async def find_active_group(client: Transport, ref: str) -> str:
    """Return a run ID, or a run of the job's only active group."""
    if _RUN_ID.fullmatch(ref):
        return ref
    job = await _job(client, ref)
    groups = {it.group: it for it in await _runs(client, job.id, OPEN_STATES) if it.group}
    if not groups:
        raise _no_run(job, "active group")
    if len(groups) > 1:
        raise Conflict(
            f"job {job.name!r} has {len(groups)} active groups",
            hint="Pass the ID of a run in the group, or use --all instead of --group.",
        )
    return groups.popitem()[1].id


async def _choose(client: Transport, job: _Job, which: Which) -> str | None:
    """Prefer a running run, then a queued one, then the worst node of the last result."""
    last = job.last_run
    if which == "newest finished":
        return last.id if last else None
    active = await _runs(client, job.id, OPEN_STATES) if job.running else []
    running = [run for run in active if run.state == RunState.RUNNING or run.attempt > 1]
    queued = [run for run in active if which == "newest" and not run.is_later]
    if current := running or queued:
        return current[0].id
    if which == "newest":
        return last.id if last else next((run.id for run in reversed(active)), None)
    executed = [
        run for run in await _runs(client, job.id, _EXECUTED, at_most=100) if run.started_at
    ]
    if not executed:
        return None
    newest = (await client.call(GET_RUN, RunQuery(run=executed[0].id))).value
    worst = newest.outcome.run
    started = (await client.call(GET_RUN, RunQuery(run=worst))).value.started_at
    return worst if started else newest.id


async def _job(client: Transport, ref: str) -> _Job:
    try:
        job = (await client.call(GET_JOB, JobQuery(job=ref))).value
    except NotFound as error:
        if deleted := await _deleted_job(client, ref):
            return deleted
        raise NotFound(
            f"run or job {ref!r} not found", hint=f"A run ID has 24 characters. {error.hint}"
        ) from None
    return _Job(job.id, job.name, job.last_run, job.running)


async def _deleted_job(client: Transport, ref: str) -> _Job | None:
    """Find a deleted job by its runs. Of several with this name, prefer one that still runs."""
    active = await _runs(client, ref, OPEN_STATES)
    executed = await _runs(client, active[0].job_id if active else ref, _EXECUTED, at_most=1)
    newest = next(iter(active or executed), None)
    if newest is None:
        return None
    note(f"note: job {fmt.cell(newest.job)} is deleted")
    running = sum(run.job_id == newest.job_id for run in active)
    return _Job(newest.job_id, newest.job, next(iter(executed), None), running)


async def _runs(
    client: Transport, job: str, states: Iterable[RunState], *, at_most: int | None = None
) -> list[RunView]:
    """Return the runs, newest first."""
    query = RunsQuery(job=job, state=tuple(it.value for it in sorted(states)))
    return list((await client.call_all(LIST_RUNS, query, at_most=at_most)).value)


def _describe(run: RunView) -> str:
    where = f" on {fmt.cell(node)}" if (node := run.node or run.target) else ""
    when = fmt.relative(run.started_at or run.nominal_time, datetime.now(UTC))
    return f"{run.id} ({run.state.replace('_', ' ')}{where}, {when})"


def _no_run(job: _Job, kind: str) -> NotFound:
    return NotFound(f"job {job.name!r} has no {kind}", hint=_history_hint(job))


def _history_hint(job: _Job) -> str:
    return f"List all runs with `croncord job history {fmt.printable(shlex.quote(job.name))}`."

"""Conversion of jobs in the replicated state to their API form."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum
from functools import cache
from typing import TypeVar

import msgspec
from msgspec.structs import asdict, astuple

from croncord.domain.fields import write_fields, write_sparse
from croncord.domain.jobs.result import JobResult
from croncord.domain.model import Job, JobSpec, script_sha256
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import group_outcome
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import describe_states
from croncord.operations import Json
from croncord.operations.job_definition import JobDefinition
from croncord.operations.jobs import (
    JobAnswer,
    JobProblem,
    LastRun,
    ManagedBy,
    MuteView,
    NextPing,
    PlacementView,
)
from croncord.service.jobs.heartbeats import next_ping
from croncord.service.jobs.next_allowed_time import next_manual_run
from croncord.service.problems.kinds import JOB_STATE_KINDS, label_of
from croncord.service.problems.problem import Problem
from croncord.state.failures.reading import unacknowledged_count
from croncord.state.notifications.outbox import MUTES
from croncord.state.quiet.table import pause_details
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none, iso_utc

_Definition = TypeVar("_Definition", bound=JobDefinition)


class _Script(StrEnum):
    EMPTY = ""
    """msgspec would omit a plain "" as the default, but clients expect `script` outside lists."""


def spec_json(spec: JobSpec, *, script: bool = True) -> Json:
    """Return the job definition in request format."""
    fields = write_sparse(spec) | _times_json(spec)
    fields["tags"] = list(spec.tags)
    fields["target"]["nodes"] = list(spec.target.nodes)
    fields["calendars"], fields["secrets"] = list(fields["calendars"]), list(fields["secrets"])
    fields["after"], fields["locks"] = list(fields["after"]), list(fields["locks"])
    if "parameters" in fields:
        fields["parameters"] = [
            {**it, "choices": list(it["choices"])} for it in fields["parameters"]
        ]
    if not script:
        del fields["script"]
    return fields


def _times_json(spec: JobSpec) -> Json:
    return {
        "schedule": spec.schedule[0] if len(spec.schedule) == 1 else list(spec.schedule),
        "start_at": iso_or_none(spec.start_at),
        "end_at": iso_or_none(spec.end_at),
    }


def job_state(state: ClusterState, job: Job) -> str:
    """Return `paused`, `running`, `waiting`, or the state of the last run."""
    return "paused" if job.spec.paused else busy_state(state, job.id) or _last_state(state, job.id)


def busy_state(state: ClusterState, job_id: str) -> str:
    """Return `running` or `waiting` if the job has such a run. Reads no queued runs.

    A node that has not reported may be running it too, which makes it `lost`.
    """
    if job_id in state.failures.silent_counts:
        return "lost"
    if state.count_runs(job_id) == len(state.later_runs(job_id)):
        return ""
    is_running = any(run.state is RunState.RUNNING for run in state.runs_with_node(job_id))
    return "running" if is_running else "waiting"


def _last_state(state: ClusterState, job_id: str) -> str:
    return state.last_state(job_id) or "waiting"


def _last_run(result: JobResult, active: Iterable[Run], open_failures: int) -> LastRun | None:
    worst = result.worst
    if worst is None:
        return None
    others = [run for run in active if run.target and run.nominal_time == worst.nominal_time]
    if worst.state is not RunState.SUCCEEDED or not others:
        return LastRun.of(worst, summary=result.text, open_failures=open_failures)
    group = group_outcome(others)
    summary = describe_states([run.state for run in others], group.run.shard_count)
    return LastRun.of(group.run, summary=summary, open_failures=open_failures)


def job_definition(spec: JobSpec, *, script: bool = True) -> JobDefinition:
    """Convert only the fields that are set: the others would be most of a long list's cost."""
    defaults, converted = _blank_job()
    fields = {
        name: write_sparse(it) if isinstance(it, msgspec.Struct) else write_fields(it)
        for name, it, default in zip(spec.__struct_fields__, astuple(spec), defaults, strict=True)
        if it is not default and it != default and name != "script"
    }
    definition = msgspec.convert(converted | fields | _times_json(spec), JobDefinition)
    return with_script(definition, spec) if script else definition


@cache
def _blank_job() -> tuple[tuple[object, ...], Json]:
    """Return the values of a definition that sets nothing, and their API form by name."""
    spec = JobSpec(name="", script="")
    return astuple(spec), asdict(msgspec.convert(spec_json(spec, script=False), JobDefinition))


def with_script(definition: _Definition, spec: JobSpec) -> _Definition:
    return msgspec.structs.replace(definition, script=spec.script or _Script.EMPTY)


def run_stamp(state: ClusterState, job_id: str) -> tuple[object, ...]:
    """Return a cache stamp for the job's result and active runs."""
    result: object = state.results.stamp(job_id)
    if result is None and job_id in state.recent:  # see `result_of`
        result = (state.recent.stamp(job_id), state.nodes.digest, state.secrets.digest)
    result = result, job_id in state.failures.silent_counts
    if job_id not in state.jobs_with_runs():
        return state.level, result
    return state.level, result, [state.open_runs.stamp(it.id) for it in state.runs_of_job(job_id)]


def job_view(
    job: Job,
    definition: JobDefinition,
    state: ClusterState,
    *,
    next_run: datetime | None,
    managed_by: ManagedBy | None,
    problems: Iterable[Problem],
    where: PlacementView | None = None,
) -> JobAnswer:
    """Add the job's status to its definition."""
    runs = [run for run in state.runs_of_job(job.id) if not run.is_later]
    pause = pause_details(state, job.id)
    mute = MUTES.of(state).get(job.id)
    ping = next_ping(state, job)
    return JobAnswer(
        **asdict(definition),
        id=job.id,
        version=job.version,
        state=job_state(state, job),
        next_run=iso_or_none(
            min(filter(None, (next_run, next_manual_run(state, job))), default=None)
        ),
        last_run=_last_run(state.result_of(job.id), runs, unacknowledged_count(state, job)),
        running=len(runs),
        unreported_runs=sum(it.is_unreported for it in runs),
        created_at=iso_utc(job.created_at),
        updated_at=iso_utc(job.updated_at),
        updated_by=job.updated_by,
        script_sha256=script_sha256(job.spec.script),
        script_bytes=len(job.spec.script.encode()),
        placement=where,
        managed_by=managed_by,
        problems=[
            JobProblem(kind=it.kind, label=label_of(it))
            for it in problems
            if it.kind in JOB_STATE_KINDS
        ],
        next_ping=NextPing(at=iso_utc(ping.at), late_at=iso_utc(ping.late_at)) if ping else None,
        unconfirmed_nodes=state.delegations.unconfirmed_nodes(job.id),
        pause_note=pause.note,
        paused_until=iso_or_none(pause.until),
        mute=MuteView.of(mute) if mute else None,
    )

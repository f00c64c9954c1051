"""API schemas for jobs, and `View`, the base class of all response schemas.

The classes are the interface; `croncord.web.api.openapi` publishes them. Times are text with
milliseconds and `Z`.
"""

from collections import Counter
from collections.abc import Iterable
from datetime import datetime
from typing import Final

from croncord.domain.feature_level import drop_unset
from croncord.domain.fields import write_fields
from croncord.domain.jobs.result import JobResult
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import Job, JobSpec, script_sha256
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import describe_states, group_outcome
from croncord.domain.runs.record import Run
from croncord.operations import Json, Time, View
from croncord.service.jobs.next_allowed_time import next_manual_run
from croncord.state.state import ClusterState

Rows = list[Json]


_LISTED_MAX: Final = 500


class LastRun(View, frozen=True, kw_only=True):
    """The outcome of a job's newest due time with a finished run.

    If the job ran on several nodes, this is the run with the worst result, and `summary` is a text
    such as "failed on 1 of 4 nodes". While the finished runs have all succeeded and other nodes
    are still active, it is one of the active runs.
    """

    id: str
    state: str
    summary: str
    nominal_time: Time
    finished_at: Time | None
    exit_code: int | None


class PlacementView(View, frozen=True, kw_only=True):
    """The nodes that can currently run a job.

    `matching` lists the nodes that match the job's target. `available` lists the matching nodes
    that are up, are not draining and have free capacity.
    """

    matching: list[str]
    available: list[str]
    total: int
    """Number of nodes in the cluster."""
    text: str


class JobFacts(View, frozen=True, kw_only=True):
    """Read-only fields that the cluster adds to a job definition."""

    id: str
    version: int
    state: str
    """`paused`, `running`, `waiting`, or the state of the last run."""
    next_run: Time | None
    """The next scheduled time that its calendars allow, or an earlier delayed manual run."""
    last_run: LastRun | None
    running: int
    """Number of active (queued or running) runs."""
    created_at: Time
    updated_at: Time
    updated_by: str
    script_sha256: str
    script_bytes: int
    placement: PlacementView | None
    """Null in lists."""


def iso(instant: datetime | None) -> str | None:
    return None if instant is None else iso_utc(instant)


def spec_json(spec: JobSpec, *, script: bool = True) -> Json:
    """Return the job definition in request format."""
    fields: Json = write_fields(spec)
    drop_unset(spec, fields)
    fields["schedule"] = spec.schedule[0] if len(spec.schedule) == 1 else list(spec.schedule)
    fields["tags"], fields["target"]["nodes"] = list(spec.tags), list(spec.target.nodes)
    fields["calendars"], fields["secrets"] = list(fields["calendars"]), list(fields["secrets"])
    fields["after"], fields["locks"] = list(fields["after"]), list(fields["locks"])
    if "parameters" in fields:
        fields["parameters"] = [
            {**it, "choices": list(it["choices"])} for it in fields["parameters"]
        ]
    fields["start_at"], fields["end_at"] = iso(spec.start_at), iso(spec.end_at)
    if not script:
        del fields["script"]
    return fields


def job_state(state: ClusterState, job: Job) -> str:
    """Return `paused`, `running`, `waiting`, or the state of the last run."""
    return "paused" if job.spec.paused else _busy_state(state, job.id) or _last_state(state, job.id)


def _busy_state(state: ClusterState, job_id: str) -> str:
    """Return `running` or `waiting` if the job has such a run. Reads no queued runs."""
    if state.count_runs(job_id) == len(state.later_runs(job_id)):
        return ""
    is_running = any(run.state is RunState.RUNNING for run in state.active_runs(job_id))
    return "running" if is_running else "waiting"


def _last_state(state: ClusterState, job_id: str) -> str:
    return state.last_state(job_id) or "waiting"


def _last_run(result: JobResult, active: Iterable[Run]) -> LastRun | None:
    worst = result.worst
    if worst is None:
        return None
    others = [run for run in active if run.target and run.nominal_time == worst.nominal_time]
    if worst.state is not RunState.SUCCEEDED or not others:
        return LastRun.of(worst, summary=result.text)
    group = group_outcome(others)
    summary = describe_states([run.state for run in others], group.run.shard_count)
    return LastRun.of(group.run, summary=summary)


def count_states(state: ClusterState, job_ids: frozenset[str] | None) -> dict[str, int]:
    """Return how many of these jobs, or of all jobs for None, are in each state."""
    counted = state.jobs if job_ids is None else job_ids
    counts = Counter(
        state.last_states if job_ids is None else filter(None, map(state.last_state, job_ids))
    )
    counts["waiting"] += len(counted) - counts.total()
    busy = {job_id: _busy_state(state, job_id) for job_id in state.jobs_with_runs()}
    busy |= dict.fromkeys(state.paused_jobs, "paused")
    busy_ids = [job_id for job_id in busy if busy[job_id] and job_id in counted]
    counts.update(busy[job_id] for job_id in busy_ids)
    counts -= Counter(_last_state(state, job_id) for job_id in busy_ids)
    return dict(counts)


class ListedSpecs:
    """Cache of job definitions for lists, which reload whenever one of their jobs runs."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[JobSpec, Json]] = {}

    def of(self, job: Job) -> Json:
        """Return the definition without its script. Do not modify the result."""
        known = self._known.get(job.id)
        if known is None or known[0] is not job.spec:
            if len(self._known) >= _LISTED_MAX:
                self._known.clear()
            known = self._known[job.id] = job.spec, spec_json(job.spec, script=False)
        return known[1]


def facts_json(
    job: Job, state: ClusterState, *, next_run: datetime | None, where: PlacementView | None = None
) -> Json:
    """Return the `JobFacts` fields, which responses merge with the job definition."""
    runs = [run for run in state.runs_of_job(job.id) if not run.is_later]
    facts = JobFacts.of(
        job,
        state=job_state(state, job),
        next_run=iso(min(filter(None, (next_run, next_manual_run(state, job))), default=None)),
        last_run=_last_run(state.result_of(job.id), runs),
        running=len(runs),
        script_sha256=script_sha256(job.spec.script),
        script_bytes=len(job.spec.script.encode()),
        placement=where,
    )
    added: Json = write_fields(facts)
    return added

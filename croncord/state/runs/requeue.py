# Replicated state: CONTRIBUTING.md says how to change it.
"""Requeues unclaimed runs that have no usable node; see `croncord.scheduler.stranded`."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import WITHOUT_NODE
from croncord.domain.runs.record import Run
from croncord.state.command import LeaderCommand, Part
from croncord.state.runs.starting import with_version
from croncord.state.state import ClusterState, Outcome

_BEFORE_EDIT: Final = "before the job was edited: "


class Requeue(Part, frozen=True, kw_only=True):
    run_id: str
    attempt: int
    job_version: int
    """The run's own version, or the job's current one."""


class RequeueRuns(LeaderCommand[None], frozen=True, kw_only=True, tag="RequeueRuns"):
    """Take unclaimed runs off their nodes, which frees their locks, and set their job version."""

    runs: tuple[Requeue, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for entry in self.runs:
            run = state.open_runs.get(entry.run_id)
            if run is None or not run.is_withdrawable or run.attempt != entry.attempt:
                continue
            job = state.jobs.get(run.job_id)
            if entry.job_version == run.job_version:
                state.put_run(run.unassigned())
            elif job is not None and job.version == entry.job_version:
                state.put_run(_moved(run, job))
                state.prune_versions(job.id)
        return Outcome()

    def affected_run_ids(self) -> Iterable[str]:
        return (entry.run_id for entry in self.runs)


def _moved(run: Run, job: Job) -> Run:
    if run.reason in WITHOUT_NODE and run.detail:  # it names the previous nodes
        run = replace(run, detail=_BEFORE_EDIT + run.detail.removeprefix(_BEFORE_EDIT))
    return with_version(run.unassigned(), job)

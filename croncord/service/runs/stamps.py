"""Stamps and sizes for cached values that are derived from run records."""

from collections.abc import Hashable, Iterable, Sequence
from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.runs.record import Run
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.cache import Cache
from croncord.state.state import ClusterState

_RUN_BYTES: Final = 1200
"""A decoded run without its texts."""


def job_runs_stamp(state: ClusterState, run_history: RunHistory, job_id: str) -> Hashable:
    """Return a value that changes with a job's active runs and its records."""
    return run_history.revision(job_id), _active_stamp(state, state.runs_of_job(job_id))


def workflow_stamp(state: ClusterState, run_history: RunHistory, flow_id: str) -> Hashable:
    """Return a value that changes with the runs of a workflow run, its failures and its jobs."""
    return (
        run_history.revision(flow_id),
        _active_stamp(state, state.runs_of_flow(flow_id)),
        state.has_finished_run(flow_id),  # the state can have a first run that the history lacks
        state.failures.owed_in(flow_id),
        state.definitions_stamp,
        state.definitions_digest,
    )


def has_records_since(cache: Cache, run_history: RunHistory, job_id: str, at: datetime) -> bool:
    """Whether a record of the job is scheduled for that time or later. If not, time changes nothing."""
    newest = cache.get(
        ("newest record", job_id),
        run_history.revision(job_id),
        lambda: [run.nominal_time for run in run_history.page(RunFilter(job_id=job_id), limit=1)],
        size=0,
    )
    return bool(newest) and newest[0] >= at


def runs_bytes(runs: Sequence[Run]) -> int:
    """Estimate the memory that these runs take."""
    return _RUN_BYTES * len(runs) + len(msgspec.msgpack.encode(runs))


def _active_stamp(state: ClusterState, runs: Iterable[Run]) -> int:
    return sum(state.open_runs.stamp(run.id) or 0 for run in runs)

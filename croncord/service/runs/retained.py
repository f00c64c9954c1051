"""Since when the run history is complete, and the notice for a query that reaches further back."""

from collections.abc import Collection
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.retention import Cutoff
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.protocol.ports import RunHistory
from croncord.state.cluster.retention import retention_limits
from croncord.state.state import ClusterState

FINISHED: Final = frozenset(RunState) - OPEN_STATES
STARTED: Final = FINISHED - {RunState.SKIPPED, RunState.MISSED}


def complete_since(
    state: ClusterState,
    history: RunHistory,
    job_id: str,
    now: datetime,
    states: Collection[RunState] = FINISHED,
) -> Cutoff | None:
    """Return since when a job's records in these states are complete; None if none was deleted.

    Each retention pass notes what it deletes, so the result stays true after a limit is raised.
    """
    if noted := history.cutoffs.of(job_id, states):
        return noted
    # Releases before 0.6.0 noted nothing, and also deleted the last run.
    days = retention_limits(state, job_id).days
    expired = now - timedelta(days=days)
    for run in state.result_of(job_id).entries.values():
        if run.state in states and run.nominal_time < expired and history.get(run.id) is None:
            return Cutoff(expired, "days", days)
    return None

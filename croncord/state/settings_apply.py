# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for cluster settings."""

from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import Reason
from croncord.state.commands import InitCluster, PauseCluster, SetLabelLimits
from croncord.state.endings import skip_pending
from croncord.state.state import ClusterState, Outcome, refuse


def set_label_limits(state: ClusterState, command: SetLabelLimits) -> Outcome:
    """Replace all label limits."""
    if any(limit < 0 for limit in command.limits.values()):
        return refuse("invalid", "must be 0 or more", "limits")
    state.label_limits.clear()
    for label in sorted(command.limits):
        state.label_limits[label] = command.limits[label]
    return Outcome(dict(command.limits))


def pause_cluster(state: ClusterState, command: PauseCluster) -> Outcome:
    """Pause or resume the cluster. Pausing skips runs that are scheduled but not yet claimed."""
    state.paused = command.paused
    if not command.paused:
        return Outcome(False)
    waiting = [run for run in state.open_runs.values() if gates_of(run).cluster_pause == "stops"]
    return Outcome(True, rows=tuple(skip_pending(state, waiting, Reason.CLUSTER_PAUSED, command)))


def init_cluster(state: ClusterState, command: InitCluster) -> Outcome:
    """Set the cluster ID and session key, unless they are already set."""
    if not state.cluster_id:
        state.cluster_id = command.cluster_id
        state.session_key = command.session_key
    return Outcome(state.cluster_id)

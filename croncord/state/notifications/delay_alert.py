# Replicated state: CONTRIBUTING.md says how to change it.
"""Raises and clears the cluster delay alert; see `croncord.domain.notifications.delay_alert`."""

from datetime import datetime

from croncord.domain.notifications.delay_alert import delayed_at
from croncord.domain.notifications.model import Notification
from croncord.domain.runs.record import Run
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.state import ClusterState
from croncord.state.tables.notify_tables import NOTIFY_KEY


def record_delay(state: ClusterState, run: Run, now: datetime) -> None:
    """Count a finished run if the cluster delayed it."""
    at = delayed_at(run)
    if at is None or _waited_for_its_node(state, run):
        return
    before = state.cluster_delays
    after = before.with_delay(at, now)
    if after != before:
        state.delays[NOTIFY_KEY] = after
    if after.alerted_at != before.alerted_at:
        notify_cluster(
            state, Notification(kind="delayed", at=now, since=after.minutes[0]), "delayed", now
        )


def _waited_for_its_node(state: ClusterState, run: Run) -> bool:
    """Whether the run's node came back after the run was due, as in a rolling restart."""
    node = state.nodes.get(run.node or "")
    if node is None or run.started_at is None:
        return False
    return run.due_at < node.changed_at <= run.started_at


def end_delay_alert(state: ClusterState, now: datetime) -> None:
    """End the alert, unless another run was delayed since the leader decided that."""
    if state.cluster_delays.has_ended(now):
        del state.delays[NOTIFY_KEY]
        notify_cluster(state, Notification(kind="on_time", at=now), "on_time", now)

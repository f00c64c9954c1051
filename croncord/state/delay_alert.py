# Replicated state: CONTRIBUTING.md says how to change it.
"""Raises and clears the cluster delay alert; see `croncord.domain.notifications.delay_alert`."""

from datetime import datetime

from croncord.domain.notifications.delay_alert import delayed_at
from croncord.domain.notifications.model import Notice
from croncord.domain.runs.record import Run
from croncord.state.alerts import notify_cluster
from croncord.state.notify_commands import RaiseAlarms
from croncord.state.notify_tables import NOTIFY_KEY
from croncord.state.state import ClusterState


def record_delay(state: ClusterState, run: Run, now: datetime) -> None:
    """Count a finished run if the cluster delayed it."""
    at = delayed_at(run) if state.level >= 4 else None
    if at is None:
        return
    before = state.cluster_delays
    after = before.with_delay(at, now)
    if after != before:
        state.delays[NOTIFY_KEY] = after
    if after.alerted_at != before.alerted_at:
        notify_cluster(
            state, Notice(kind="delayed", at=now, since=after.minutes[0]), "delayed", now
        )


def end_delay_alert(state: ClusterState, command: RaiseAlarms) -> None:
    """End the alert if the leader asks for that, unless another run was delayed meanwhile."""
    now = command.at
    if command.ends_delay_alert and state.cluster_delays.has_ended(now):
        del state.delays[NOTIFY_KEY]
        notify_cluster(state, Notice(kind="on_time", at=now), "on_time", now)

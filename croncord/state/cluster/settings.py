# Replicated state: CONTRIBUTING.md says how to change it.
"""Cluster settings: identity, pause and label limits."""

from collections.abc import Iterable

from croncord.domain.model import Instant
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import Reason
from croncord.state.command import AuditText, Command, Event
from croncord.state.quiet.table import CLUSTER, audit_detail, clear_pause_details, set_pause_details
from croncord.state.runs.after_end import update_all_next_due
from croncord.state.runs.endings import skip_pending
from croncord.state.runs.holds import follow_pauses
from croncord.state.state import ClusterState, Outcome, refuse


class SetLabelLimits(Command[dict[str, int]], frozen=True, kw_only=True, tag="SetLabelLimits"):
    """Replace the concurrency limits per label, such as `gpu=a100`, across all its nodes."""

    limits: dict[str, int]

    def apply(self, state: ClusterState) -> Outcome[dict[str, int]]:
        """Replace all label limits."""
        if any(limit < 0 for limit in self.limits.values()):
            return refuse("invalid", "must be 0 or more", "limits")
        state.label_limits.clear()
        for label in sorted(self.limits):
            state.label_limits[label] = self.limits[label]
        return Outcome(dict(self.limits))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        limits = ", ".join(f"{label} {limit}" for label, limit in sorted(self.limits.items()))
        return AuditText("cluster.label-limits", "cluster", limits or "no limits")


class PauseCluster(Command[bool], frozen=True, kw_only=True, tag="PauseCluster"):
    """Pause or resume the cluster. A pause holds pending runs and skips new scheduled ones."""

    paused: bool
    until: Instant | None = None
    """Replaces the end time of an existing pause, also with None."""
    note: str = ""

    def apply(self, state: ClusterState) -> Outcome[bool]:
        state.paused = self.paused
        if self.paused:
            set_pause_details(state, CLUSTER, self.until, self.note)
        else:
            clear_pause_details(state, CLUSTER)
        update_all_next_due(state, self.at)
        runs = [
            run
            for run in state.open_runs.values()
            if gates_of(run).cluster_pause in ("stops", "holds")
        ]
        runs = follow_pauses(state, runs, self.at)
        rows = skip_pending(state, runs, Reason.CLUSTER_PAUSED, self) if self.paused else []
        return Outcome(self.paused, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "cluster.pause" if self.paused else "cluster.resume"
        return AuditText(action, "cluster", audit_detail(self.until, self.note))

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "cluster", "change": "paused" if self.paused else "resumed"}]


class InitCluster(Command[str], frozen=True, kw_only=True, tag="InitCluster"):
    """Set the cluster ID and session key. Only the first such command takes effect."""

    cluster_id: str
    session_key: bytes

    def apply(self, state: ClusterState) -> Outcome[str]:
        """Set the cluster ID and session key, unless they are already set."""
        if not state.cluster_id:
            state.cluster_id = self.cluster_id
            state.session_key = self.session_key
        return Outcome(state.cluster_id)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("cluster.found", "cluster", self.cluster_id)

# Replicated state: CONTRIBUTING.md says how to change it.
"""Kills all members of a run group."""

from collections.abc import Iterable

from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.reconnecting import may_still_run
from croncord.state.state import ClusterState, Outcome, refuse


class KillGroup(Command[int], frozen=True, kw_only=True, tag="KillGroup"):
    """Cancel a group's queued members and kill its running ones."""

    job_id: str
    group: str
    grace_seconds: int | None = None

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Kill the members; the value is their number."""
        lost = (run for run in state.lost.values() if run.group and run.group == self.group)
        runs = [*self.created_runs(state), *(it for it in lost if may_still_run(state, it.id))]
        if not runs:
            return refuse("conflict", "all runs of the group have already finished")
        rows = kill_members(state, runs, self, Reason.REQUESTED, self.grace_seconds)
        return Outcome(len(runs), rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return job_audit(state, self.job_id, "run.kill", f"the group of run {self.group}")

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        members = state.group_index.members.get(self.group)
        return members.runs.values() if members else ()


def kill_members(
    state: ClusterState,
    runs: Iterable[Run],
    command: Command,
    reason: Reason,
    grace_seconds: int | None = None,
) -> list[Run]:
    """Return the records that became final."""
    rows: list[Run] = []
    for run in state.in_order(runs):
        kill = RequestKill(
            at=command.at, by=command.by, run_id=run.id, reason=reason, grace_seconds=grace_seconds
        )
        rows += kill.apply(state).rows
    return rows

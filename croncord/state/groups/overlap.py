# Replicated state: CONTRIBUTING.md says how to change it.
"""The concurrency policy and the limit of a backfill, between the run groups of a job."""

from croncord.domain.runs.gates import gates_of, queues
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.state.command import Command
from croncord.state.groups.group import group_of
from croncord.state.groups.kills import kill_members
from croncord.state.runs.endings import skip_pending
from croncord.state.state import ClusterState
from croncord.state.tables.group_index import Members
from croncord.state.tables.run_queues import queue_order


def groups_ahead(state: ClusterState, member: Run) -> list[str]:
    """Return the IDs of the groups that keep a member's group from starting."""
    job = state.job_version(member.job_id, member.job_version)
    if not member.backfill and (job is None or job.spec.overlap == "allow"):
        return []
    if earlier := state.earlier_waiting_run(member):
        return [state.open_runs[earlier].group]
    others = sorted(
        group_id
        for group_id, members in state.group_index.running.get(member.job_id, {}).items()
        if group_id != member.group
        and any(run.backfill == member.backfill for run in members.with_turn.values())
    )
    return others if len(others) >= member.max_parallel else []


def apply_policy(state: ClusterState, members: Members, command: Command) -> list[Run]:
    """Skip a group that cannot start, or let it replace the others. Return the final records."""
    run = members.next_run
    job = state.job_version(run.job_id, run.job_version)
    if job is None or not _follows_policy(run) or group_of(state, run).has_started:
        return []
    ahead = groups_ahead(state, run)
    if job.spec.overlap == "replace":
        return _replace(state, run, ahead, command)
    # The leader applied the policy to a scheduled group before it created the members.
    is_skipped = job.spec.overlap == "skip" and gates_of(run).overlap != "policy"
    if not ahead or not is_skipped or queues(run):
        return []
    detail = f"the group of run {ahead[0]} was still active"
    return skip_pending(state, members.pending.values(), Reason.OVERLAP, command, detail)


def _follows_policy(run: Run) -> bool:
    return gates_of(run).overlap not in ("always_queue", "own_limit")


def _replace(state: ClusterState, run: Run, ahead: list[str], command: Command) -> list[Run]:
    index = state.group_index
    rows = list[Run]()
    queued = (members.next_run for members in index.queued[run.job_id].values())
    for older in sorted(filter(_follows_policy, queued), key=queue_order)[:-1]:
        if members := index.members.get(older.group):
            rows += skip_pending(state, members.pending.values(), Reason.REPLACED, command)
    for members in filter(None, map(index.members.get, ahead)):
        runs = filter(_follows_policy, members.runs.values())
        rows += kill_members(state, runs, command, Reason.REPLACED)
    return rows

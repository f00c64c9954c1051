# Replicated state: CONTRIBUTING.md says how to change it.
"""Gives the members of run groups their turns, at the end of each command that changed a group.

The scheduler sees only members that have their turn, and no other member can be assigned. So the
pace does not depend on what a leader remembers, and waiting members cost the scheduler nothing.
"""

from datetime import datetime, timedelta

from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run, Turn
from croncord.state.command import Command
from croncord.state.groups.group import GROUPS, Group, group_of
from croncord.state.groups.overlap import apply_policy, groups_ahead
from croncord.state.runs.endings import skip_pending
from croncord.state.state import ClusterState
from croncord.state.tables.group_index import Members
from croncord.state.tables.run_queues import queue_order


def advance_groups(state: ClusterState, command: Command) -> list[Run]:
    """Return the records that became final."""
    rows: list[Run] = []
    index = state.group_index
    while index.changed:
        for job_id in sorted(index.changed):
            changed = sorted(index.changed.pop(job_id))
            for group_id in changed:
                rows += _advance(state, group_id, command)
            if any(it not in index.running.get(job_id, ()) for it in changed):
                _start_queued(state, job_id, command.at)
            for group_id in changed:
                if members := index.queued.get(job_id, {}).get(group_id):
                    rows += apply_policy(state, members, command)
    return rows


def _advance(state: ClusterState, group_id: str, command: Command) -> list[Run]:
    group = GROUPS.of(state).get(group_id)
    members = state.group_index.members.get(group_id)
    if group is None or members is None:
        return []
    if group.stop_cause:
        pending = members.pending.values()
        return skip_pending(state, pending, Reason.ROLLOUT_STOPPED, command, group.stop_cause)
    if (excess := len(members.with_turn) - group.places) > 0:
        _withdraw_turns(state, members, excess)
    elif members.ready and _may_continue(state, group, members):
        _give_turns(state, members, command.at)
    return []


def _may_continue(state: ClusterState, group: Group, members: Members) -> bool:
    if members.with_turn:
        return True
    return group.has_started and not groups_ahead(state, members.next_run)


def _start_queued(state: ClusterState, job_id: str, at: datetime) -> None:
    queued = state.group_index.queued.get(job_id, {}).values()
    blocked: set[tuple[str, int]] = set()
    for run in sorted((members.next_run for members in queued), key=queue_order):
        if (run.backfill, run.job_version) in blocked or groups_ahead(state, run):
            blocked.add((run.backfill, run.job_version))
        else:
            _give_turns(state, state.group_index.members[run.group], at)


def _give_turns(state: ClusterState, members: Members, at: datetime) -> None:
    group = group_of(state, members.next_run)
    taken = len(members.with_turn)
    runs = [members.runs[run_id] for _, run_id in members.ready[: group.places - taken]]
    if not runs:
        return
    unused = group.batch - taken
    paused = list(group.free_at[-unused:])
    without_pause = unused - len(paused)
    latest = at + timedelta(seconds=group.pause_seconds)  # in case the clock was set back
    turn = Turn(given_at=at, is_canary=bool(group.canaries_left), max_failures=group.max_failures)
    for number, run in enumerate(runs):
        free_at = at if number < without_pause else paused.pop(0)
        free_at = min(latest, max(at, free_at, group.not_before or at))
        state.put_run(replace(run, turn=turn, due_at=max(run.due_at, free_at)))
    GROUPS.of(state)[runs[0].group] = replace(group, free_at=tuple(paused), has_started=True)


def _withdraw_turns(state: ClusterState, members: Members, count: int) -> None:
    """Make room for lost members that are running again, at the cost of unclaimed ones."""
    unclaimed = (run for run in members.with_turn.values() if run.id in members.pending)
    for run in sorted(unclaimed, key=lambda run: (run.shard_index, run.id))[-count:]:
        state.put_run(replace(run.unassigned(), turn=None))

# Replicated state: CONTRIBUTING.md says how to change it.
"""The stored progress of a run group.

A trigger only stores the members: `shard_count` runs with the same `Run.group`, none with a node.
"""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.jobs.eligibility import is_expected
from croncord.domain.model import Rollout, Value
from croncord.domain.runs.approval import Request
from croncord.domain.runs.group_verdict import Tally, member_result, share_of
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState, FeatureTable


class Group(Value, frozen=True, kw_only=True):
    """Exists from the first turn or result until the last result, including that of a lost run."""

    size: int
    first: int = 0
    batch: int
    pause_seconds: int = 0
    max_failures: int | None = None
    tally: Tally = Tally()
    passed_canaries: int = 0
    generation: int = 0
    """That of its members. A continued group ignores late results of earlier generations."""
    free_at: tuple[datetime, ...] = ()
    """When the pause of each unused place in the batch ends."""
    not_before: datetime | None = None
    """The end of the pause after the last canary."""
    stop_cause: str = ""
    success: Run | None = None
    problem: Run | None = None
    """With `success`, the members that can stand for the group; see `results`."""
    request: Request | None = None
    """That of any member. A kill or a release adds one, which later steps need for approval."""
    lost: int = 0
    """The number of members whose result a returning node can still change."""
    has_started: bool = False
    has_ended: bool = False
    changed_nodes: tuple[str, ...] = ()
    """Of an every-node job, the nodes of the finished members whose script may have done work."""

    @property
    def canaries_left(self) -> int:
        return max(0, self.first - self.passed_canaries)

    @property
    def places(self) -> int:
        """How many members may have their turn now."""
        return min(self.batch, self.canaries_left or self.batch)


GROUPS = FeatureTable("run_groups", Group)


def group_of(state: ClusterState, member: Run) -> Group:
    return GROUPS.of(state).get(member.group) or new_group(state, member)


def new_group(state: ClusterState, member: Run) -> Group:
    """Return a group with the settings of the member's job version, which later edits do not change."""
    job = state.job_version(member.job_id, member.job_version)
    rollout = job.spec.rollout if job else Rollout()
    size = member.shard_count
    batch = share_of(rollout.batch, size)
    return Group(
        size=size,
        first=rollout.first,
        batch=max(1, size if batch is None else batch),
        pause_seconds=rollout.pause_seconds,
        max_failures=share_of(rollout.max_failures, size),
        generation=member.inherited.generation,
    )


def changed_nodes(state: ClusterState, member: Run) -> list[str]:
    """Return the nodes that a rollout has changed or is changing. It holds while one is down."""
    group = GROUPS.of(state).get(member.group)
    members = state.group_index.members[member.group]
    if group is None:
        return []
    return [
        *group.changed_nodes,
        *(it.target for it in members.with_turn.values() if it.claimed_at),
    ]


def restart_canaries(state: ClusterState, group_id: str) -> None:
    """Make a group that gets a new script prove it with canaries before its other members start."""
    group = GROUPS.of(state).get(group_id)
    members = state.group_index.members.get(group_id)
    if group is None or members is None or not group.first:
        return
    GROUPS.of(state)[group_id] = replace(group, passed_canaries=0)
    for run in state.in_order(members.with_turn.values()):
        if run.id in members.pending:
            state.put_run(replace(run, turn=None))
        elif run.turn is not None:  # it runs the old script
            state.put_run(replace(run, turn=replace(run.turn, is_canary=False)))


def with_node_expected(state: ClusterState, run: Run) -> Run:
    """Count a member that missed its node as a failure, unless a user removed or relabeled it."""
    if run.turn is None or member_result(run) != "absent":
        return run
    job = state.job_version(run.job_id, run.job_version)
    node = state.nodes.get(run.target)
    if job is None or node is None or not is_expected(job, node):
        return run
    return replace(run, turn=replace(run.turn, expects_node=True))


def retract_loss(state: ClusterState, run_id: str) -> None:
    """Stop counting a lost member as failed, because its node has returned."""
    run = state.lost.get(run_id)
    group = GROUPS.of(state).get(run.group) if run else None
    if run and group and group.generation == run.inherited.generation:
        tally = group.tally.with_run(run, -1)
        GROUPS.of(state)[run.group] = replace(group, tally=tally, lost=group.lost - 1)

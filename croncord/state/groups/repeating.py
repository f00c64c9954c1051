# Replicated state: CONTRIBUTING.md says how to change it.
"""Repeats members of a finished run group, under the current version of its job."""

from msgspec.structs import replace

from croncord.domain.runs.group_verdict import Tally
from croncord.domain.runs.record import FanOutData, Run, run_id
from croncord.state.command import Part
from croncord.state.groups.fan_out_data import store_fan_out_data
from croncord.state.groups.group import GROUPS, new_group
from croncord.state.state import ClusterState

STILL_ACTIVE = "the run's group is still active"


class RepeatedMember(Part, frozen=True, kw_only=True):
    run_id: str
    shard_index: int
    target: str = ""
    item: str = ""


class GroupRepetition(Part, frozen=True, kw_only=True):
    """The part of a `ContinueFlow` that comes from the group's run history."""

    id: str
    item: str = ""
    others: tuple[RepeatedMember, ...] = ()
    """The members to repeat besides the one that the command names."""
    kept: Tally = Tally()
    """The results of the members that are not repeated."""
    handovers: tuple[tuple[int, FanOutData], ...] = ()
    """What those members pass on, each with its position."""
    failed: tuple[int, ...] = ()
    """The positions of the repeated members whose last execution failed or was killed."""
    changed_nodes: tuple[str, ...] = ()
    """See `Group.changed_nodes`."""


def reopen_group(state: ClusterState, first: Run, repetition: GroupRepetition) -> list[Run]:
    """Return the new members, given the admitted first one. The canary applies again."""
    kept = repetition.kept
    others = repetition.others
    size = kept.total + 1 + len(others)
    GROUPS.of(state)[first.group] = replace(
        new_group(state, first), size=size, tally=kept, changed_nodes=repetition.changed_nodes
    )
    for index, data in repetition.handovers:
        store_fan_out_data(state, first.group, index, data)
    members = [first, *(_like(first, it) for it in others)]
    failed = set(repetition.failed)
    return [replace(it, repeats_failure=it.shard_index in failed) for it in members]


def _like(first: Run, member: RepeatedMember) -> Run:
    return replace(
        first,
        id=run_id(first.job_id, first.nominal_time, f"continue:{member.run_id}"),
        rerun_of=member.run_id,
        shard_index=member.shard_index,
        target=member.target,
        item=member.item,
    )

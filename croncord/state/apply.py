# Replicated state: CONTRIBUTING.md says how to change it.
"""Applies a command, after the checks that hold for all commands."""

from msgspec.structs import replace

from croncord.state.command import Command, LeaderCommand
from croncord.state.delegations.owners import settle_delegations
from croncord.state.groups.fan_out_data import evict_finished
from croncord.state.groups.turns import advance_groups
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.job_conditions import advance_waits

_YEARS = range(1970, 2200)
"""The range of schedules. Within it, date arithmetic cannot overflow."""


def apply(state: ClusterState, command: Command) -> Outcome:
    """Apply a command to the state, or reject it and change nothing.

    The same state and command give the same outcome on every node. Never raises, whatever the
    command contains.
    """
    if command.at.year not in _YEARS:
        return refuse("malformed", f"the year of the command's time is {command.at.year}")
    for_all_nodes = state.paused, state.label_limits.digest
    outcome = _refuse_stale_term(state, command) or command.apply(state)
    if for_all_nodes != (state.paused, state.label_limits.digest):
        state.delegations.changed_nodes.update(state.nodes)
    while state.waits.has_changes or state.group_index.changed or state.delegations.has_changes:
        lost = settle_delegations(state, command)
        advance_waits(state, command.at)
        if rows := [*lost, *advance_groups(state, command)]:
            outcome = replace(outcome, rows=(*outcome.rows, *rows))
    for flow_id in {row.flow_id for row in outcome.rows}:
        evict_finished(state, flow_id)
    return outcome


def _refuse_stale_term(state: ClusterState, command: Command) -> Outcome | None:
    """Reject a leader's command from an older Raft term, and record a newer term."""
    if not isinstance(command, LeaderCommand):
        return None
    if command.term < state.term:
        return refuse(
            "stale_term",
            f"the leader has changed: Raft term {command.term} was replaced by term {state.term}",
        )
    state.term = command.term
    return None

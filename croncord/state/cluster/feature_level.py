# Replicated state: CONTRIBUTING.md says how to change it.
"""Raising and holding the cluster feature level; see `croncord.domain.feature_level`."""

import re
from datetime import datetime
from typing import Final

from croncord.domain.feature_level import FIRST_RELEASES, LEVEL, Rule, needed_level
from croncord.domain.model import SavedView, join_names
from croncord.domain.node_model import Node
from croncord.errors import Conflict
from croncord.state.cluster.workers import note_secrets_of_active_runs
from croncord.state.command import AuditText, Command, LeaderCommand
from croncord.state.failures.recording import (
    list_alerted_skips,
    note_routine_work,
    start_from_results,
)
from croncord.state.notifications.cluster_problems import CHECKED_SINCE
from croncord.state.notifications.incidents import (
    alerts_without_end,
    note_missing_ends,
    start_from_alerts,
    start_from_incidents,
)
from croncord.state.saved_views import LEVEL_HOLD_OWNER, PutView
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.lost_files import redate_file_waits

_VIEW: Final = "level"
_HOLD, _RELEASE = "hold-level", "release-level"
"""A hold must work at feature level 1, whose releases have no command for it. It is therefore
stored as a saved view that belongs to no user. The view's query has the last action and its actor:
`hold-level user:ada`."""


class NeedsUpgrade(Conflict):
    """Some nodes still run a release that does not support the requested feature."""

    kind = "needs-upgrade"
    title = "Upgrade not finished"


def known_level(node: Node) -> int:
    """Return the highest feature level that a node has reported.

    At feature level 1, nodes can report only their release.
    """
    return 1 if node.version in ("", FIRST_RELEASES[0]) else max(node.level, 2)


def nodes_below(state: ClusterState, level: int) -> list[Node]:
    """Return the nodes that do not support a feature level, sorted by name."""
    nodes = (state.nodes[name] for name in sorted(state.nodes))
    return [node for node in nodes if known_level(node) < level]


def nodes_to_upgrade(state: ClusterState, level: int) -> list[Node]:
    """Return the nodes whose release is too old for a feature level, for display only.

    A node that skipped a release reports its feature level only after the cluster has left level 1.
    """
    first = _numbers(FIRST_RELEASES[level - 1])
    below = nodes_below(state, level)
    return [
        node
        for node in below
        if Rule.NODES_REPORT_LEVEL.applies_at(node.level) or _numbers(node.version) < first
    ]


def _numbers(version: str) -> list[int]:
    """Return the release numbers of a version, ignoring any pre-release suffix."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]]


def held_by(state: ClusterState) -> str:
    """Return the actor that holds the feature level; empty if it is not held."""
    kept = state.views.get(LEVEL_HOLD_OWNER, ())
    action, _, by = next((view.query for view in kept), "").partition(" ")
    return by if action == _HOLD else ""


def hold_level(at: datetime, by: str) -> PutView:
    """Return the command that holds the feature level, to keep a rollback possible."""
    return _hold_command(at, _HOLD, by)


def release_level(at: datetime, by: str) -> PutView:
    """Return the command that releases the hold."""
    return _hold_command(at, _RELEASE, by)


def _hold_command(at: datetime, what: str, by: str) -> PutView:
    view = SavedView(listing="jobs", name=_VIEW, query=f"{what} {by}")
    return PutView(at=at, by=LEVEL_HOLD_OWNER, view=view)


def next_level(state: ClusterState) -> int:
    """Return the highest feature level that the cluster can use now."""
    if state.level >= LEVEL or held_by(state) or not state.nodes:
        return state.level
    return max(state.level, min(LEVEL, *map(known_level, state.nodes.values())))


class RaiseLevel(LeaderCommand[int], frozen=True, kw_only=True, tag="RaiseLevel"):
    """Raise the cluster feature level once all nodes support it."""

    level: int

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Raise the feature level, unless it is held or a node does not support it."""
        if self.level > state.level:
            if held_by(state):
                return refuse(
                    "conflict",
                    f"{held_by(state)} holds the cluster at feature level {state.level}",
                    before=f"{held_by(state)} holds level {state.level}",
                )
            if below := nodes_below(state, self.level):
                return refuse(
                    "conflict",
                    f"feature level {self.level} is not supported by {join_names(node.name for node in below)}",
                    before=f"{join_names(node.name for node in below)} do not know that level",
                )
            self._migrate(state)
        return Outcome(state.level)

    def _migrate(self, state: ClusterState) -> None:
        new_rules = {it for it in Rule if it.applies_at(self.level) and not state.has(it)}
        if Rule.OPEN_FAILURES in new_rules:
            start_from_results(state, self.at)
        if Rule.DATE_OF_FILE in new_rules:
            redate_file_waits(state)
        if Rule.PROBLEM_REPORTS in new_rules:
            start_from_alerts(state, self.at)
        unended = alerts_without_end(state, self.at) if Rule.ENDS_AT_UPGRADE in new_rules else []
        state.level = self.level
        if Rule.LATE_WORKER_SECRETS in new_rules:
            note_secrets_of_active_runs(state)
        if Rule.ACKNOWLEDGED_WORK_STAYS in new_rules:
            note_routine_work(state, self.at)
        if Rule.LISTED_ALERTS in new_rules:
            list_alerted_skips(state, self.at)
        if Rule.DERIVED_ALERTS in new_rules:
            start_from_incidents(state, self.at)
        note_missing_ends(state, unended, self.at)
        if Rule.LASTING_CHECKS in new_rules and state.jobs:
            CHECKED_SINCE.of(state)[""] = self.at

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("cluster.raise-level", "cluster", f"level {self.level}")


def check_level(state: ClusterState, command: Command) -> None:
    """Raise NeedsUpgrade if a command requires a higher feature level than the cluster's."""
    if state.level >= LEVEL:
        return
    needed = needed_level(command)
    if needed <= state.level:
        return
    release = FIRST_RELEASES[needed - 1]
    below = nodes_to_upgrade(state, needed)
    if below:
        names = join_names(f"{node.name} ({node.version or 'version unknown'})" for node in below)
        raise NeedsUpgrade(
            f"This feature needs CronCord {release} on all nodes; not yet upgraded: {names}",
            hint="Upgrade these nodes. The feature is available once the last one has restarted.",
        )
    if by := held_by(state):
        raise NeedsUpgrade(
            f"This feature needs cluster feature level {needed}, but {by} holds the cluster at "
            f"feature level {state.level} to allow a rollback",
            hint="Run `croncord cluster release-level` to finish the upgrade.",
        )
    raise NeedsUpgrade(
        f"This feature needs cluster feature level {needed}, which is about to be enabled",
        hint="Try again in a few seconds.",
    )

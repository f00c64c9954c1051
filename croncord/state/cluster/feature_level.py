# Replicated state: CONTRIBUTING.md says how to change it.
"""Raising and holding the cluster feature level; see `croncord.domain.feature_level`."""

from datetime import datetime
from typing import Final

from croncord.domain.feature_level import FIRST_RELEASES, LEVEL, Rule, needed_level
from croncord.domain.model import SavedView, join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.record import Run
from croncord.errors import Conflict
from croncord.state.cluster.job_users import make_users_explicit
from croncord.state.command import AuditText, Command, LeaderCommand
from croncord.state.saved_views import LEVEL_HOLD_OWNER, PutView
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse

_VIEW: Final = "level"
"""A hold is stored as a saved view that belongs to no user. The view's query has the last action
and its actor: `hold-level user:ada`."""
_HOLD: Final = "hold-level"
_RELEASE: Final = "release-level"

RULE_STARTS: Final = FeatureTable("rule_starts", datetime)
"""When a rule took effect in a cluster that is older than it."""
_MASKED_LOGS: Final = "masked_logs"


class NeedsUpgrade(Conflict):
    """Some nodes still run a release that does not support the requested feature."""

    kind = "needs-upgrade"
    title = "Upgrade not finished"


def nodes_below(state: ClusterState, level: int) -> list[Node]:
    """Return the nodes that do not support a feature level, sorted by name."""
    nodes = (state.nodes[name] for name in sorted(state.nodes))
    return [node for node in nodes if node.level < level]


def precedes_masked_logs(state: ClusterState, run: Run) -> bool:
    """Whether a node that masks no credentials may have started the run."""
    if not state.has(Rule.MASKED_LOGS):
        return True
    since = RULE_STARTS.of(state).get(_MASKED_LOGS)
    # An autonomous node reports a run after it has started it.
    return since is not None and min(run.decided_at, run.claimed_at or run.decided_at) <= since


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
    return max(state.level, min(LEVEL, *(it.level for it in state.nodes.values())))


class RaiseLevel(LeaderCommand[int], frozen=True, kw_only=True, tag="RaiseLevel"):
    """Raise the cluster feature level once all nodes support it."""

    level: int

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Raise the feature level, unless it is held or a node does not support it."""
        if self.level > state.level:
            if held_by(state):
                return refuse(
                    "conflict", f"{held_by(state)} holds the cluster at feature level {state.level}"
                )
            if below := nodes_below(state, self.level):
                return refuse(
                    "conflict",
                    f"feature level {self.level} is not supported by {join_names(node.name for node in below)}",
                )
            _raise(state, self.level, self.at)
        return Outcome(state.level)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return _raise_audit(self.level)


class EnterLevel(Command[None], frozen=True, kw_only=True, tag="EnterLevel"):
    """Begin a new cluster at a feature level, or end the old part of a Raft log there.

    It asks no node, because only upgraded members get this far; see `croncord.upgrades`.
    """

    needs_level = 8

    level: int

    def apply(self, state: ClusterState) -> Outcome[None]:
        if self.level <= state.level:  # another leader has appended one too
            return Outcome(is_unchanged=True)
        state.views.pop(LEVEL_HOLD_OWNER, None)  # there is no way back that it could keep open
        _raise(state, self.level, self.at)
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        return None if outcome.is_unchanged else _raise_audit(self.level)


def _raise(state: ClusterState, level: int, at: datetime) -> None:
    """Migrate the state."""
    had_job_users = state.has(Rule.JOB_USERS)
    had_masked_logs = state.has(Rule.MASKED_LOGS)
    state.level = level
    may_have_logs = state.jobs or state.deleted_jobs
    if state.has(Rule.MASKED_LOGS) and not had_masked_logs and may_have_logs:
        RULE_STARTS.of(state)[_MASKED_LOGS] = at
    if state.has(Rule.JOB_USERS) and not had_job_users:
        make_users_explicit(state, at)


def _raise_audit(level: int) -> AuditText:
    return AuditText("cluster.raise-level", "cluster", f"level {level}")


def check_level(state: ClusterState, command: Command) -> None:
    """Raise NeedsUpgrade if a command requires a higher feature level than the cluster's."""
    if state.level >= LEVEL:
        return
    needed = needed_level(command)
    if needed <= state.level:
        return
    release = FIRST_RELEASES[needed]
    below = nodes_below(state, needed)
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

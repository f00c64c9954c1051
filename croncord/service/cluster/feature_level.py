"""Viewing and holding the cluster feature level; see `croncord.domain.feature_level`."""

from croncord.domain.feature_level import LEVEL
from croncord.domain.fields import write_fields
from croncord.operations import Json, View
from croncord.service.auth.rbac import Caller
from croncord.service.state_client import StateClient
from croncord.state.level_apply import held_by, hold_level, nodes_to_upgrade, release_level
from croncord.state.state import ClusterState


class NodeBelow(View, frozen=True, kw_only=True):
    """A node whose CronCord version does not support the newest cluster feature level."""

    name: str
    version: str
    """Empty for a node that was admitted but has not connected yet."""


class LevelView(View, frozen=True, kw_only=True):
    """The cluster feature level, which determines the features that all nodes may use.

    `agreed` is the current feature level. `newest` is the highest one that the responding node
    supports.
    """

    agreed: int
    newest: int
    held_by: str
    """The user or token that holds the feature level; empty if it rises automatically."""
    nodes_below: list[NodeBelow]
    """The nodes that must be upgraded before the newest feature level takes effect."""


def level_view(state: ClusterState) -> LevelView:
    """Return the feature level and what prevents it from rising."""
    below = [] if state.level >= LEVEL else nodes_to_upgrade(state, LEVEL)
    return LevelView(
        agreed=state.level,
        newest=max(LEVEL, state.level),
        held_by=held_by(state),
        nodes_below=[NodeBelow(name=node.name, version=node.version) for node in below],
    )


class LevelService:
    """Holds and releases the cluster feature level."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client

    async def hold(self, caller: Caller) -> Json:
        """Hold the feature level, so that all nodes can be downgraded to the older release."""
        caller.require("admin")
        await self._state_client.propose(lambda at: hold_level(at, caller.name))
        return self._view()

    async def release(self, caller: Caller) -> Json:
        """Let the feature level rise automatically. Does nothing if it is not held."""
        caller.require("admin")
        if held_by(await self._state_client.read()):
            await self._state_client.propose(lambda at: release_level(at, caller.name))
        return self._view()

    def _view(self) -> Json:
        fields: Json = write_fields(level_view(self._state_client.state))
        return fields

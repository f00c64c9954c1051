"""Viewing and holding the cluster feature level; see `croncord.domain.feature_level`."""

from croncord.domain.feature_level import LEVEL
from croncord.operations import Input
from croncord.operations.cluster import HOLD_LEVEL, RELEASE_LEVEL, LevelView, NodeBelow
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.service.state_client import StateClient
from croncord.state.cluster.feature_level import (
    held_by,
    hold_level,
    nodes_below,
    release_level,
)
from croncord.state.state import ClusterState


def level_view(state: ClusterState) -> LevelView:
    """Return the feature level and what prevents it from rising."""
    below = [] if state.level >= LEVEL else nodes_below(state, LEVEL)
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

    @implements(HOLD_LEVEL)
    async def hold(self, caller: Caller, _given: Input) -> LevelView:
        """Hold the feature level, so that all nodes can be downgraded to the older release."""
        caller.require("admin")
        await self._state_client.propose(lambda at: hold_level(at, caller.name))
        return level_view(self._state_client.state)

    @implements(RELEASE_LEVEL)
    async def release(self, caller: Caller, _given: Input) -> LevelView:
        """Let the feature level rise automatically. Does nothing if it is not held."""
        caller.require("admin")
        if held_by(await self._state_client.read()):
            await self._state_client.propose(lambda at: release_level(at, caller.name))
        return level_view(self._state_client.state)

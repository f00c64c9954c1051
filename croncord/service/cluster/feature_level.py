"""The cluster's level, as people see and hold it; what it means is told in `croncord.domain.feature_level`."""

from croncord.domain.feature_level import LEVEL
from croncord.domain.fields import write_fields
from croncord.service.auth.rbac import Caller
from croncord.service.schemas import Json, View
from croncord.service.state_client import StateClient
from croncord.state.level_apply import held_by, hold_level, nodes_to_upgrade, release_level
from croncord.state.state import ClusterState


class NodeBelow(View, frozen=True, kw_only=True):
    """A node whose CronCord version does not support the newest cluster feature level."""

    name: str
    version: str
    """Empty for one that was let in and has not come yet."""


class LevelView(View, frozen=True, kw_only=True):
    """The cluster feature level, which determines the features that all nodes may use.

    `agreed` is the current feature level. `newest` is the highest one that the responding node
    supports.
    """

    agreed: int
    newest: int
    """What the release of the node that answered knows."""
    held_by: str
    """Who holds it back on purpose; empty when it rises by itself."""
    nodes_below: list[NodeBelow]
    """Who has to be upgraded before the newest level counts."""


def level_view(state: ClusterState) -> LevelView:
    """Return the level and what keeps it from rising."""
    below = [] if state.level >= LEVEL else nodes_to_upgrade(state, LEVEL)
    return LevelView(
        agreed=state.level,
        newest=max(LEVEL, state.level),
        held_by=held_by(state),
        nodes_below=[NodeBelow(name=node.name, version=node.version) for node in below],
    )


class LevelService:
    """Holds the level back and lets it go."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client

    async def hold(self, caller: Caller) -> Json:
        """Keep the level where it is, so that all nodes can go back to the older release."""
        caller.require("admin")
        await self._state_client.propose(lambda at: hold_level(at, caller.name))
        return self._view()

    async def release(self, caller: Caller) -> Json:
        """Let the level rise by itself. Does nothing when nobody holds it."""
        caller.require("admin")
        if held_by(await self._state_client.read()):
            await self._state_client.propose(lambda at: release_level(at, caller.name))
        return self._view()

    def _view(self) -> Json:
        fields: Json = write_fields(level_view(self._state_client.state))
        return fields

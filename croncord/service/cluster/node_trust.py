"""Admin decisions about nodes: their labels, their reservation, and whether workers need keys."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from croncord.errors import Conflict
from croncord.operations import ReadInput
from croncord.operations.cluster import (
    GET_NODE_KEYS,
    REQUIRE_NODE_KEYS,
    NodeKeyPolicyChange,
    NodeKeysView,
)
from croncord.operations.nodes import (
    ACCEPT_LABELS,
    RESERVE_NODE,
    LabelAcceptance,
    NodeReservation,
    NodeView,
)
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.cluster.workers import (
    AcceptLabels,
    RequireWorkerKeys,
    ReserveNode,
    worker_policy,
)


class NodeTrustService:
    """Changes the attributes that a node cannot choose for itself."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._cluster = services.cluster
        self._vault = services.vault

    @implements(ACCEPT_LABELS)
    async def accept_labels(self, caller: Caller, given: LabelAcceptance) -> NodeView:
        """Give a worker the labels that it has requested. Raises NotFound, Conflict."""
        caller.require("admin")
        await self._cluster.node(given.name)
        with _on_conflict(f"Check the labels with `croncord node show {shlex.quote(given.name)}`."):
            await self._state_client.propose(
                lambda at: AcceptLabels(
                    at=at, by=caller.name, name=given.name, labels=given.body.labels
                )
            )
        return await self._cluster.node(given.name)

    @implements(RESERVE_NODE)
    async def reserve(self, caller: Caller, given: NodeReservation) -> NodeView:
        """Reserve a node for jobs with one of the tags. Raises NotFound."""
        caller.require("admin")
        await self._cluster.node(given.name)
        only_for = tuple(dict.fromkeys(given.body.only_for))
        await self._state_client.propose(
            lambda at: ReserveNode(at=at, by=caller.name, name=given.name, only_for=only_for)
        )
        return await self._cluster.node(given.name)

    @implements(GET_NODE_KEYS)
    async def keys(self, caller: Caller, given: ReadInput) -> NodeKeysView:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(given.stale))
        vault = self._vault
        policy = worker_policy(state)
        return NodeKeysView(
            required=policy.requires_keys,
            secret_exposed=vault is not None and vault.opens(policy.exposed_secret),
            need_reseal=sorted(
                worker.name
                for worker in state.workers.values()
                if vault and worker.current and worker.current.key_id != vault.key_id
            ),
        )

    @implements(REQUIRE_NODE_KEYS)
    async def require_keys(self, caller: Caller, given: NodeKeyPolicyChange) -> NodeKeysView:
        """Stop accepting the cluster secret from workers, or accept it again. Raises Conflict."""
        caller.require("admin")
        hint = (
            "A worker gets its key when it connects. Start these workers, or remove them with "
            "`croncord node remove NAME`."
        )
        with _on_conflict(hint):
            await self._state_client.propose(
                lambda at: RequireWorkerKeys(at=at, by=caller.name, is_required=given.body.required)
            )
        return await self.keys(caller, ReadInput())


@contextmanager
def _on_conflict(hint: str) -> Iterator[None]:
    """Add a hint to a Conflict that has none."""
    try:
        yield
    except Conflict as conflict:
        conflict.hint = conflict.hint or hint
        raise

"""Admin decisions about nodes: their labels, their reservation, and whether workers need keys."""

from collections.abc import Iterator
from contextlib import contextmanager

from croncord.domain.fields import write_fields
from croncord.domain.model import Label, Value
from croncord.errors import Conflict
from croncord.operations import Json, View
from croncord.protocol.ports import Vault
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.join_tokens import Tags
from croncord.service.cluster.service import ClusterService
from croncord.service.state_client import StateClient
from croncord.state.worker_commands import AcceptLabels, RequireWorkerKeys, ReserveNode
from croncord.state.workers_apply import worker_policy


class AcceptedLabels(Value, frozen=True, kw_only=True):
    """Request to accept a worker's labels. `labels` must equal the node's `requested_labels`."""

    labels: dict[Label, Label]


class Reservation(Value, frozen=True, kw_only=True):
    """Request to reserve a node for jobs with one of these tags. An empty list ends that."""

    only_for: Tags


class NodeKeyPolicy(Value, frozen=True, kw_only=True):
    """Request to refuse workers that use the cluster secret, or to accept them again."""

    required: bool


class NodeKeysView(View, frozen=True, kw_only=True):
    """The cluster's policy for worker credentials, as the responding node sees it.

    `secret_exposed` is true while the node accepts a cluster secret that a worker has known.
    `need_reseal` names the workers whose keys are encrypted with another cluster secret than the
    current one.
    """

    required: bool
    secret_exposed: bool
    need_reseal: list[str]


class NodeTrustService:
    """Changes the attributes that a node cannot choose for itself."""

    def __init__(
        self, state_client: StateClient, cluster: ClusterService, vault: Vault | None
    ) -> None:
        self._state_client = state_client
        self._cluster = cluster
        self._vault = vault

    async def accept_labels(self, caller: Caller, name: str, labels: dict[str, str]) -> Json:
        """Give a worker the labels that it has requested. Raises NotFound, Conflict."""
        caller.require("admin")
        await self._cluster.node(name)
        with _on_conflict(f"Check the labels with `croncord node show {name}`."):
            await self._state_client.propose(
                lambda at: AcceptLabels(at=at, by=caller.name, name=name, labels=labels)
            )
        return await self._cluster.node(name)

    async def reserve(self, caller: Caller, name: str, tags: tuple[str, ...]) -> Json:
        """Reserve a node for jobs with one of the tags. Raises NotFound."""
        caller.require("admin")
        await self._cluster.node(name)
        only_for = tuple(dict.fromkeys(tags))
        await self._state_client.propose(
            lambda at: ReserveNode(at=at, by=caller.name, name=name, only_for=only_for)
        )
        return await self._cluster.node(name)

    async def keys(self, caller: Caller, *, stale: bool = False) -> Json:
        caller.require("viewer")
        state, vault = await self._state_client.read(stale=stale), self._vault
        policy = worker_policy(state)
        view = NodeKeysView(
            required=policy.requires_keys,
            secret_exposed=vault is not None and vault.opens(policy.exposed_secret),
            need_reseal=sorted(
                worker.name
                for worker in state.workers.values()
                if vault and worker.current and worker.current.key_id != vault.key_id
            ),
        )
        answer: Json = write_fields(view)
        return answer

    async def require_keys(self, caller: Caller, *, is_required: bool) -> Json:
        """Stop accepting the cluster secret from workers, or accept it again. Raises Conflict."""
        caller.require("admin")
        hint = (
            "A worker gets its key when it connects. Start these workers, or remove them with "
            "`croncord node remove NAME`."
        )
        with _on_conflict(hint):
            await self._state_client.propose(
                lambda at: RequireWorkerKeys(at=at, by=caller.name, is_required=is_required)
            )
        return await self.keys(caller)


@contextmanager
def _on_conflict(hint: str) -> Iterator[None]:
    """Add a hint to a Conflict that has none."""
    try:
        yield
    except Conflict as conflict:
        conflict.hint = conflict.hint or hint
        raise

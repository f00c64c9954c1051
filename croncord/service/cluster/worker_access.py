"""Whether a connection may act as a worker: its credential, its disk and its process."""

import hmac
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import NamedTuple

from croncord.errors import CronCordError, Forbidden, Unauthenticated
from croncord.protocol.join import OwnKey
from croncord.protocol.worker import Attach, DuplicateNode, NextKey, cluster_secret_proof, masked
from croncord.service.cluster.worker_keys import InvalidKey, WorkerKeys
from croncord.state.cluster.worker_orders import is_worker
from croncord.state.cluster.workers import (
    AcceptLabels,
    TakeIdentity,
    identity_of,
    is_held_by_other,
    worker_policy,
)
from croncord.state.port import Replica


class Peer(NamedTuple):
    """The authenticated identity of a connection."""

    secret: bytes
    """The worker key or cluster secret that signs its messages."""
    key_id: str
    """Empty for the cluster secret."""
    address: str
    certificate_end: datetime | None = None


class WorkerAccess:
    """The access of one connection, which can end with any change of the replicated state."""

    def __init__(
        self,
        greeting: Attach,
        peer: Peer,
        *,
        replica: Replica,
        keys: WorkerKeys,
        cluster_secrets: Sequence[bytes],
        now: Callable[[], datetime],
    ) -> None:
        """`cluster_secrets` lists all accepted secrets, the current one first."""
        self._greeting = greeting
        self._name = greeting.name
        self._peer = peer
        self._replica = replica
        self._keys = keys
        self._cluster_secrets = cluster_secrets
        self._now = now

    def error(self) -> CronCordError | None:
        """Return the error if this member's state forbids the connection to act as the worker."""
        name = self._name
        if self.is_removed():
            return Forbidden(f"{name} is no longer in the cluster")
        if not self._has_credential():
            if self._peer.key_id:
                return InvalidKey(name)
            return Unauthenticated(
                f"the cluster secret is no longer accepted from the worker {name}",
                hint="This data directory is a copy, or has lost worker.key. Run `croncord join --replace-data` "
                "with a new join token.",
            )
        if self._replica.state.nodes[name].instance not in ("", self._greeting.instance):
            return DuplicateNode(
                f"another process is already running as the worker {name}",
                hint="If this host has just rebooted, that clears within seconds. If its data "
                "directory is a copy, stop CronCord, delete the directory and join under another name.",
            )
        return None

    def is_removed(self) -> bool:
        """Check whether the worker was removed or its name now belongs to another machine."""
        state = self._replica.state
        node = state.nodes.get(self._name)
        if node is None or not is_worker(node) or self._greeting.disk in state.removed:
            return True
        return node.disk not in {"", self._greeting.disk}

    async def take_identity(self) -> None:
        """Make this process the one that runs as the worker, unless another one holds that role."""
        state = self._replica.state
        instance = self._greeting.instance
        node = state.nodes[self._name]
        is_free = not is_held_by_other(node, instance, self._now())
        is_wanted = self._greeting.wants_orders and node.instance != instance
        if is_free and is_wanted and self._has_credential():
            await self._replica.propose(
                TakeIdentity(
                    at=self._now(), by=f"node:{node.name}", name=node.name, instance=instance
                )
            )

    async def confirm_key(self) -> None:
        """Activate a new key, and record if the worker also has the current cluster secret."""
        await self._keys.confirm(self._name, self._peer.key_id, self._peer.address)
        if self._peer.key_id and any(map(self._proves, self._cluster_secrets[:1])):
            await self._keys.note_cluster_secret(self._name)

    async def next_key(self) -> NextKey:
        key = await self._keys.next_key(self._name, self._peer.key_id)
        return NextKey(key and OwnKey(id=key.id, key=masked(key.key, self._peer.secret, key.id)))

    async def accept_labels_if_trusted(self) -> None:
        """Let a worker with the cluster secret choose its labels: it could act as an admin anyway."""
        state = self._replica.state
        node = state.nodes.get(self._name)
        if node is None or node.requested_labels is None:
            return
        has_secret = any(map(self._proves, self._cluster_secrets)) or not self._peer.key_id
        if has_secret and not worker_policy(state).requires_keys:
            await self._replica.propose(
                AcceptLabels(
                    at=self._now(),
                    by=f"node:{node.name}",
                    name=node.name,
                    labels=node.requested_labels,
                )
            )

    def _has_credential(self) -> bool:
        state = self._replica.state
        identity = identity_of(state, self._name)
        if not self._peer.key_id:
            return identity.current is None and not worker_policy(state).requires_keys
        keys = (identity.current, identity.pending)
        return any(key is not None and key.id == self._peer.key_id for key in keys)

    def _proves(self, cluster_secret: bytes) -> bool:
        proof = cluster_secret_proof(cluster_secret, self._peer.secret)
        return hmac.compare_digest(proof, self._greeting.secret_proof)

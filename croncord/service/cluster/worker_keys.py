"""Issues, rotates and checks the keys with which workers authenticate."""

import logging
import secrets
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.workers import WorkerKey, seal_name
from croncord.errors import CronCordError, NotReady, StoreError, Unauthenticated
from croncord.protocol.join import OwnKey
from croncord.protocol.ports import Vault
from croncord.protocol.worker import KEY_BYTES, KeyClaim, Revoked, revocation_of
from croncord.service.state_client import error_of
from croncord.state.cluster.awaited import BY_RESTORE
from croncord.state.cluster.workers import (
    ConfirmWorkerKey,
    IssueWorkerKey,
    NoteClusterSecret,
    ReportRetiredKey,
    identity_of,
    worker_policy,
)
from croncord.state.command import Command
from croncord.state.port import Replica

ROTATION_AGE: Final = timedelta(days=1)
_BARRIER_SECONDS: Final = 1.0

log = logging.getLogger(__name__)


class InvalidKey(Unauthenticated):
    """A worker presented a key that is not its current one."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"the key is not valid for the worker {name[:128]}: it belongs to another cluster, was "
            "removed, or runs on an outdated copy of its data directory",
            hint="Run `croncord join --replace-data` on the worker with a new join token.",
        )


class WorkerKeys:
    """Worker key management on a member."""

    def __init__(self, replica: Replica, vault: Vault, now: Callable[[], datetime]) -> None:
        self._replica = replica
        self._vault = vault
        self._now = now

    def generate(self, name: str) -> WorkerKey:
        """Return a new key in the form in which the cluster stores it."""
        key_id = secrets.token_hex(8)
        key = secrets.token_bytes(KEY_BYTES)
        return WorkerKey(
            id=key_id,
            sealed=self._vault.seal(seal_name(name, key_id), key.hex()),
            key_id=self._vault.key_id,
            revocation=revocation_of(key),
            issued_at=self._now(),
        )

    def decrypt(self, name: str, key: WorkerKey) -> OwnKey:
        """Return the plaintext key. Raises NotReady if this node cannot decrypt it."""
        try:
            text = self._vault.open(seal_name(name, key.id), key.sealed)
        except StoreError:
            raise NotReady(
                "the worker's key is encrypted with another cluster secret",
                hint="Restart a member with --accept-secret-file and the previous cluster secret, "
                "then run `croncord secret reseal` against it.",
            ) from None
        return OwnKey(id=key.id, key=bytes.fromhex(text))

    async def authenticate(
        self, claim: KeyClaim, check: Callable[[bytes], object], address: str
    ) -> OwnKey:
        """Return the key that a worker claims to have. `check` raises unless it signed with that key.

        Raises Revoked, InvalidKey, Unauthenticated, NotReady.
        """
        if self._usable(claim) is None:
            with suppress(CronCordError):  # the key may be newer than this node's state
                await self._replica.barrier(timeout_seconds=_BARRIER_SECONDS)
        if (usable := self._usable(claim)) is not None:
            key = self.decrypt(claim.name, usable)
            check(key.key)
            return key
        state = self._replica.state
        for removed in state.removed.values():
            if claim.key in removed.revocations:
                successor = state.nodes.get(removed.name)
                raise Revoked(
                    claim.name,
                    removed.revocations[claim.key],
                    may_rejoin=removed.has_deregistered,
                    is_awaited=removed.by == BY_RESTORE and (not successor or successor.joining),
                )
        await self._report_if_retired(claim, check, address)
        raise InvalidKey(claim.name)

    def _usable(self, claim: KeyClaim) -> WorkerKey | None:
        identity = identity_of(self._replica.state, claim.name)
        keys = (identity.current, identity.pending)
        return next((key for key in keys if key and key.id == claim.key), None)

    async def _report_if_retired(
        self, claim: KeyClaim, check: Callable[[bytes], object], address: str
    ) -> None:
        state = self._replica.state
        retired = identity_of(state, claim.name).retired
        node = state.nodes.get(claim.name)
        # The worker itself may have begun a connection just before its key was rotated.
        if not retired or retired.id != claim.key or not node or node.instance == claim.instance:
            return
        check(self.decrypt(claim.name, retired).key)
        log.warning("a retired key of the worker %s was used from %s", claim.name, address)
        await self._commit(
            ReportRetiredKey(
                at=self._now(), by=_by(claim.name), address=address, name=claim.name, key=claim.key
            )
        )

    async def confirm(self, name: str, key_id: str, address: str) -> None:
        """Retire the worker's previous credential if this is the first use of its next key."""
        pending = identity_of(self._replica.state, name).pending
        if pending is not None and pending.id == key_id:
            await self._commit(
                ConfirmWorkerKey(
                    at=self._now(), by=_by(name), address=address, name=name, key=key_id
                )
            )

    async def note_cluster_secret(self, name: str) -> None:
        """Record that a worker with a key also has the current cluster secret, unless that is known."""
        state = self._replica.state
        key_id = self._vault.key_id
        is_exposed = worker_policy(state).exposed_secret == key_id
        if not (is_exposed and identity_of(state, name).had_cluster_secret):
            await self._commit(
                NoteClusterSecret(at=self._now(), by=_by(name), name=name, key_id=key_id)
            )

    async def next_key(self, name: str, replaces: str) -> OwnKey | None:
        """Return the key that follows the one with that id, or None if no rotation is due.

        An empty id stands for the cluster secret.
        """
        current = identity_of(self._replica.state, name).current
        if current is not None and abs(self._now() - current.issued_at) < ROTATION_AGE:
            return None
        command = IssueWorkerKey(
            at=self._now(), by=_by(name), name=name, key=self.generate(name), replaces=replaces
        )
        key = await self._commit(command)
        assert isinstance(key, WorkerKey)
        return self.decrypt(name, key)

    async def _commit(self, command: Command) -> object:
        outcome = await self._replica.propose(command)
        if outcome.refusal is not None:
            raise error_of(outcome.refusal)
        return outcome.value


def _by(name: str) -> str:
    return f"node:{name}"

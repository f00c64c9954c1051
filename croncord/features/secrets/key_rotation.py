"""Re-encryption of stored secrets after a rotation of the cluster secret."""

import logging
from collections.abc import Iterable, Iterator

from croncord.clock.pacing import paced
from croncord.domain.workers import WORKER_KEY_SEAL, seal_name
from croncord.errors import CronCordError, NotReady, StoreError
from croncord.features.secrets.operations import ResealReport
from croncord.protocol.ports import Vault
from croncord.service.auth.rbac import Caller
from croncord.service.state_client import StateClient
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus
from croncord.state.secrets import Reseal, Resealed, SealedValue, sealed_values

log = logging.getLogger(__name__)

_BATCH_BYTES = 256 * 1024
"""Approximate size of one commit."""


async def reseal(state_client: StateClient, vault: Vault | None, caller: Caller) -> ResealReport:
    """Re-encrypt everything with this node's current cluster secret. Raises NotReady."""
    caller.require("admin")
    if vault is None:
        raise NotReady("this node has no encryption key, so it cannot re-encrypt secrets")
    state = await state_client.read()
    values = list(sealed_values(state))
    secrets = [it for it in values if not it.name.startswith(WORKER_KEY_SEAL)]
    keys = [it for it in values if it.name.startswith(WORKER_KEY_SEAL)]
    worker_by_key = {
        seal_name(it.name, it.current.id): it.name for it in state.workers.values() if it.current
    }
    resealed, unreadable = await _reseal_values(state_client, vault, caller.name, secrets)
    resealed_keys, unreadable_keys = await _reseal_values(state_client, vault, caller.name, keys)
    return ResealReport(
        resealed=resealed,
        current=sum(it.key_id == vault.key_id for it in secrets),
        unreadable=sorted(unreadable),
        resealed_worker_keys=resealed_keys,
        unreadable_workers=sorted(
            worker_by_key[it] for it in unreadable_keys if it in worker_by_key
        ),
    )


class WorkerKeyRotation(LeaderTask):
    """Re-encrypts worker keys after the cluster secret has changed.

    A cluster without job secrets has no other reason to run `secret reseal` during a rotation.
    """

    interval_seconds = 1.0

    def __init__(self, state_client: StateClient, vault: Vault) -> None:
        super().__init__(state_client.replica, state_client.clock)
        self._state_client = state_client
        self._vault = vault
        self._current_digest: int | None = None
        """The digest of the workers when none had an outdated key."""

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not re-encrypt the worker keys yet: %s", error.message)

    def is_idle(self) -> bool:
        return not self._outdated()

    async def step(self, status: ReplicaStatus) -> None:
        by = f"node:{status.name}"
        await _reseal_values(self._state_client, self._vault, by, self._outdated())

    def _outdated(self) -> list[SealedValue]:
        vault = self._vault
        workers = self._replica.state.workers
        if workers.digest == self._current_digest:
            return []
        found = [
            SealedValue(seal_name(worker.name, key.id), key.sealed, key.key_id)
            for worker in workers.values()
            for key in worker.all_keys().values()
            if key.key_id != vault.key_id and vault.opens(key.key_id)
        ]
        self._current_digest = None if found else workers.digest
        return found


async def _reseal_values(
    state_client: StateClient, vault: Vault, by: str, values: list[SealedValue]
) -> tuple[int, list[str]]:
    """Return how many values were re-encrypted, and the names of those that cannot be decrypted."""
    changes = []
    unreadable = []
    async for name, sealed, key_id in paced(values):
        if key_id == vault.key_id:
            continue
        try:
            new = vault.seal(name, vault.open(name, sealed))
        except StoreError:
            unreadable.append(name)
            continue
        changes.append(Resealed(name=name, old=sealed, new=new))
    done = 0
    for batch in _batches(changes):
        done += await _commit(state_client, by, vault.key_id, batch)
    return done, unreadable


async def _commit(
    state_client: StateClient, by: str, key_id: str, values: tuple[Resealed, ...]
) -> int:
    replaced: int = await state_client.propose(
        lambda at: Reseal(at=at, by=by, key_id=key_id, values=values), draws_secret=True
    )
    return replaced


def _batches(values: Iterable[Resealed]) -> Iterator[tuple[Resealed, ...]]:
    batch: list[Resealed] = []
    for value in values:
        batch.append(value)
        if sum(len(it.old) + len(it.new) for it in batch) >= _BATCH_BYTES:
            yield tuple(batch)
            batch = []
    if batch:
        yield tuple(batch)

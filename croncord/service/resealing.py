"""Sealing again, with the cluster secret that is used now, what was sealed with the one before."""

from collections.abc import Iterable, Iterator

from croncord.errors import NotReady, StoreError
from croncord.pacing import paced
from croncord.ports import Vault
from croncord.service.caller import Caller
from croncord.service.state_client import StateClient
from croncord.service.views import View
from croncord.state.access_commands import Reseal, Resealed
from croncord.state.sealed_values import sealed_values

_BATCH_BYTES = 256 * 1024
"""About how much is agreed on at once."""


class ResealReport(View, frozen=True, kw_only=True):
    """Result of re-encrypting the stored secrets, channel and calendar URLs, and passwords.

    `resealed` counts the re-encrypted values, and `current` counts those that already used the
    current cluster secret. `unreadable` lists values that could not be decrypted and must be set
    again.
    """

    resealed: int
    current: int
    """Sealed with the present secret already."""
    unreadable: list[str]
    """Sealed with a secret that the asked node does not have; they have to be set again."""


async def reseal(state_client: StateClient, vault: Vault | None, caller: Caller) -> ResealReport:
    """Seal everything with the secret that the asked node uses. Raises NotReady."""
    caller.require("admin")
    if vault is None:
        raise NotReady("this node has no encryption key, so it cannot re-encrypt secrets")
    key_id, current, unreadable = vault.key_id, 0, []
    values: list[Resealed] = []
    async for name, sealed, sealed_with in paced(list(sealed_values(await state_client.read()))):
        if sealed_with == key_id:
            current += 1
            continue
        try:
            new = vault.seal(name, vault.open(name, sealed))
        except StoreError:
            unreadable.append(name)  # told to who asks: only they can set it again
            continue
        values.append(Resealed(name=name, old=sealed, new=new))
    done = 0
    for batch in _batches(values):
        done += await _agree(state_client, caller, key_id, batch)
    return ResealReport(resealed=done, current=current, unreadable=sorted(unreadable))


async def _agree(
    state_client: StateClient, caller: Caller, key_id: str, values: tuple[Resealed, ...]
) -> int:
    replaced: int = await state_client.propose(
        lambda at: Reseal(at=at, by=caller.name, key_id=key_id, values=values), draws_secret=True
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

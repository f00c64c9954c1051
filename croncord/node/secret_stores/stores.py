"""Reads an external secret from the store that its reference names.

Reads share no connection pool or process limit, so a slow one cannot delay another. Their number
is bounded by the number of secrets, because concurrent reads of one reference are coalesced.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from croncord.config.settings import Settings
from croncord.domain.auth.secret_reference import CommandReference, VaultReference, parse_reference
from croncord.errors import StoreError
from croncord.node.secret_stores.command import read_command
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.node.shim.secret_masking import CHARACTERS_MIN

if TYPE_CHECKING:
    from croncord.node.secret_stores.vault_reader import VaultReader

TIMEOUT_SECONDS: Final = 10.0
VALUE_BYTES_MAX: Final = 64 * 1024


class ExternalStores:
    """Implements `croncord.protocol.ports.SecretStores`."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._commands = SharedCalls[str](cancel_abandoned=True)
        self._loading: SharedCalls[VaultReader] = SharedCalls(cancel_abandoned=False)
        self._vault: VaultReader | None = None

    async def read(self, reference: str) -> str:
        """Return the current value. Raises StoreError, whose text never contains a value."""
        try:
            parsed = parse_reference(reference)
        except ValueError as error:
            raise StoreError(f"the reference {error}", hint="Set the secret again.") from None
        if isinstance(parsed, VaultReference):
            return _checked(await self._from_vault(parsed))
        return _checked(await self._from_command(parsed))

    async def _from_vault(self, reference: VaultReference) -> str:
        if not self._settings.vault_address:
            raise StoreError(
                f"{self._settings.name} has no vault_address setting",
                hint="Configure Vault on that node and restart it.",
            )
        vault = self._vault or await self._loading.join(None, self._load_vault)
        return await vault.read(reference)

    async def _load_vault(self) -> "VaultReader":
        """Import aiohttp only now, to keep workers small, and in a thread, because it is slow."""

        def load() -> "VaultReader":
            from croncord.node.secret_stores.vault_reader import VaultReader  # noqa: PLC0415

            return VaultReader(self._settings, TIMEOUT_SECONDS)

        self._vault = await asyncio.to_thread(load)
        return self._vault

    async def _from_command(self, reference: CommandReference) -> str:
        path = self._settings.secret_commands.get(reference.name)
        if path is None:
            raise StoreError(
                f"{self._settings.name} has no secret_command named {reference.name}",
                hint=f"Start that node with --secret-command {reference.name}=PATH.",
            )
        return await self._commands.join_fresh(
            reference, lambda: read_command(path, reference, TIMEOUT_SECONDS, VALUE_BYTES_MAX)
        )


def _checked(value: str) -> str:
    if not value.strip():
        raise StoreError("the value is empty", hint="Check the reference and the stored value.")
    if len(value.strip()) < CHARACTERS_MIN:
        raise StoreError(
            f"the value is shorter than {CHARACTERS_MIN} characters, so it cannot be masked in logs",
            hint="Store a longer value.",
        )
    if "\0" in value:
        raise StoreError(
            "the value contains a NUL character, which an environment variable cannot hold",
            hint="Store binary data as Base64.",
        )
    if len(value.encode()) > VALUE_BYTES_MAX:
        raise StoreError(
            f"the value is larger than {VALUE_BYTES_MAX // 1024} KiB",
            hint="Split it into several secrets.",
        )
    return value

"""Reads an external secret from the store that its reference names.

Reads share no connection pool or process limit, so a slow one cannot delay another. Concurrent
reads of one reference are coalesced, unless it has a lease.
"""

import asyncio
import uuid
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from croncord.config.settings import Settings
from croncord.domain.auth.secret_reference import CommandReference, VaultReference, parse_reference
from croncord.errors import StoreError
from croncord.node.process.job_users import JobUsers
from croncord.node.secret_stores.command import read_command
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.protocol.ports import LogKey
from croncord.text.credentials import CHARACTERS_MIN

if TYPE_CHECKING:
    from croncord.node.secret_stores.vault_client import VaultClient

TIMEOUT_SECONDS: Final = 10.0
VALUE_BYTES_MAX: Final = 64 * 1024
_USER_NAME_KEYS: Final = ("username", "user")
"""A value of these Vault keys may be too short for masking, as `app` is."""


class ExternalStores:
    """Implements `croncord.protocol.ports.SecretStores`."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._user = JobUsers.of(settings).helpers_account().identity
        self._commands = SharedCalls[str](cancel_abandoned=True)
        self._loading: SharedCalls[VaultClient] = SharedCalls(cancel_abandoned=False)
        self._vault: VaultClient | None = None

    async def start(self, adopted: Iterable[LogKey]) -> None:
        if self._settings.vault_address:
            (await self._client()).start(map(_holder, adopted))

    async def stop(self) -> None:
        if self._vault is not None:
            await self._vault.stop()

    async def read(self, reference: str, attempt: LogKey) -> str:
        return await self._read(reference, _holder(attempt))

    def release(self, attempt: LogKey) -> str:
        return self._vault.release(_holder(attempt)) if self._vault else ""

    async def check(self, reference: str) -> None:
        holder = f"secret check {uuid.uuid4().hex[:8]}"
        try:
            await self._read(reference, holder)
            if self._vault is not None:
                await self._vault.try_leases(holder)
        finally:
            if self._vault is not None:
                self._vault.release(holder)

    async def vault_fault(self) -> str:
        """Return why this node cannot read from Vault; empty if no cause is known."""
        return await (await self._client()).fault()

    async def lease_fault(self) -> str:
        """Return the latest problem with a lease; empty if there was none recently."""
        return self._vault.lease_fault() if self._vault else ""

    async def _read(self, reference: str, holder: str) -> str:
        try:
            parsed = parse_reference(reference)
        except ValueError as error:
            raise StoreError(f"the reference {error}", hint="Set the secret again.") from None
        if isinstance(parsed, VaultReference):
            value = await (await self._client()).read(parsed, holder)
            return _checked(value, may_be_short=parsed.key in _USER_NAME_KEYS)
        return _checked(await self._from_command(parsed), may_be_short=False)

    async def _client(self) -> "VaultClient":
        if not self._settings.vault_address:
            raise StoreError(
                f"{self._settings.name} has no vault_address setting",
                hint="Configure Vault on that node and restart it.",
            )
        return self._vault or await self._loading.join(None, self._load_vault)

    async def _load_vault(self) -> "VaultClient":
        """Import aiohttp only now, to keep workers small, and in a thread, because it is slow."""

        def load() -> "VaultClient":
            from croncord.node.secret_stores.vault_client import VaultClient  # noqa: PLC0415

            return VaultClient(self._settings, TIMEOUT_SECONDS)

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
            reference,
            lambda: read_command(path, reference, self._user, TIMEOUT_SECONDS, VALUE_BYTES_MAX),
        )


def _holder(attempt: LogKey) -> str:
    return f"attempt {attempt.attempt} of run {attempt.run_id}"


def _checked(value: str, *, may_be_short: bool) -> str:
    if not value.strip():
        raise StoreError("the value is empty", hint="Check the reference and the stored value.")
    if len(value.strip()) < CHARACTERS_MIN and not may_be_short:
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

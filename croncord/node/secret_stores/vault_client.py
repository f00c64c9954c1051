"""Reads KV secrets and dynamic credentials from Vault or OpenBao.

Concurrent attempts share one read of a secret that has no lease. Until its first read, any path
without `/data/` counts as dynamic.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import Final, NamedTuple

import msgspec

from croncord.config.settings import Settings
from croncord.domain.auth.secret_reference import VaultReference
from croncord.errors import StoreError
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.node.secret_stores.vault_http import CONNECTION_HINT, Response, VaultHttp
from croncord.node.secret_stores.vault_leases import Leased, VaultLeases
from croncord.node.secret_stores.vault_response import Fields, fields_of, kv2_hint, value_of
from croncord.node.secret_stores.vault_state import VaultState
from croncord.node.secret_stores.vault_tokens import VaultTokens
from croncord.node.task_set import TaskSet

FINISH_SECONDS: Final = 5.0
"""How long a shutdown or a secret check waits for renewals and revocations."""


class _Secret(NamedTuple):
    fields: Fields
    holder: str
    """The only one who may use a secret with a lease; empty for any other secret."""


class _SealStatus(msgspec.Struct):
    sealed: bool


class VaultClient:
    """A holder is an attempt or a check. It reads each path once, and owns the resulting leases."""

    def __init__(self, settings: Settings, seconds: float) -> None:
        """`seconds` limits a whole read, including logins, redirects and retries. Blocks."""
        self._settings = settings
        self._seconds = seconds
        self._http = VaultHttp(settings, seconds)
        self._state = VaultState(settings)
        self._tokens = VaultTokens(settings, self._http, self._state)
        self._leases = VaultLeases(self._tokens, self._state)
        self._requests = TaskSet("the Vault client", StoreError)
        self._shared = SharedCalls[_Secret](cancel_abandoned=True)
        self._reads: dict[str, dict[str, asyncio.Task[Fields]]] = {}
        """By holder and path."""
        self._has_lease: dict[str, bool] = {}
        """What the latest read of each path showed."""

    def start(self, holders: Iterable[str]) -> None:
        self._tokens.start()
        self._leases.start(holders)

    async def stop(self) -> None:
        with suppress(TimeoutError):  # the next process continues
            async with asyncio.timeout(FINISH_SECONDS):
                await self._requests.wait()
                await self._leases.finish()
                await self._tokens.finish()
        await self._requests.cancel()
        await self._leases.cancel()
        await self._tokens.cancel()
        await self._state.save_or_warn()

    async def read(self, reference: VaultReference, holder: str) -> str:
        """Return a text value as it is, and any other value as JSON. Raises StoreError."""
        self._leases.open(holder)
        # One request per path, so that a user name and its password belong together.
        reads = self._reads.setdefault(holder, {})
        path = reference.path
        if path not in reads:
            reads[path] = self._requests.start(self._read_path(path, holder))
        return value_of(await asyncio.shield(reads[path]), reference)

    def release(self, holder: str) -> str:
        """Revoke the holder's leases in the background. Return those that had already ended."""
        for read in self._reads.pop(holder, {}).values():
            read.cancel()
        return self._leases.close(holder)

    async def try_leases(self, holder: str) -> None:
        """Raise StoreError unless the holder's leases can be renewed and revoked."""
        try:
            async with asyncio.timeout(FINISH_SECONDS):
                problem = await self._leases.try_out(holder)
        except TimeoutError:
            problem = (
                f"its lease was not revoked within {FINISH_SECONDS:g} s; the node keeps trying"
            )
        if problem:
            raise StoreError(
                f"the value can be read, but {problem}",
                hint="Check that the policy allows update on sys/leases/renew and "
                "sys/leases/revoke, and see the node's log.",
            )

    async def fault(self) -> str:
        """Return why this node cannot read from Vault; empty if no cause is known."""
        try:
            response = await self._http.send("GET", "sys/seal-status", in_namespace=False)
            status = response.decoded(_SealStatus)
            if status is not None and status.sealed:
                return "Vault is sealed"
            # A proxy may allow only the paths of secrets.
            is_denied = response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
            if status is None and not is_denied:
                raise response.error()
            await self._tokens.check()
        except StoreError as error:
            return error.message
        return ""

    def lease_fault(self) -> str:
        return self._leases.fault()

    async def _read_path(self, path: str, holder: str) -> Fields:
        if not self._has_lease.get(path):
            secret = await self._shared.join_fresh(path, lambda: self._read_in_time(path, holder))
            if secret.holder in ("", holder):
                return secret.fields
        return (await self._read_in_time(path, holder)).fields

    async def _read_in_time(self, path: str, holder: str) -> _Secret:
        may_lease = self._has_lease.get(path, "/data/" not in path)
        request = self._requests.start(self._request(path, holder, may_lease=may_lease))
        try:
            async with asyncio.timeout(self._seconds):
                # An abandoned request continues, so that its lease can be revoked.
                return await (asyncio.shield(request) if may_lease else request)
        except TimeoutError:
            message = f"Vault did not respond within {self._seconds:g} s"
            raise StoreError(message, hint=CONNECTION_HINT) from None

    async def _request(self, path: str, holder: str, *, may_lease: bool) -> _Secret:
        async with self._tokens.request(path, may_lease=may_lease) as (response, token):
            if response.status == HTTPStatus.FORBIDDEN:
                raise self._denial(path, response)
            leased = response.decoded(Leased) or Leased()
            if response.status == HTTPStatus.OK:
                self._has_lease[path] = bool(leased.lease_id)
            if leased.lease_id:
                await self._leases.add(path, holder, leased, token)
        return _Secret(fields_of(path, response), holder if leased.lease_id else "")

    def _denial(self, path: str, response: Response) -> StoreError:
        if self._settings.vault_token_file:
            subject = "the token in vault_token_file has not expired, and that its policy"
        elif self._settings.vault_role_id or self._settings.vault_kubernetes_role:
            subject = "the policy of the node's Vault role"
        else:
            subject = "Vault Agent has use_auto_auth_token set, and that its policy"
        return StoreError(
            f"Vault denied access to {path} ({response.cause})",
            hint=f"Check that {subject} allows reading this path.{kv2_hint(path)}",
        )

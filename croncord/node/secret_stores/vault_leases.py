"""Renews the leases of dynamic credentials during an attempt, and revokes them after it."""

import asyncio
import logging
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final

import msgspec

from croncord.errors import StoreError
from croncord.node.secret_stores.vault_http import Response
from croncord.node.secret_stores.vault_state import (
    FAILURE_PAUSE_SECONDS,
    Lease,
    Lifetime,
    Token,
    VaultState,
)
from croncord.node.secret_stores.vault_tokens import VaultTokens
from croncord.node.task_set import TaskSet

log = logging.getLogger(__name__)

REPORT_SECONDS: Final = 3600.0
"""How long the health check reports a problem that does not recur."""
_RETRY_SECONDS_MAX: Final = 300.0


class Leased(msgspec.Struct):
    lease_id: str = ""
    """Only this shows a lease. KV version 1 has a `lease_duration` without one."""
    lease_duration: int = 0
    renewable: bool = False


class _Denied(StoreError):
    """The policy forbids the request."""


class VaultLeases:
    """A lease lasts as long as its holder is open.

    It is also revoked if the script never starts. A disconnected worker keeps it until it has
    delivered the log. If the response to a read is lost, its lease ends with its TTL or its token.
    A policy that forbids renewal or revocation is reported in the log, by `doctor` and by `secret
    check`.
    """

    def __init__(self, tokens: VaultTokens, state: VaultState) -> None:
        self._tokens = tokens
        self._state = state
        self._holders: dict[str, asyncio.Event] = {}
        """Each event is set when its holder is closed."""
        self._tasks = TaskSet("the Vault client", StoreError)
        self._keepers: dict[Lease, asyncio.Task[str]] = {}
        self._problems: dict[tuple[str, str], tuple[float, str]] = {}
        """The time and text of the latest problem, by action and path."""

    def start(self, holders: Iterable[str]) -> None:
        """Take over the leases of the previous process. Only those of `holders` are still in use."""
        for holder in holders:
            self.open(holder)
        for lease in self._state.leases.values():
            if lease not in self._keepers:
                self._keepers[lease] = self._tasks.start(self._keep(lease, at_once=True))

    async def finish(self) -> None:
        """Revoke what is unused, and give the rest its full TTL for the time without a daemon."""
        used = [it for it in self._keepers if it.holder in self._holders]
        ending = [asyncio.shield(task) for it, task in self._keepers.items() if it not in used]
        await asyncio.gather(*ending, *map(self._renew, used))

    async def cancel(self) -> None:
        await self._tasks.cancel()

    def open(self, holder: str) -> None:
        self._holders.setdefault(holder, asyncio.Event())

    def close(self, holder: str) -> str:
        """Begin to revoke the holder's leases. Return which of them had already ended, and why."""
        if (closed := self._holders.pop(holder, None)) is None:
            return ""
        closed.set()
        leases = self._leases_of(holder)
        for lease in leases:
            if self._expires_at(lease) <= time.time():
                self._note_loss(lease)
        return "; ".join(it.loss for it in leases if it.loss)

    async def try_out(self, holder: str) -> str:
        """Renew and revoke the holder's leases, and return the first problem."""
        leases = self._leases_of(holder)
        keepers = [asyncio.shield(self._keepers[it]) for it in leases]
        problems = [await self._renew(it) for it in leases]
        self.close(holder)
        return next(filter(None, [*problems, *await asyncio.gather(*keepers)]), "")

    async def add(self, path: str, holder: str, leased: Leased, token: Token) -> None:
        """Record a new lease. Raises StoreError if the credentials must not be used.

        That includes a failure to write `vault.json`, so the attempt does not start.
        """
        life = Lifetime.of(leased.lease_duration, is_renewable=leased.renewable)
        if leased.lease_id in self._state.leases:
            raise StoreError(
                f"the read of {path} returned the lease of another attempt",
                hint="Turn off the cache of the proxy in front of Vault.",
            )
        lease = self._state.leases[leased.lease_id] = Lease(
            leased.lease_id, path, holder, token.value, life
        )
        self._tokens.dedicate(self._tokens.hold(token))
        self._keepers[lease] = self._tasks.start(self._keep(lease, at_once=False))
        if token.uses is not None and not token.login:
            raise StoreError(
                f"the Vault secret {path} has a lease, which other reads could end, because the "
                "token in vault_token_file has a use limit",
                hint="Use a token without a use limit, or an AppRole.",
            )
        await self._state.save()

    def fault(self) -> str:
        at, text = max(self._problems.values(), default=(0.0, ""))
        return text if time.time() - at < REPORT_SECONDS else ""

    def _leases_of(self, holder: str) -> list[Lease]:
        return [it for it in self._keepers if it.holder == holder]

    def _expires_at(self, lease: Lease) -> float:
        return min(lease.life.expires_at, self._state.tokens[lease.token].life.expires_at)

    async def _keep(self, lease: Lease, *, at_once: bool) -> str:
        """Return why the lease was not revoked."""
        if (closed := self._holders.get(lease.holder)) is not None:
            renewal = self._tasks.start(self._keep_renewed(lease, at_once=at_once))
            await closed.wait()
            renewal.cancel()
        problem = await self._revoke(lease)
        del self._state.leases[lease.id], self._keepers[lease]
        self._tokens.release(self._state.tokens[lease.token])
        await self._state.save_or_warn()
        return problem

    async def _keep_renewed(self, lease: Lease, *, at_once: bool) -> None:
        pause = 0.0 if at_once else lease.life.pause()
        while not lease.loss:
            # At the token's end, a renewal shows whether Vault has revoked the lease.
            await asyncio.sleep(min(pause, max(1.0, self._expires_at(lease) - time.time())))
            problem = await self._renew(lease)
            if lease.life.remaining <= 0:
                self._note_loss(lease)
            pause = (
                min(lease.life.pause(), FAILURE_PAUSE_SECONDS) if problem else lease.life.pause()
            )

    async def _renew(self, lease: Lease) -> str:
        """Return the problem; empty if there is none."""
        if lease.loss or not lease.life.is_renewable:
            return ""
        life = lease.life
        had_obstacle = bool(lease.life.obstacle)
        try:
            response = await self._request(lease, "renew", increment=life.seconds)
            if "lease not found" in response.cause or "lease expired" in response.cause:
                self._note_loss(lease)
                return lease.loss
            if response.status != HTTPStatus.OK or (renewed := response.decoded(Leased)) is None:
                raise response.error()
        except StoreError as error:
            if had_obstacle and life.remaining < 1:  # too close to its end for a renewal
                return ""
            life.obstacle = f"could not be renewed ({error.message})"
            return self._report(
                "renew", lease, f"cannot renew the lease of {lease.path}: {error.message}"
            )
        life.extend(renewed.lease_duration)
        self._problems.pop(("renew", lease.path), None)
        if life.obstacle and not had_obstacle:
            log.warning(
                "the lease of %s for %s %s, and expires in %d s",
                *(lease.path, lease.holder, life.obstacle, renewed.lease_duration),
            )
        await self._state.save_or_warn()
        return ""

    async def _revoke(self, lease: Lease) -> str:
        """Retry until Vault ends the lease itself. Return why it was not revoked."""
        pause = 1.0
        while True:
            try:
                response = await self._request(lease, "revoke", sync=True)
                if response.status not in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
                    raise response.error()
            except StoreError as error:
                text = f"cannot revoke the lease of {lease.path}, so its credentials can stay valid until it expires: {error.message}"
                self._report("revoke", lease, text)
                if isinstance(error, _Denied) or self._expires_at(lease) <= time.time():
                    return text
            else:
                self._problems.pop(("revoke", lease.path), None)
                return ""
            await asyncio.sleep(pause)
            pause = min(2 * pause, _RETRY_SECONDS_MAX)

    async def _request(self, lease: Lease, action: str, **fields: object) -> Response:
        path = f"sys/leases/{action}"
        body = {"lease_id": lease.id, **fields}
        token = self._state.tokens[lease.token]
        async with self._tokens.request(path, body, preferred=token) as (response, _):
            if response.status == HTTPStatus.FORBIDDEN:
                raise _Denied(f"Vault denied access to {path} ({response.cause})")
            return response

    def _note_loss(self, lease: Lease) -> None:
        if lease.loss:
            return
        token = self._state.tokens[lease.token]
        now = time.time()
        if lease.life.expires_at <= min(now + 1, token.life.expires_at):
            cause = f"it {lease.life.obstacle or 'was not renewed in time'}"
        elif token.life.expires_at <= now + 1:
            cause = f"the node's token {token.life.obstacle or 'was not renewed in time'}"
        else:
            cause = "it or its token was revoked"
        at = datetime.fromtimestamp(min(now, self._expires_at(lease)), UTC)
        lease.loss = (
            f"the Vault lease of {lease.path} ended early, by {at:%H:%M:%S} UTC, because {cause}"
        )
        self._report("keep", lease, lease.loss)

    def _report(self, action: str, lease: Lease, text: str) -> str:
        log.warning("%s: %s", lease.holder, text)
        self._problems[action, lease.path] = time.time(), text
        return text

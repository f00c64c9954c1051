"""The node's Vault tokens: which one a request uses, their renewal and their revocation.

Vault revokes a lease together with the token that created it. Therefore:

- A replaced token is renewed until its last lease has ended, and only then revoked.
- A lease is created with a fresh token, so that the run gets nearly the token's whole maximum TTL.
- A token with limited uses creates one lease, and keeps its other uses for its own renewal.

The node also logs in again when Vault denies a path, because the role may have a new policy. Neither
a denial nor a lease replaces a token that is younger than a minute and than a tenth of its TTL, and
the token stays if that login fails. A lease does not replace a periodic token.

A node logs in at startup unless it still has a token, and again when the token has expired, is used
up or was revoked. It renews a token at half of the remaining TTL, also while idle. With limited
uses, the last possible renewal requests the maximum TTL.
"""

import asyncio
import logging
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec

from croncord.config.settings import Settings
from croncord.errors import StoreError
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.node.secret_stores.vault_http import Response, VaultHttp, retried
from croncord.node.secret_stores.vault_login import AuthResponse, VaultLogin, read_credential
from croncord.node.secret_stores.vault_state import (
    FAILURE_PAUSE_SECONDS,
    Lifetime,
    Token,
    VaultState,
)
from croncord.node.task_set import TaskSet

log = logging.getLogger(__name__)

FRESH_SECONDS: Final = 60.0
"""A token is fresh for this long, and for at most a tenth of its TTL."""
_OPTIONAL_LOGIN_SECONDS: Final = 3.0
_EXPIRY_MARGIN_SECONDS: Final = 10.0
_LAST_INCREMENT_SECONDS: Final = 32 * 86400
"""Vault's default maximum TTL."""
_LEASE_REQUEST_SECONDS: Final = 95.0
"""Vault works on a request for up to 90 s. Only its response names the lease to revoke."""


class _Properties(msgspec.Struct):
    ttl: int
    creation_ttl: int
    num_uses: int
    renewable: bool = False
    period: int = 0
    explicit_max_ttl: int = 0


class _Lookup(msgspec.Struct):
    data: _Properties


class VaultTokens:
    def __init__(self, settings: Settings, http: VaultHttp, state: VaultState) -> None:
        self._file = settings.vault_token_file
        self._http = http
        self._state = state
        logs_in = settings.vault_role_id or settings.vault_kubernetes_role
        self._login = VaultLogin(settings, http, state) if logs_in else None
        self._has_logged_in = False
        self._choosing = asyncio.Lock()
        self._calls = SharedCalls[Token](cancel_abandoned=False)
        self._holds = Counter(it.token for it in state.leases.values())
        """The number of requests and leases that need each token."""
        self._renewals: dict[Token, asyncio.Task[None]] = {}
        self._renewing = TaskSet("the Vault client", StoreError)
        self._revoking = TaskSet("the Vault client", StoreError)
        if state.current and state.current.login != (self._login.name if self._login else ""):
            state.current = None

    def start(self) -> None:
        """Take over the tokens of the previous process."""
        for token in list(self._state.tokens.values()):
            self._keep_renewed(token, at_once=True)
            self._end_if_unused(token)

    async def finish(self) -> None:
        """Prepare for a shutdown. An AppRole token stays, because its secret ID may be used up.

        An unused Kubernetes token is revoked.
        """
        if self._login is not None and not self._login.is_approle:
            self._make_current(None)
        leasing = [it for it in self._renewals if self._holds[it.value] and it.uses is None]
        await asyncio.gather(*map(self._renew, leasing), self._revoking.wait())

    async def cancel(self) -> None:
        await self._renewing.cancel()
        await self._revoking.cancel()

    @asynccontextmanager
    async def request(
        self,
        path: str,
        body: Mapping[str, object] | None = None,
        *,
        may_lease: bool = False,
        preferred: Token | None = None,
    ) -> AsyncIterator[tuple[Response, Token]]:
        """Send a request, and keep its token valid during the block. Raises StoreError."""
        seconds = _LEASE_REQUEST_SECONDS if may_lease else None
        if preferred is not None and preferred.uses is None and _is_usable(preferred):
            token = self.hold(preferred)
        else:
            token = await self._take(may_lease=may_lease)
        try:
            response = await self._send(token, path, body, seconds)
            if response.status == HTTPStatus.FORBIDDEN and await self._may_replace(token):
                denied, token = token, await self._take(may_lease=may_lease, denied=token)
                self.release(denied)
                if token is not denied:
                    response = await self._send(token, path, body, seconds)
            yield response, token
        finally:
            self.release(token)

    def hold(self, token: Token) -> Token:
        self._holds[token.value] += 1
        return token

    def release(self, token: Token) -> None:
        self._holds[token.value] -= 1
        self._end_if_unused(token)

    def dedicate(self, token: Token) -> None:
        """Keep other requests from using up a token that this node can replace."""
        if token.login and token.uses is not None and token is self._state.current:
            self._make_current(None)

    async def check(self) -> None:
        """Raise StoreError if the node cannot authenticate.

        Logins can use up a secret ID, so this logs in only until the first one has succeeded.

        `doctor` therefore reports no rejected login while the node has a token that it can renew.
        """
        if self._login is not None:
            await self._check_login(self._login)
            return
        token = await self._given_token()
        response = await self._look_up(token) if token.uses is None else None
        if self._file and token.is_invalid:
            raise StoreError("the token in vault_token_file has expired or was revoked")
        if not self._file and response is not None and response.status == HTTPStatus.FORBIDDEN:
            raise StoreError(
                f"Vault denies requests without a token ({response.cause}); set "
                "use_auto_auth_token in Vault Agent, or give the node a login method"
            )

    async def _check_login(self, login: VaultLogin) -> None:
        await login.credential()
        token = self._state.current
        if token is not None and token.uses is None:
            await self._look_up(token)
        if token is not None and _is_usable(token) and not token.life.obstacle:
            self._has_logged_in = True
        elif self._state.rejection is not None or not self._has_logged_in:
            await self._log_in(login, is_needed=True)

    # Choosing a token

    async def _take(self, *, may_lease: bool, denied: Token | None = None) -> Token:
        """Return a token that is held, and of which one use is reserved."""
        if self._login is None:
            token = self.hold(await self._given_token())
        else:
            # One login at a time: five concurrent ones with an expired secret ID lock the role.
            async with self._choosing:
                token = self.hold(
                    await self._own_token(self._login, may_lease=may_lease, denied=denied)
                )
        token.spend()
        if may_lease:
            self.dedicate(token)
        return token

    async def _given_token(self) -> Token:
        return await self._calls.join(None, lambda: self._read_token(self._file))

    async def _read_token(self, file: Path | None) -> Token:
        value = await read_credential(file, "vault_token_file") if file else ""
        token = self._state.tokens.setdefault(value, Token(value))
        if token is not self._state.current:
            self._make_current(token)
            if value and token.uses is None:
                await self._look_up(token)
        return token

    async def _own_token(
        self, login: VaultLogin, *, may_lease: bool, denied: Token | None
    ) -> Token:
        token = self._state.current
        if token is not None and _is_usable(token):
            # After a denial, a new token helps if the role has been given another policy.
            wants_fresh = token is denied or (may_lease and not token.is_endless)
            wants_unused = may_lease and token.uses is not None
            if wants_unused or (wants_fresh and time.time() >= token.fresh_until):
                token.fresh_until = _fresh_until(token.life)  # the next requests do not try again
                with suppress(StoreError, TimeoutError):  # the current token still works
                    async with asyncio.timeout(_OPTIONAL_LOGIN_SECONDS):
                        await self._log_in(login, is_needed=False)
            if self._state.current is not None:
                return self._state.current
        return await self._log_in(login, is_needed=True)

    async def _log_in(self, login: VaultLogin, *, is_needed: bool) -> Token:
        async def log_in() -> Token:
            auth = await login.log_in(is_needed=is_needed)
            life = Lifetime.of(auth.lease_duration, is_renewable=auth.renewable)
            token = Token(auth.client_token, login.name, life, auth.num_uses or None)
            token.fresh_until = _fresh_until(life)
            self._state.tokens[token.value] = token
            self._has_logged_in = True
            self._make_current(token)
            self._keep_renewed(token)
            if token.uses is None:  # a burst can need many of the others; each lease saves its own
                await self._look_up(token)
                await self._state.save_or_warn()
            return token

        return await self._calls.join(None, log_in)

    async def _may_replace(self, token: Token) -> bool:
        """Check whether another token could succeed where this one was denied."""
        if token.uses is None and token.was_looked_up and not token.is_invalid:
            await self._look_up(token)  # older servers do not say that a token is invalid
        return token.is_invalid or not token.login or time.time() >= token.fresh_until

    def _make_current(self, token: Token | None) -> None:
        previous, self._state.current = self._state.current, token
        if previous is not None:
            self._end_if_unused(previous)

    # Requests

    async def _send(
        self,
        token: Token,
        path: str,
        body: Mapping[str, object] | None = None,
        seconds: float | None = None,
    ) -> Response:
        """Send with retries. The caller counts one use of the token."""

        async def send() -> Response:
            method = "GET" if body is None else "POST"
            response = await self._http.send(method, path, token.value, body, seconds=seconds)
            if response.status == HTTPStatus.INTERNAL_SERVER_ERROR:  # a retry takes another use
                token.spend()
            return response

        response = await retried(send)
        if response.status == HTTPStatus.FORBIDDEN and "invalid token" in response.cause:
            token.is_invalid = True
        return response

    async def _look_up(self, token: Token) -> Response | None:
        """Update what is known about a token. Other requests report a Vault that is unreachable."""
        try:
            response = await self._send(token, "auth/token/lookup-self")
        except StoreError:
            return None
        if response.status == HTTPStatus.FORBIDDEN:
            token.is_invalid |= token.was_looked_up
        elif token.value and (lookup := response.decoded(_Lookup)) is not None:
            found = lookup.data
            if not token.login:
                ttl = found.ttl or min(1, found.creation_ttl)  # also 0 in its last second
                token.life = Lifetime.of(ttl, is_renewable=found.renewable)
                token.life.seconds = found.period or found.creation_ttl
                token.uses = max(0, found.num_uses) if found.num_uses else None
            token.is_endless = bool(found.period) and not found.explicit_max_ttl
            token.was_looked_up = True
            token.is_invalid = False
            self._keep_renewed(token)
        return response

    # Renewal and revocation

    def _keep_renewed(self, token: Token, *, at_once: bool = False) -> None:
        async def keep() -> None:
            pause = 0.0 if at_once else token.life.pause()
            while True:
                await asyncio.sleep(pause)
                is_renewed = await self._renew(token)
                if token.is_invalid or token.life.remaining <= 0:
                    return
                if is_renewed:
                    pause = token.life.pause()
                else:
                    pause = min(token.life.pause(), FAILURE_PAUSE_SECONDS)

        is_idle = token not in self._renewals or self._renewals[token].done()
        if token.life.is_renewable and is_idle and self._is_needed(token):
            self._renewals[token] = self._renewing.start(keep())

    async def _renew(self, token: Token) -> bool:
        """Return False if the renewal should be repeated soon."""
        body: dict[str, object] = {}
        if token.uses is not None:
            if not self._holds[token.value]:
                return True
            if token.uses <= 1:  # the last use would revoke it
                token.life.obstacle = token.life.obstacle or "has no uses left for a renewal"
                return True
            if token.uses == 2 and token.login:
                body["increment"] = _LAST_INCREMENT_SECONDS
        try:
            response = await self._send(token, "auth/token/renew-self", body)
        except StoreError as error:
            cause = error.message
            is_final = False
        else:
            if not response.is_temporary:
                token.spend()
            if (renewed := response.decoded(AuthResponse)) is not None:
                token.life.extend(renewed.auth.lease_duration)
                await self._state.save_or_warn()
                return True
            cause = response.cause
            is_final = not response.is_temporary
        if not token.life.obstacle and not token.is_invalid:
            log.warning("cannot renew the node's Vault token: %s", cause)
            token.life.obstacle = f"could not be renewed ({cause})"
        return is_final

    def _is_needed(self, token: Token) -> bool:
        return token is self._state.current or self._holds[token.value] > 0

    def _end_if_unused(self, token: Token) -> None:
        if self._is_needed(token):
            return
        del self._holds[token.value]
        if renewal := self._renewals.pop(token, None):
            renewal.cancel()
        if token.login:
            self._revoking.start(self._revoke(token))
        else:
            self._state.tokens.pop(token.value, None)

    async def _revoke(self, token: Token) -> None:
        while not token.is_invalid and token.life.remaining > 0:
            with suppress(StoreError):  # the health check reports a Vault that is unreachable
                response = await self._send(token, "auth/token/revoke-self", {})
                if response.status == HTTPStatus.FORBIDDEN and token.uses != 0:
                    log.warning("cannot revoke a replaced Vault token: %s", response.cause)
                if not response.is_temporary:
                    break
            await asyncio.sleep(FAILURE_PAUSE_SECONDS)
        self._state.tokens.pop(token.value, None)
        await self._state.save_or_warn()


def _is_usable(token: Token) -> bool:
    margin = min(_EXPIRY_MARGIN_SECONDS, token.life.seconds / 4)
    has_uses = token.uses is None or token.uses > 1  # Vault returns no lease for the last use
    return not token.is_invalid and has_uses and token.life.remaining > margin


def _fresh_until(life: Lifetime) -> float:
    return time.time() + min(FRESH_SECONDS, life.seconds / 10)

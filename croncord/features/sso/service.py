"""Single sign-on (SSO): the redirect to the identity provider and the callback with a code.

The flow is stateless. The browser holds the authorization request in a signed cookie, so any node
can handle the callback, and a callback meant for another browser is rejected.
"""

import hmac
import logging
import re
import secrets
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from croncord.domain.auth.identity_provider import AuthRequest, IdentityProvider
from croncord.errors import CronCordError, NotFound, NotReady, Unauthenticated
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import derive, read_signed, sign
from croncord.service.auth.throttle import Throttle

AUTH_REQUEST_SECONDS: Final = 600
"""A sign-in must finish within this time."""
NEXT_BYTES_MAX: Final = 2000
"""Browsers drop cookies over 4 KB, and encoding makes the path longer."""
_PURPOSE: Final = "auth_request"
_ERROR: Final = re.compile(r"[a-z_]{1,50}")
"""The error codes that may be displayed. Anyone can craft a callback URL with arbitrary text."""

_log = logging.getLogger(__name__)


class _PendingSignIn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The cookie of an authorization request. Its secrets are derived from `id` and the key."""

    id: str
    next: str
    expires: int
    """Unix seconds."""


class SignInRedirect(NamedTuple):
    """The redirect URL, and the cookie that the browser must send with the callback."""

    url: str
    cookie: str


class ProviderSignIn:
    """Signs users in through the identity provider, if one is configured."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._access = services.access
        self._provider = services.provider
        self._throttle = Throttle(services.state_client.clock)

    @property
    def name(self) -> str:
        """The provider's display name; empty without a provider."""
        return self._provider.name if self._provider else ""

    async def begin(self, return_to: str, next_path: str) -> SignInRedirect:
        """Start a sign-in that returns to `next_path`. Raises NotFound, ProviderFailed."""
        provider, key = self._present()
        expires = int(self._state_client.now().timestamp()) + AUTH_REQUEST_SECONDS
        kept = next_path if len(next_path.encode()) <= NEXT_BYTES_MAX else "/"
        pending = _PendingSignIn(secrets.token_urlsafe(16), kept, expires)
        url = await provider.address(_auth_request(pending, key, return_to))
        return SignInRedirect(url, sign(pending, key, _PURPOSE))

    def next_path(self, cookie: str) -> str:
        """Return the page to open after sign-in; empty if the cookie is invalid or expired."""
        pending = self._read(cookie)
        return pending.next if pending else ""

    async def end(
        self, cookie: str, answer: Mapping[str, str], return_to: str, address: str
    ) -> tuple[Caller, str]:
        """Handle the provider's callback. Return the caller and the session cookie value.

        Raises the errors of `IdentityProvider.person` and `AccessService.admit`, Unauthenticated if
        the sign-in was not started in this browser, and Throttled after several failures.
        """
        provider, key = self._present()
        if not answer.get("code"):
            word = answer.get("error", "")
            reason = f": {word}" if _ERROR.fullmatch(word) else ""
            raise Unauthenticated(f"{provider.name} denied the sign-in{reason}")
        pending = self._read(cookie)
        auth_request = _auth_request(pending, key, return_to) if pending else None
        state = answer.get("state", "").encode(errors="replace")
        if auth_request is None or not hmac.compare_digest(state, auth_request.state.encode()):
            raise Unauthenticated(
                "this sign-in has expired or was started in another browser",
                hint="Sign in again from this browser.",
            )
        self._throttle.attempt(auth_request.state)
        try:
            found = await self._access.admit(
                await provider.person(auth_request, answer["code"]), address
            )
        except CronCordError as error:
            _log.warning(
                "sign-in refused: by %s from %s: %s",
                provider.name,
                address,
                error,
                extra={"address": address},
            )
            raise
        self._throttle.succeeded(auth_request.state)
        return found

    def _present(self) -> tuple[IdentityProvider, bytes]:
        if self._provider is None:
            raise NotFound(
                "single sign-on (SSO) is not configured on this node",
                hint="See /docs/secure/sso in the manual.",
            )
        key = self._state_client.state.session_key
        if not key:
            raise NotReady("the cluster is still being set up", hint="Try again in a few seconds.")
        return self._provider, key

    def _read(self, cookie: str) -> _PendingSignIn | None:
        pending = read_signed(
            cookie, self._state_client.state.session_key, _PURPOSE, _PendingSignIn
        )
        return (
            pending if pending and pending.expires > self._state_client.now().timestamp() else None
        )


def _auth_request(pending: _PendingSignIn, key: bytes, return_to: str) -> AuthRequest:
    state, nonce, verifier = (
        derive(key, f"{_PURPOSE} {part}", pending.id) for part in ("state", "nonce", "verifier")
    )
    return AuthRequest(return_to, state, nonce, verifier)

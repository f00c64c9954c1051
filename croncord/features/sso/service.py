"""Signing in with the word of an identity provider: out to it, and back with a code.

Nothing is kept here between the two. The browser brings the auth_request back in a signed cookie, so any
node may end what another one began, and an answer that was meant for another browser is refused.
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
from croncord.service.auth.authentication import AccessService
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import derive, read_signed, sign
from croncord.service.auth.throttle import Throttle
from croncord.service.state_client import StateClient

ERRAND_SECONDS: Final = 600
NEXT_BYTES_MAX: Final = 2000
"""Browsers drop a cookie of more than four kilobytes, and this becomes longer on the way there."""
_PURPOSE: Final = "auth_request"
_ERROR: Final = re.compile(r"[a-z_]{1,50}")
"""What a provider may say on our page: anybody can write a link with an answer of theirs."""

_log = logging.getLogger(__name__)


class _Begun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the browser keeps of an auth_request; its secrets are made from the id, with the key."""

    id: str
    next: str
    expires: int
    """Seconds since 1970."""


class Departure(NamedTuple):
    """Where the browser goes, and what it is to bring back."""

    url: str
    cookie: str


class ProviderSignIn:
    """Lets people in whom the identity provider knows, if there is one."""

    def __init__(
        self, state_client: StateClient, access: AccessService, provider: IdentityProvider | None
    ) -> None:
        self._state_client = state_client
        self._access = access
        self._provider = provider
        self._throttle = Throttle(state_client.clock)

    @property
    def name(self) -> str:
        """What people call the provider; empty when there is none."""
        return self._provider.name if self._provider else ""

    async def begin(self, return_to: str, next_path: str) -> Departure:
        """Begin an auth_request that ends on the page `next_path`. Raises NotFound, ProviderFailed."""
        provider, key = self._present()
        expires = int(self._state_client.now().timestamp()) + ERRAND_SECONDS
        kept = next_path if len(next_path.encode()) <= NEXT_BYTES_MAX else "/"
        begun = _Begun(secrets.token_urlsafe(16), kept, expires)
        url = await provider.address(_errand(begun, key, return_to))
        return Departure(url, sign(begun, key, _PURPOSE))

    def next_path(self, cookie: str) -> str:
        """Return where an auth_request was to end; empty when it is none of ours, or too old."""
        begun = self._read(cookie)
        return begun.next if begun else ""

    async def end(
        self, cookie: str, answer: Mapping[str, str], return_to: str, address: str
    ) -> tuple[Caller, str]:
        """Sign in whom the answer stands for; returns who it is and the session cookie's value.

        Raises what `IdentityProvider.person` and `AccessService.admit` do; Unauthenticated when the
        auth_request was not begun in this browser; Throttled after several wrong answers.
        """
        provider, key = self._present()
        if not answer.get("code"):
            word = answer.get("error", "")
            reason = f": {word}" if _ERROR.fullmatch(word) else ""
            raise Unauthenticated(f"{provider.name} denied the sign-in{reason}")
        begun = self._read(cookie)
        auth_request = _errand(begun, key, return_to) if begun else None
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
                "single sign-on (SSO) is not configured on this node", hint="See docs/sso.md."
            )
        key = self._state_client.state.session_key
        if not key:
            raise NotReady("the cluster is still being set up", hint="Try again in a few seconds.")
        return self._provider, key

    def _read(self, cookie: str) -> _Begun | None:
        begun = read_signed(cookie, self._state_client.state.session_key, _PURPOSE, _Begun)
        return begun if begun and begun.expires > self._state_client.now().timestamp() else None


def _errand(begun: _Begun, key: bytes, return_to: str) -> AuthRequest:
    state, nonce, verifier = (
        derive(key, f"{_PURPOSE} {part}", begun.id) for part in ("state", "nonce", "verifier")
    )
    return AuthRequest(return_to, state, nonce, verifier)

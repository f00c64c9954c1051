"""Signing in with another's word: what an identity provider is asked and what it tells. Pure."""

from typing import ClassVar, NamedTuple, Protocol

from croncord.domain.auth.credentials import Account, Grants, Role
from croncord.errors import CronCordError


class ProviderFailed(CronCordError):
    """The identity provider did not answer, or not as it should."""

    kind = "provider-failed"

    status: ClassVar[int] = 502
    title: ClassVar[str] = "Identity provider failed"

    def __init__(
        self, message: str, *, hint: str = "Try again, or sign in with a password or token."
    ) -> None:
        super().__init__(message, hint=hint)


class AuthRequest(NamedTuple):
    """One way to the provider and back; only the browser that began it can end it."""

    return_to: str
    """Where the provider sends the browser afterwards."""
    state: str
    """Comes back with the browser."""
    nonce: str
    """Comes back inside of what the provider signs."""
    verifier: str
    """Proves to the provider that who ends the sign-in began it; until then it knows a digest."""


class Person(NamedTuple):
    """Somebody whom the provider vouches for."""

    account: Account
    name: str
    role: Role
    """What their groups give them here; see `croncord.domain.auth.group_roles`."""
    grants: Grants = ()


class IdentityProvider(Protocol):
    """Who knows the people of a company."""

    @property
    def name(self) -> str:
        """What people call it."""

    async def address(self, auth_request: AuthRequest) -> str:
        """Return where to send the browser. Raises ProviderFailed."""

    async def person(self, auth_request: AuthRequest, code: str) -> Person:
        """Return whom the code that the browser came back with stands for.

        Raises ProviderFailed; Unauthenticated when what the provider says cannot be trusted, and
        Forbidden for somebody who may do nothing here.
        """

"""The interface to an identity provider for single sign-on (SSO)."""

from typing import ClassVar, NamedTuple, Protocol

from croncord.domain.auth.credentials import Account, Grants, Role
from croncord.errors import CronCordError


class ProviderFailed(CronCordError):
    """The identity provider did not respond, or sent an invalid response."""

    kind = "provider-failed"

    status: ClassVar[int] = 502
    title: ClassVar[str] = "Identity provider failed"

    def __init__(
        self, message: str, *, hint: str = "Try again, or sign in with a password or token."
    ) -> None:
        super().__init__(message, hint=hint)


class AuthRequest(NamedTuple):
    """One authorization request. Only the browser that started it can complete it."""

    return_to: str
    """The redirect URI."""
    state: str
    """Returned in the redirect."""
    nonce: str
    """Returned in the signed ID token."""
    verifier: str
    """PKCE code verifier. The provider sees only its digest until the sign-in is completed."""


class ProviderUser(NamedTuple):
    """A user that the provider has authenticated."""

    account: Account
    name: str
    role: Role
    """Derived from the user's groups; see `reach_of`."""
    grants: Grants = ()


class IdentityProvider(Protocol):
    """An SSO identity provider."""

    @property
    def name(self) -> str:
        """Display name of the provider."""

    async def address(self, auth_request: AuthRequest) -> str:
        """Return the authorization URL to redirect the browser to. Raises ProviderFailed."""

    async def person(self, auth_request: AuthRequest, code: str) -> ProviderUser:
        """Exchange an authorization code for the user.

        Raises ProviderFailed, Unauthenticated if the provider's response cannot be trusted, and
        Forbidden for a user without any role.
        """

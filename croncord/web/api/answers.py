"""Response schemas for the OpenAPI document."""

import msgspec

from croncord.domain.auth.credentials import Grant, Scope
from croncord.operations import Time, View


class TokenAnswer(View, frozen=True, kw_only=True):
    """An API token. The secret (`token`) is returned only when the token is created or rotated.

    `expires_at` includes the node's maximum token age. `last_used_on` is a day in UTC (YYYY-MM-DD), or
    null if no use was recorded.
    """

    id: str
    name: str
    prefix: str
    """The first characters of the secret."""
    role: str
    grants: list[Grant]
    scopes: list[Scope]
    created_at: Time
    created_by: str
    expires_at: Time | None
    rotated_at: Time | None
    last_used_on: str | None
    token: str | msgspec.UnsetType = msgspec.UNSET


class TokenPage(View, frozen=True, kw_only=True):
    """A page of API tokens, sorted by name, without their secrets."""

    items: list[TokenAnswer]
    next_cursor: str | None
    total: int


class UserAnswer(View, frozen=True, kw_only=True):
    """A user.

    `provider` is the URL of the user's identity provider, or null if the user signs in with a
    password.
    """

    name: str
    role: str
    grants: list[Grant]
    created_at: Time
    provider: str | None


class UserPage(View, frozen=True, kw_only=True):
    """A page of users, sorted by name."""

    items: list[UserAnswer]
    next_cursor: str | None
    total: int


class MeAnswer(View, frozen=True, kw_only=True):
    """The authenticated user or API token and its permissions."""

    name: str
    role: str
    grants: list[Grant]
    scopes: list[Scope]


class LinkAnswer(View, frozen=True, kw_only=True):
    """A one-time link for a browser."""

    url: str
    expires_at: Time

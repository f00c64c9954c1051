"""API operations for API tokens, users, sessions and one-time sign-in links."""

from datetime import datetime
from typing import Annotated

import msgspec

from croncord.domain.auth.credentials import AddressPurpose, Grant, Grants, Role, Scope
from croncord.domain.model import Label, Name, Value
from croncord.operations import NO_CONTENT, Input, Json, Operation, Time, View


class NewToken(Value, frozen=True, kw_only=True):
    """Request to create an API token."""

    name: Label
    """The name of a user's token gets the prefix `USER/`."""
    user: Name | None = None
    """The user that the token belongs to. It has that user's current role and grants, and ends with
    the user. Defaults to the caller; for an admin, to no user."""
    role: Role | None = None
    """Defaults to `operator` if a scope needs it, otherwise `viewer`. With grants, it must be
    omitted or `viewer`."""
    grants: Grants | None = None
    scopes: Annotated[tuple[Scope, ...], msgspec.Meta(max_length=6)] = ()
    expires_at: datetime | None = None


class NewUser(Value, frozen=True, kw_only=True):
    """Request to create a user who signs in with a password."""

    name: Name
    role: Role | None = None
    """Defaults to `viewer`. With grants, it must be omitted or `viewer`."""
    grants: Grants | None = None
    password: str


class UserChange(Value, frozen=True, kw_only=True):
    """Changes to a user.

    Omitted fields are not changed. `grants` replaces the whole list of grants. To apply a role to
    all jobs, send `role` together with an empty `grants` list.
    """

    role: Role | None = None
    grants: Grants | None = None
    password: str | None = None


class PasswordChange(Value, frozen=True, kw_only=True):
    """Request to change a user's password. The current password is required."""

    current_password: str
    password: str


class PageQuery(Input, frozen=True, kw_only=True):
    limit: int = 100
    cursor: str = ""


class CreatorQuery(Input, frozen=True, kw_only=True):
    created_by: Annotated[str, msgspec.Meta(pattern="^((user|token):.|$)")] = ""
    """`user:NAME` or `token:NAME`; the caller if omitted."""


class Creation(Input, frozen=True, kw_only=True):
    body: Json


class TokenRef(Input, frozen=True, kw_only=True):
    id: str


class UserRef(Input, frozen=True, kw_only=True):
    name: Annotated[str, msgspec.Meta(title="NAME", description="username")]


class UserUpdate(UserRef, frozen=True, kw_only=True):
    body: Json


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
    user: str | None = None
    """The user that the token belongs to, and whose role and grants it has."""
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


class CreatedToken(View, frozen=True, kw_only=True):
    """An API token that has not expired."""

    id: str
    name: str
    created_by: str
    is_dependent: bool = False
    """Whether it ends with the user or token."""


class CreatedWebhook(View, frozen=True, kw_only=True):
    """A working webhook (`purpose` is `start`) or ping URL (`purpose` is `report`)."""

    id: str
    name: str
    job: str
    purpose: AddressPurpose
    created_by: str


class RequestedRun(View, frozen=True, kw_only=True):
    """A delayed manual run that is not due yet."""

    id: str
    job: str
    due_at: Time


class CreatedCredentials(View, frozen=True, kw_only=True):
    """The working credentials that a user or API token created, directly or through other tokens.

    Tokens keep working when their creator is removed, unless they are dependent. Webhooks and ping URLs stop working with the
    user or token in their `created_by`.
    """

    tokens: list[CreatedToken]
    webhooks: list[CreatedWebhook]
    delayed_runs: list[RequestedRun] = msgspec.field(default_factory=list)
    """Those that the user or token, or a dependent token, requested. They are skipped after its removal."""

    def summary(self, creator: str) -> list[tuple[str, list[str]]]:
        """Group the names by the effect of removing the creator, under headings."""
        revoked = [it.name for it in self.tokens if it.is_dependent]
        valid = [it.name for it in self.tokens if not it.is_dependent]
        ended = {creator, *(f"token:{name}" for name in revoked)}
        urls: dict[bool, list[str]] = {True: [], False: []}
        for it in self.webhooks:
            urls[it.created_by in ended].append(f"{it.name} (job {it.job})")
        runs = [f"{it.id} (job {it.job}, {it.due_at})" for it in self.delayed_runs]
        kind = creator.partition(":")[0]
        groups = [
            (f"API tokens that ended with this {kind}", revoked),
            (f"API tokens created by this {kind} remain valid", valid),
            ("Webhooks and ping URLs created with those tokens still work", urls[False]),
            (f"Webhooks and ping URLs created by this {kind} have stopped working", urls[True]),
            (f"Delayed runs requested by this {kind} will be skipped unless requested again", runs),
        ]
        return [(heading, names) for heading, names in groups if names]


PermissionHolder = TokenAnswer | UserAnswer | MeAnswer


def permissions_text(holder: PermissionHolder) -> str:
    return "; ".join(grant.words() for grant in holder.grants) or holder.role


GET_ME = Operation(
    "GET /api/v1/me", Input, MeAnswer, "Get the current user or API token and its permissions"
)
LIST_TOKENS = Operation(
    "GET /api/v1/tokens",
    PageQuery,
    TokenPage,
    "List your own API tokens, or as an admin all, without the token values",
)
CREATE_TOKEN = Operation(
    "POST /api/v1/tokens",
    Creation,
    TokenAnswer,
    "Create an API token for yourself, or as an admin for any user or program. The token value "
    "is returned only in this response",
    status=201,
    body_schema=NewToken,
)
ROTATE_TOKEN = Operation(
    "POST /api/v1/tokens/{id}/rotate",
    TokenRef,
    TokenAnswer,
    "Rotate your own API token, or as an admin any. The old token value stops working immediately, and the new "
    "value is returned only in this response",
)
REVOKE_TOKEN = Operation(
    "DELETE /api/v1/tokens/{id}",
    TokenRef,
    NO_CONTENT,
    "Revoke your own API token, or as an admin any",
    status=204,
)
LIST_CREDENTIALS = Operation(
    "GET /api/v1/credentials",
    CreatorQuery,
    CreatedCredentials,
    "List the working API tokens, webhooks and ping URLs that a user or token "
    "created, also after its removal. Only an admin can ask about more than their own tokens",
)
LIST_USERS = Operation("GET /api/v1/users", PageQuery, UserPage, "List users", role="admin")
CREATE_USER = Operation(
    "POST /api/v1/users",
    Creation,
    UserAnswer,
    "Create a user",
    role="admin",
    status=201,
    body_schema=NewUser,
)
CHANGE_USER = Operation(
    "PATCH /api/v1/users/{name}",
    UserUpdate,
    UserAnswer,
    "Change a user's role, grants or password. A new password signs the user out of all sessions",
    role="admin",
    body_schema=UserChange,
)
CHANGE_PASSWORD = Operation(
    "PUT /api/v1/users/{name}/password",
    UserUpdate,
    NO_CONTENT,
    "Change a password by providing the current password. This signs the user out of "
    "all other sessions",
    status=204,
    body_schema=PasswordChange,
)
END_SESSIONS = Operation(
    "POST /api/v1/users/{name}/sign-out",
    UserRef,
    NO_CONTENT,
    "Sign a user out of all sessions. A single sign-on user also loses their API tokens",
    role="admin",
    status=204,
)
REMOVE_USER = Operation(
    "DELETE /api/v1/users/{name}",
    UserRef,
    NO_CONTENT,
    "Delete a user with their sessions and API tokens. The last admin cannot be deleted",
    role="admin",
    status=204,
)
END_ALL_SESSIONS = Operation(
    "DELETE /api/v1/sessions",
    Input,
    NO_CONTENT,
    "Sign out all users and revoke all one-time sign-in and setup links",
    role="admin",
    status=204,
)
CREATE_SETUP_LINK = Operation(
    "POST /api/v1/setup-link",
    Input,
    LinkAnswer,
    "Create a one-time link for setting up an admin user in the web UI",
    role="admin",
    status=201,
)
CREATE_SIGNIN_LINK = Operation(
    "POST /api/v1/signin-link",
    Input,
    LinkAnswer,
    "Create a one-time link for signing in to the web UI with admin access",
    role="admin",
    status=201,
)

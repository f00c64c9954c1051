"""Users and API tokens, with their roles, grants and scopes."""

import hashlib
import secrets
from datetime import datetime, timedelta
from itertools import chain, count
from typing import NamedTuple

import msgspec

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import (
    OPERATOR_SCOPES,
    SCOPES_MAX,
    Grant,
    Grants,
    Role,
    Scope,
    Scopes,
    Token,
    User,
)
from croncord.domain.fields import read_fields
from croncord.domain.jobs.validation import look_alike_errors, name_errors
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, NotFound
from croncord.operations import Input, Json
from croncord.operations import auth as ops
from croncord.service.auth.passwords import hash_password
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.service.paging import page
from croncord.service.state_client import StateClient
from croncord.state.auth.accounts import find_account
from croncord.state.auth.sessions import EndAllSessions, EndSessions
from croncord.state.auth.tokens import PutToken, RevokeToken, RotateToken
from croncord.state.auth.users import PutUser, RemoveUser
from croncord.text.timestamps import iso_or_none, iso_utc

NODES_TOKEN = "admin"  # noqa: S105  # a name
"""Name of the admin token that is stored in the nodes' own files."""
PREFIX_CHARACTERS = 4
SSO_TOKEN_DAYS = 30
"""Lifetime of an SSO user's token. The identity provider does not report that it blocked a user."""
_CLIENT_CLOCK_SKEW = timedelta(hours=1)
"""Clients compute `expires_at` with their own clock."""
_TOKEN_MARK = "croncord_"  # noqa: S105  # what tokens begin with, so that scanners find them


class _Limit(NamedTuple):
    """The latest expiry of a new token."""

    at: datetime
    reason: str


class UserService:
    """Manages users and API tokens."""

    def __init__(self, state_client: StateClient, policy: SecurityPolicy) -> None:
        self._state_client = state_client
        self._policy = policy

    @implements(ops.GET_ME)
    async def me(self, caller: Caller, _: Input) -> ops.MeAnswer:
        return ops.MeAnswer.of(caller, grants=_published(caller.grants))

    # Tokens

    async def create_token(self, caller: Caller, fields: Json) -> ops.TokenAnswer:
        """Create an API token. Only this response contains its secret."""
        caller.require_token_management()
        wanted = read_fields(ops.NewToken, fields)
        user = await self._token_user(caller, wanted)
        if errors := [*name_errors(wanted.name), *look_alike_errors(wanted.name)]:
            raise Invalid(errors)
        _reject_empty_tags(fields, wanted.grants)
        role, grants = _token_permissions(wanted, user)
        _check_scopes(role, grants, wanted.scopes)
        secret = new_secret()
        token_id = secrets.token_hex(6)

        def command(at: datetime) -> PutToken:
            if wanted.expires_at is not None and wanted.expires_at <= at:
                raise Invalid([FieldError("expires_at", "must be in the future")])
            self._check_max_age(wanted.expires_at, at)
            token = Token(
                id=token_id,
                name=self._free_name(wanted.name, f"{user.name}/" if user else ""),
                role=role,
                sha256=sha256(secret),
                created_at=at,
                created_by=caller.name,
                expires_at=_expiry_within(self._expiry_limit(caller, user, at), wanted.expires_at),
                grants=grants,
                scopes=_stored_scopes(wanted.scopes),
                prefix=_prefix(secret),
                user=user.name if user else "",
            )
            return PutToken(at=at, by=caller.name, token=token)

        token: Token = await self._state_client.propose(command, draws_secret=True)
        return self._token_view(token, secret)

    async def _token_user(self, caller: Caller, wanted: ops.NewToken) -> User | None:
        """Return the user that a new token belongs to; None for a program's. Raises Forbidden."""
        name = wanted.user
        has_permissions = wanted.role is not None or wanted.grants is not None
        if not caller.may("admin"):
            if has_permissions or name not in (None, caller.user):
                raise Forbidden(
                    f"only an admin can choose a token's user, role or grants; {caller.name} can "
                    f"create only tokens with the permissions of {caller.user}",
                    hint="Omit the user, the role and the tags. Use scopes to restrict the token.",
                )
            name = caller.user
        if name is None:
            return None
        if has_permissions:
            message = "a user's token has that user's role and grants; use scopes to restrict it"
            raise Invalid([FieldError("user", message)])
        user = (await self._state_client.read()).users.get(name)
        if user is None:
            raise Invalid([FieldError("user", f"user {name!r} not found")])
        return user

    def _expiry_limit(self, caller: Caller, user: User | None, now: datetime) -> _Limit | None:
        if user is None:
            return None
        limits = []
        if user.account is not None:
            reason = f"the token of a single sign-on user works for at most {SSO_TOKEN_DAYS} days"
            limits.append(_Limit(now + timedelta(days=SSO_TOKEN_DAYS), reason))
        if expiry := self._own_expiry(caller, user.name):
            limits.append(_Limit(expiry, f"{caller.name} cannot create a token that outlives it"))
        return min(limits, default=None)

    def _own_expiry(self, caller: Caller, user: str) -> datetime | None:
        """Return the expiry of the caller if it is a token of that user, which it must not extend."""
        token = find_account(self._state_client.state, caller.name)
        if isinstance(token, Token) and token.user and token.user == user:
            return self._policy.expiry_of(token)
        return None

    def max_token_days(self, user: str) -> int:
        """Return the longest lifetime of that user's tokens; 0 for no limit. Reads the local state."""
        found = self._state_client.state.users.get(user)
        sso_days = SSO_TOKEN_DAYS if found and found.account else 0
        return min(filter(None, (sso_days, self._policy.token_max_age_days)), default=0)

    def _check_max_age(self, expires_at: datetime | None, now: datetime) -> None:
        latest = self._policy.latest_expiry(now + _CLIENT_CLOCK_SKEW)
        if expires_at is not None and latest is not None and expires_at > latest:
            message = (
                f"must be within {self._policy.token_max_age_days} days, the maximum age of API "
                "tokens (token_max_age_days)"
            )
            raise Invalid([FieldError("expires_at", message)])

    def _token_view(
        self, token: Token, secret: str | msgspec.UnsetType = msgspec.UNSET
    ) -> ops.TokenAnswer:
        return ops.TokenAnswer.of(
            token,
            grants=_published(token.grants),
            expires_at=iso_or_none(self._policy.expiry_of(token)),
            last_used_on=token.last_used_on or None,
            user=token.user or None,
            token=secret,
        )

    def _free_name(self, name: str, prefix: str) -> str:
        """Return the name, numbered if it is taken, so that the audit log is unambiguous."""
        taken = {token.name for token in self._state_client.state.tokens.values()} | {NODES_TOKEN}
        numbered = (f"{name[:120]} ({number})" for number in count(2))
        names = (prefix + it for it in chain([name], numbered))
        return next(free for free in names if free not in taken)

    @implements(ops.ROTATE_TOKEN)
    async def rotate_token(self, caller: Caller, ref: ops.TokenRef) -> ops.TokenAnswer:
        """Replace a token's secret immediately. Only this response contains the new one."""
        caller.require_token_management()
        await self._state_client.read()
        self._require_no_longer_life(caller, self._managed_token(caller, ref.id))
        secret = new_secret()
        token: Token = await self._state_client.propose(
            lambda at: RotateToken(
                at=at,
                by=caller.name,
                token_id=ref.id,
                sha256=sha256(secret),
                prefix=_prefix(secret),
            ),
            draws_secret=True,
        )
        return self._token_view(token, secret)

    def _managed_token(self, caller: Caller, token_id: str) -> Token:
        """Return a token that the caller may manage. Raises NotFound, also for another user's."""
        token = self._state_client.state.tokens.get(token_id)
        if token is None or not caller.may_manage_tokens_of(token.user):
            raise NotFound("no such token")
        return token

    def _require_no_longer_life(self, caller: Caller, token: Token) -> None:
        """Raise Forbidden if a rotation would give a user's token a value that outlives it."""
        limit = self._own_expiry(caller, token.user)
        rotated = msgspec.structs.replace(token, rotated_at=self._state_client.now())
        expiry = self._policy.expiry_of(rotated)
        if limit is not None and (expiry is None or expiry > limit):
            raise Forbidden(
                f"cannot rotate {token.name}: the new value would outlive {caller.name}, which "
                f"expires on {iso_utc(limit)}",
                hint="Sign in to the web UI, and rotate it under Settings → API tokens.",
            )

    @implements(ops.LIST_TOKENS)
    async def list_tokens(self, caller: Caller, query: ops.PageQuery) -> ops.TokenPage:
        caller.require_token_management()
        state = await self._state_client.read()
        tokens = state.tokens.copy_entries().values()
        found = [it for it in tokens if caller.may_manage_tokens_of(it.user)]
        entries = ((token.name, token.id, token) for token in found)
        shown, next_cursor = page(entries, descending=False, limit=query.limit, cursor=query.cursor)
        items = [self._token_view(token) for token in shown]
        return ops.TokenPage(items=items, next_cursor=next_cursor, total=len(found))

    @implements(ops.REVOKE_TOKEN)
    async def revoke_token(self, caller: Caller, ref: ops.TokenRef) -> None:
        caller.require_token_management()
        if not caller.may("admin"):
            await self._state_client.read()
            if self._state_client.original_outcome(RevokeToken):
                return
            self._managed_token(caller, ref.id)
        await self._state_client.propose(
            lambda at: RevokeToken(at=at, by=caller.name, token_id=ref.id)
        )

    # Users

    @implements(ops.CREATE_USER)
    async def create_user(self, caller: Caller, request: ops.Creation) -> ops.UserAnswer:
        """Create a user with a password. Raises Conflict if the name is taken."""
        caller.require("admin")
        user = await self.new_user(request.body)
        stored = await self._state_client.propose(
            lambda at: PutUser(at=at, by=caller.name, user=user, expect_new=True)
        )
        return _user_view(stored)

    @implements(ops.CHANGE_USER)
    async def change_user(self, caller: Caller, request: ops.UserUpdate) -> ops.UserAnswer:
        """Change a user's role, grants or password. A new password ends their sessions.

        Raises NotFound, Invalid, and Conflict for an SSO user.
        """
        caller.require("admin")
        name = request.name
        fields = request.body
        change = read_fields(ops.UserChange, fields)
        digest = None if change.password is None else await hash_password(change.password)
        user = (await self._state_client.read()).users.get(name)
        if user is None:
            raise NotFound(
                f"user {name[:128]!r} not found", hint="List users with `croncord user list`."
            )
        if user.account is not None:
            raise Conflict(
                f"cannot change {name}: the user's access is managed by the identity provider "
                f"{user.account.issuer}",
                hint="Change the user's groups in the identity provider. The change applies at "
                "their next sign-in.",
            )
        _reject_empty_tags(fields, change.grants, has=user.grants)
        grants = user.grants or None if change.grants is None else change.grants
        changed = msgspec.structs.replace(
            user,
            role=role_with(change.role, grants, otherwise=user.role),
            grants=grants or (),
            password=user.password if digest is None else digest,
        )
        stored = await self._state_client.propose(
            lambda at: PutUser(at=at, by=caller.name, user=changed, must_exist=True)
        )
        return _user_view(stored)

    @implements(ops.LIST_USERS)
    async def list_users(self, caller: Caller, query: ops.PageQuery) -> ops.UserPage:
        caller.require("admin")
        state = await self._state_client.read()
        found = state.users.copy_entries().values()
        entries = ((user.name, user.name, user) for user in found)
        shown, next_cursor = page(entries, descending=False, limit=query.limit, cursor=query.cursor)
        items = [_user_view(user) for user in shown]
        return ops.UserPage(items=items, next_cursor=next_cursor, total=len(found))

    def require_passwords(self) -> None:
        """Raise Forbidden if password sign-in is turned off."""
        if not self._policy.password_sign_in:
            raise Forbidden(
                "password sign-in is turned off (password_sign_in = false)",
                hint="Sign in with single sign-on or an API token. On a member, the file "
                "admin.token in the data directory contains an admin token.",
            )

    def has_password(self, caller: Caller) -> bool:
        """Whether the caller is a user who signs in with a password. Reads the local state."""
        kind, _, name = caller.name.partition(":")
        user = self._state_client.state.users.get(name)
        return kind == "user" and user is not None and user.account is None

    @implements(ops.REMOVE_USER)
    async def remove_user(self, caller: Caller, ref: ops.UserRef) -> None:
        caller.require("admin")
        await self._state_client.propose(
            lambda at: RemoveUser(at=at, by=caller.name, name=ref.name)
        )

    @implements(ops.END_SESSIONS)
    async def end_sessions(self, caller: Caller, ref: ops.UserRef) -> None:
        """End all sessions of a user. Users can end their own. Raises NotFound."""
        if caller.name != f"user:{ref.name}":
            caller.require("admin")
        await self._state_client.propose(
            lambda at: EndSessions(at=at, by=caller.name, name=ref.name)
        )

    @implements(ops.END_ALL_SESSIONS)
    async def end_all_sessions(self, caller: Caller, _: Input) -> None:
        """Invalidate all sessions and one-time links, including the caller's."""
        caller.require("admin")
        key = secrets.token_bytes(32)
        await self._state_client.propose(
            lambda at: EndAllSessions(at=at, by=caller.name, session_key=key)
        )

    async def new_user(self, fields: Json) -> User:
        """Validate the fields and return a user with a hashed password. Raises Invalid."""
        self.require_passwords()
        wanted = read_fields(ops.NewUser, fields)
        if errors := [*name_errors(wanted.name), *look_alike_errors(wanted.name)]:
            raise Invalid(errors)
        _reject_empty_tags(fields, wanted.grants)
        return User(
            name=wanted.name,
            role=role_with(wanted.role, wanted.grants),
            grants=wanted.grants or (),
            password=await hash_password(wanted.password),
            created_at=self._state_client.now(),
        )


def _token_permissions(wanted: ops.NewToken, user: User | None) -> tuple[Role, Grants]:
    if user is not None:
        return user.role, user.grants
    default_role: Role = "operator" if OPERATOR_SCOPES & {*wanted.scopes} else "viewer"
    return role_with(wanted.role, wanted.grants, otherwise=default_role), wanted.grants or ()


def _expiry_within(limit: _Limit | None, wanted: datetime | None) -> datetime | None:
    """Return the expiry of a new token, by default the limit. Raises Invalid for a later one."""
    if limit is None:
        return wanted
    if wanted is None:
        return limit.at
    if wanted > limit.at + _CLIENT_CLOCK_SKEW:
        message = f"must not be after {iso_utc(limit.at)}, because {limit.reason}"
        raise Invalid([FieldError("expires_at", message)])
    return min(wanted, limit.at)


def role_with(role: Role | None, grants: Grants | None, *, otherwise: Role = "viewer") -> Role:
    """Return the role to store with these grants; `otherwise` if neither is given.

    Raises Invalid for a role that conflicts with the grants, and for an empty list without a role.
    A list generated from team memberships must not give access to everything when it is empty.
    """
    if grants is None:
        return role or otherwise
    if not grants:
        if role is None:
            message = (
                "an empty list would give no access; either omit `grants`, or set `role` to give "
                "that role for all jobs"
            )
            raise Invalid([FieldError("grants", message)])
        return role
    if any(it.role == "viewer" and (it.run_as or it.run_on) for it in grants):
        message = (
            "`run_as` and `run_on` apply only to operator grants, because a viewer cannot run jobs"
        )
        raise Invalid([FieldError("grants", message)])
    if role not in (None, "viewer"):
        message = "must be omitted when grants are set, because each grant has its own role"
        raise Invalid([FieldError("role", message)])
    return "viewer"


def _reject_empty_tags(fields: Json, grants: Grants | None, has: Grants = ()) -> None:
    """Raise Invalid for a grant with an explicitly empty tag list, unless the user has it.

    It would cover all jobs, although it may have been generated from an empty list of teams.
    """
    for raw_grant, grant in zip(fields.get("grants") or (), grants or (), strict=True):
        if "tags" in raw_grant and not grant.tags and grant not in has:
            message = "an empty list matches no jobs; omit the list to match all jobs"
            raise Invalid([FieldError("grants.tags", message)])


def new_secret() -> str:
    return _TOKEN_MARK + secrets.token_urlsafe(32)


def sha256(secret: str) -> str:
    """Return the digest under which a secret is stored."""
    return hashlib.sha256(secret.encode(errors="surrogatepass")).hexdigest()


def _stored_scopes(scopes: tuple[Scope, ...]) -> Scopes:
    """Fit the scopes into a token. Any five include `edit` or `admin`, and so `read` and `plan`."""
    unique = dict.fromkeys(scopes)
    implied = ("read", "plan") if len(unique) > SCOPES_MAX else ()
    return tuple(scope for scope in unique if scope not in implied)


def _check_scopes(role: Role, grants: Grants, scopes: Scopes) -> None:
    """Reject scopes that the role or grants could never allow."""
    is_operator = role != "viewer" or any(grant.role == "operator" for grant in grants)
    has: dict[Scope, bool] = {
        "read": True,
        **dict.fromkeys(OPERATOR_SCOPES, is_operator),
        "admin": role == "admin",
    }
    unusable = [scope for scope in scopes if not has[scope]]
    if unusable:
        needed = "admin" if unusable[0] == "admin" else "operator"
        raise Invalid([FieldError("scopes", f"the {unusable[0]} scope requires the {needed} role")])


def _prefix(secret: str) -> str:
    return secret[: len(_TOKEN_MARK) + PREFIX_CHARACTERS]


class _FullGrant(Grant, frozen=True, kw_only=True, omit_defaults=False):
    """Responses include the fields of a grant that have their default."""


def _published(grants: Grants) -> list[Grant]:
    return [_FullGrant(**msgspec.structs.asdict(grant)) for grant in grants]


def _user_view(user: User) -> ops.UserAnswer:
    provider = user.account.issuer if user.account else None
    return ops.UserAnswer.of(user, grants=_published(user.grants), provider=provider)

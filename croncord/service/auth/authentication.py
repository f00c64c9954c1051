"""Authentication: API tokens, passwords, sessions and one-time links."""

import hmac
import logging
import secrets
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import Literal
from urllib.parse import urlsplit

import msgspec

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import Link, Role, Token, User
from croncord.domain.auth.identity_provider import ProviderUser
from croncord.domain.fields import read_fields
from croncord.domain.jobs.validation import look_alike_errors, name_errors
from croncord.errors import Conflict, FieldError, Invalid, NotFound, NotReady, Unauthenticated
from croncord.operations import Json
from croncord.operations.auth import PasswordChange
from croncord.service.auth.audit_events import AuditEvents
from croncord.service.auth.password_attempts import PasswordAttempts
from croncord.service.auth.passwords import hash_password, is_password, waste_time
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import (
    NEVER,
    SESSION_SECONDS,
    Session,
    csrf_token,
    fingerprint,
    seal,
    seal_link,
    session_of,
    session_revocation,
    unseal,
    unseal_link,
)
from croncord.service.auth.throttle import Throttle, known_browser_cookie, sign_in_throttle_key
from croncord.service.auth.token_usage import TokenUsage
from croncord.service.auth.users import NODES_TOKEN, UserService, sha256
from croncord.service.state_client import StateClient
from croncord.state.auth.accounts import is_at_level_7
from croncord.state.auth.sessions import EndSession, PutLink, UseLink
from croncord.state.auth.users import AdmitUser, ChangePassword, PutUser
from croncord.state.cluster.job_users import provider_grants
from croncord.text.timestamps import iso_utc

LINK_SECONDS = 15 * 60
Purpose = Literal["setup", "signin"]
_TOKENS_PAGE = "in the web UI, under Settings → API tokens"

_log = logging.getLogger(__name__)


class AccessService:
    """Authenticates callers, and starts and ends their sessions."""

    def __init__(
        self,
        state_client: StateClient,
        users: UserService,
        audit_events: AuditEvents,
        admin_token_sha256: str,
        not_ready: Callable[[], str] = str,
        *,
        policy: SecurityPolicy,
    ) -> None:
        """`not_ready` returns why this node's state may be out of date, or an empty text."""
        self._state_client = state_client
        self._users = users
        self._audit_events = audit_events
        self._admin_token_sha256 = admin_token_sha256
        self._not_ready = not_ready
        self._policy = policy
        self._throttle = Throttle(state_client.clock)
        self._attempts = PasswordAttempts(state_client.clock)
        self.token_usage = TokenUsage(state_client)

    # Authentication

    async def authenticate_token(self, token: str, address: str) -> Caller:
        """Return the token's caller. Raises Unauthenticated, or NotReady if possibly stale."""
        return self._token_caller(self._token(token), address)

    def confirm(self, caller: Caller) -> None:
        """Revalidate the caller's credentials, for long requests and streams.

        Raises Unauthenticated if they are no longer valid, and Conflict if the permissions changed.
        """
        if caller.session is None:
            return
        now = self._in_session(caller.session, caller.address)
        key = self._state_client.state.session_key
        if now is None or (caller.csrf and caller.csrf != csrf_token(caller.session, key)):
            raise Unauthenticated(
                "your session or API token is no longer valid",
                hint="Sign in again, or use another token.",
            )
        if (now.role, now.grants, now.scopes) != (caller.role, caller.grants, caller.scopes):
            raise Conflict(
                "your permissions changed while the request was in progress", hint="Try again."
            )

    def _token_caller(self, token: Token, address: str) -> Caller:
        name = f"token:{token.name}"
        return Caller(
            name,
            token.role,
            address,
            grants=token.grants,
            scopes=token.scopes,
            token_user=token.user,
            session=session_of(token),
            is_at_level_7=is_at_level_7(self._state_client.state),
        )

    def _user_caller(self, user: User, address: str) -> Caller:
        return Caller(
            f"user:{user.name}",
            user.role,
            address,
            grants=user.grants,
            session=session_of(user),
            is_at_level_7=is_at_level_7(self._state_client.state),
        )

    def maker(self, name: str, made_at: datetime) -> Caller | None:
        """Return the creator of an object with current permissions; None if removed or expired."""
        state = self._state_client.state
        now = self._state_client.now()
        kind, _, own_name = name.partition(":")
        if kind == "user":
            user = state.users.get(own_name)
            return self._user_caller(user, "") if user and user.created_at <= made_at else None
        if name == f"token:{NODES_TOKEN}":
            return Caller(name, "admin", "")
        for token in state.tokens.values():
            is_creator = name == f"token:{token.name}" and token.created_at <= made_at
            if is_creator and not self._policy.is_expired(token, now):
                return self._token_caller(token, "")
        return None

    def _token(self, secret: str) -> Token:
        """Return the token with that secret. Raises Unauthenticated, NotReady."""
        digest = sha256(secret)
        now = self._state_client.now()
        setting = self._admin_token_sha256
        if setting and hmac.compare_digest(digest, setting):
            return _setting_token(setting, now)
        for known in self._state_client.state.tokens.values():
            if hmac.compare_digest(known.sha256, digest):
                self._require_valid(known, now)
                self.token_usage.note(known.id)
                return known
        if reason := self._not_ready():
            raise NotReady(
                f"this node cannot verify the API token yet: {reason}",
                hint="Try again in a few seconds.",
            )
        raise Unauthenticated(
            "unknown API token",
            hint=f"The token may have been revoked. Create a new one {_TOKENS_PAGE}.",
        )

    def _require_valid(self, token: Token, now: datetime) -> None:
        """Raise Unauthenticated if the token has expired, or its user cannot sign in."""
        if self._is_locked_out(token):
            raise Unauthenticated(
                f"API token {token.name!r} belongs to a user with a password, and password "
                "sign-in is turned off (password_sign_in = false)",
                hint=f"Sign in with single sign-on, and create a new token {_TOKENS_PAGE}.",
            )
        expiry = self._policy.expiry_of(token)
        if expiry is None or expiry > now:
            return
        renew = f"Rotate it {_TOKENS_PAGE}." if token.user else "Ask an admin to rotate the token."
        if expiry != token.expires_at:
            hint = f"Tokens work for at most {self._policy.token_max_age_days} days. {renew}"
        elif token.user:
            hint = f"Create a new token {_TOKENS_PAGE}."
        else:
            hint = "Ask an admin for a new token."
        raise Unauthenticated(f"API token {token.name!r} expired on {iso_utc(expiry)}", hint=hint)

    def _is_locked_out(self, holder: User | Token) -> bool:
        """Whether it is a password user, or the token of one, while passwords are turned off."""
        user = (
            holder if isinstance(holder, User) else self._state_client.state.users.get(holder.user)
        )
        return user is not None and user.account is None and not self._policy.password_sign_in

    async def sign_in(
        self, name: str, password: str, address: str, browser: str = ""
    ) -> tuple[Caller, str]:
        """Check a password. Return the caller and the session cookie value.

        `browser` is the last `known_browser_cookie` of this browser. Raises Unauthenticated; Throttled
        after many failures for the name from the IP address, or several in that browser; and
        NotReady before the cluster is set up.
        """
        self._users.require_passwords()
        guess = sign_in_throttle_key(name, address, browser, self._session_key())
        self._throttle.attempt(*guess)
        user = self._state_client.state.users.get(name)
        check = partial(_check_password, name, user, password, address)
        is_correct = await (
            check() if guess.is_known_browser else self._attempts.check(address, check)
        )
        if user is None or not is_correct:
            raise Unauthenticated("incorrect username or password")
        self._throttle.succeeded(guess.key)
        return await self._sign_in(user, address, "password")

    def known_browser_cookie(self, name: str) -> str:
        """Return the value that identifies a browser in which this user has signed in."""
        return known_browser_cookie(name, self._state_client.state.session_key)

    async def change_password(self, caller: Caller, name: str, fields: Json) -> str:
        """Change a user's password, authenticated by the current password.

        Ends all of the user's sessions and returns the cookie value of a new one. Raises Invalid,
        and Throttled after several failures by the caller. Only admins, who can list users, get
        NotFound.
        """
        caller.require_scope("admin")
        self._users.require_passwords()
        wanted = read_fields(PasswordChange, fields)
        self._throttle.attempt(caller.quota_name)
        user = (await self._state_client.read()).users.get(name)
        if original := self._state_client.original_outcome(ChangePassword):
            return self._begin(original.value, caller.address)[1]
        if user is None and caller.may("admin"):
            raise NotFound(
                f"user {name[:128]!r} not found", hint="List users with `croncord user list`."
            )
        check = partial(_check_password, name, user, wanted.current_password, caller.address)
        is_correct = await self._attempts.check(caller.address, check)
        if user is None or not is_correct:
            raise Invalid([FieldError("current_password", "is incorrect")])
        self._throttle.succeeded(caller.quota_name)
        digest = await hash_password(wanted.password)
        changed: User = await self._state_client.propose(
            lambda at: ChangePassword(
                at=at, by=caller.name, name=name, known=user.password, password=digest
            )
        )
        return self._begin(changed, caller.address)[1]

    async def admit(self, person: ProviderUser, address: str) -> tuple[Caller, str]:
        """Start a session for an SSO user. Return the caller and the cookie value.

        The first sign-in creates the user, and each sign-in updates the permissions from the
        provider. Raises Conflict if another user has the name, and Invalid for an invalid name.
        """
        state = self._state_client.state
        user = state.user_with(person.account)
        grants = provider_grants(state, person.grants)
        if user is None or (user.role, user.grants) != (person.role, grants):
            named = () if user else look_alike_errors(person.name)
            if errors := [*name_errors(person.name), *named]:
                raise Invalid(errors)
            user = await self._state_client.propose(
                lambda at: AdmitUser(
                    at=at,
                    by=f"provider:{urlsplit(person.account.issuer).hostname}",
                    name=person.name,
                    account=person.account,
                    role=person.role,
                    grants=person.grants,
                )
            )
        return await self._sign_in(user, address, f"SSO at {person.account.issuer}")

    async def sign_in_token(self, token: str, address: str) -> tuple[Caller, str]:
        """Start a session with an API token. Return the caller and the cookie value.

        Raises Unauthenticated. Tokens cannot be guessed, so failures are not rate limited.
        """
        try:
            known = self._token(token)
        except Unauthenticated:
            _log_failure("token", address)
            raise
        return await self._sign_in(known, address, "API token")

    def session(self, cookie: str, address: str) -> Caller | None:
        """Return the cookie's caller, with its CSRF token; None if the session is invalid."""
        session = self._unseal(cookie)
        caller = self._in_session(session, address) if session else None
        if session is None or caller is None:
            return None
        self.token_usage.note(session.token)
        return replace(caller, csrf=csrf_token(session, self._state_client.state.session_key))

    async def end_session(self, caller: Caller, cookie: str) -> None:
        """Invalidate the session cookie, and any copy of it, on all nodes."""
        session = self._unseal(cookie)
        if session is not None:
            ending = session_revocation(session)
            await self._state_client.propose(
                lambda at: EndSession(
                    at=at, by=caller.name, session=ending.digest, until=ending.until
                )
            )

    def _unseal(self, cookie: str) -> Session | None:
        now = self._state_client.now().timestamp()
        return unseal(cookie, self._state_client.state.session_key, now)

    def _in_session(self, session: Session, address: str) -> Caller | None:
        """Return the session's caller; None if it ended, expired or its credential changed."""
        state = self._state_client.state
        now = self._state_client.now()
        is_ended = session_revocation(session).digest in state.ended_sessions
        holder = self._holder(session)
        if holder is None or is_ended or session.expires <= now.timestamp():
            return None
        if session.password != fingerprint(holder) or self._is_locked_out(holder):
            return None
        if isinstance(holder, User):
            caller = self._user_caller(holder, address)
        elif not self._policy.is_expired(holder, now):
            caller = self._token_caller(holder, address)
        else:
            return None
        return replace(caller, session=session)

    def _holder(self, session: Session) -> User | Token | None:
        state = self._state_client.state
        if session.user:
            return state.users.get(session.user)
        if session.token == NODES_TOKEN and self._admin_token_sha256:
            return _setting_token(self._admin_token_sha256, self._state_client.now())
        return state.tokens.get(session.token)

    # One-time links

    async def make_link(self, caller: Caller | None, purpose: Purpose) -> str:
        """Create the secret of a single-use link that is valid for 15 minutes.

        `caller` is None if the node itself creates it. Otherwise the link is valid only while its
        creator's credentials are.
        """
        secret = secrets.token_urlsafe(24)
        if caller is not None:
            caller.require("admin")
        if purpose == "setup":
            self._users.require_passwords()
        if caller is not None and caller.session is not None:
            maker = msgspec.structs.replace(caller.session, id=secret, expires=NEVER)
            secret = seal_link(maker, self._state_client.state.session_key)
        await self._state_client.propose(
            lambda at: PutLink(
                at=at,
                by=caller.name if caller else "",
                link=Link(
                    sha256=sha256(secret),
                    purpose=purpose,
                    expires_at=at + timedelta(seconds=LINK_SECONDS),
                ),
            ),
            draws_secret=True,
        )
        return secret

    def link_purpose(self, secret: str) -> Purpose:
        """Return the purpose of an unused link without consuming it. Raises NotFound."""
        link = self._state_client.state.links.get(sha256(secret))
        if link is None or link.expires_at <= self._state_client.now():
            raise NotFound(
                "this link has expired or was already used",
                hint="Create a new link. For a setup link, run `croncord setup-link` on a node.",
            )
        return link.purpose

    async def use_link(self, secret: str, address: str) -> tuple[Caller, str]:
        """Sign in as the link's creator. Return the caller and the session cookie value.

        Raises NotFound.
        """
        maker = self._link_creator(secret)
        await self._consume_link(secret, "signin")
        if maker is None:
            raise NotFound(
                "this link is not associated with a user or API token",
                hint="Create a new link on this node.",
            )
        return await self._sign_in(maker, address, "sign-in link")

    async def set_up(
        self, secret: str, name: str, password: str, address: str
    ) -> tuple[Caller, str]:
        """Create the first admin with a set-up link, and sign in. Raises NotFound, Invalid."""
        self._link_creator(secret)
        user = await self._users.new_user({"name": name, "role": "admin", "password": password})
        if name in self._state_client.state.users:
            raise Conflict(f"user {name!r} already exists", hint="Choose another name.")
        await self._consume_link(secret, "setup")
        await self._state_client.propose(
            lambda at: PutUser(at=at, by="link:setup", user=user, expect_new=True)
        )
        return await self._sign_in(user, address, "setup link")

    def _link_creator(self, secret: str) -> User | Token | None:
        """Return a link's creator, None for a node. Raises NotFound if no longer an admin."""
        made_by = unseal_link(secret, self._state_client.state.session_key)
        if made_by is None:
            return None
        caller = self._in_session(made_by, "")
        if caller is None or not caller.may("admin"):
            raise NotFound(
                "the user or API token that created this link no longer has admin access on this "
                "node",
                hint="Create a new link on this node.",
            )
        return self._holder(made_by)

    async def _consume_link(self, secret: str, purpose: Purpose) -> None:
        if self.link_purpose(secret) != purpose:
            raise NotFound(
                "this is the wrong kind of link: setup links and sign-in links are not interchangeable",
                hint="Create a new link. For a setup link, run `croncord setup-link` on a node.",
            )
        await self._state_client.propose(
            lambda at: UseLink(at=at, by=f"link:{purpose}", sha256=sha256(secret))
        )

    def _session_key(self) -> bytes:
        """Return the session signing key. Raises NotReady before the cluster is set up."""
        key = self._state_client.state.session_key
        if not key:
            raise NotReady("the cluster is still being set up", hint="Try again in a few seconds.")
        return key

    async def _sign_in(self, holder: User | Token, address: str, method: str) -> tuple[Caller, str]:
        caller, cookie = self._begin(holder, address)
        await self._audit_events.record(caller, "session.start", caller.name, f"with {method}")
        return caller, cookie

    def _begin(self, holder: User | Token, address: str) -> tuple[Caller, str]:
        key = self._session_key()
        session = msgspec.structs.replace(
            session_of(holder),
            id=secrets.token_urlsafe(16),
            expires=int(self._state_client.now().timestamp()) + SESSION_SECONDS,
        )
        if isinstance(holder, User):
            caller = self._user_caller(holder, address)
        else:
            caller = self._token_caller(holder, address)
        return replace(caller, csrf=csrf_token(session, key), session=session), seal(session, key)


async def _check_password(name: str, user: User | None, password: str, address: str) -> bool:
    """Verify a password and log a failure. An unknown user takes just as long."""
    if user is None or not user.password:
        await waste_time()
    elif await is_password(password, user.password):
        return True
    _log_failure(f"user:{name[:128]}", address)
    return False


def _setting_token(sha256: str, now: datetime) -> Token:
    """Return the admin token from the node's settings as a `Token`."""
    role: Role = "admin"
    return Token(
        id=NODES_TOKEN, name=NODES_TOKEN, role=role, sha256=sha256, created_at=now, created_by=""
    )


def _log_failure(name: str, address: str) -> None:
    _log.warning(
        "sign-in refused: %r from %s", name, address, extra={"by": name, "address": address}
    )

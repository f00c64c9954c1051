"""Stateless signed session cookies that any node can verify.

A session ends when it expires, on sign-out (the cluster stores a digest until the expiry), when all
sessions of its user are revoked, when the user is removed or changes the password, and when the
token used to sign in is revoked, rotated or expires. One-time links use the same format: they start
a session for their creator if that user or token is still valid.
"""

import base64
import binascii
import hashlib
import hmac
from datetime import UTC, datetime
from typing import Final, NamedTuple, TypeVar

import msgspec

from croncord.domain.auth.credentials import Role, Token, User

_PREFIX: Final = "1."
T = TypeVar("T", bound=msgspec.Struct)


def sign(value: msgspec.Struct, key: bytes, purpose: str) -> str:
    """Serialize and sign a cookie value, valid only for `purpose`."""
    body = _text(msgspec.json.encode(value))
    return f"{_PREFIX}{body}.{derive(key, purpose, body)}"


def read_signed(text: str, key: bytes, purpose: str, kind: type[T]) -> T | None:
    """Verify and decode the output of `sign`. Return None if it is invalid."""
    body, _, mac = text.removeprefix(_PREFIX).partition(".")
    is_well_formed = text.startswith(_PREFIX) and text.isascii()
    if not key or not is_well_formed or not hmac.compare_digest(mac, derive(key, purpose, body)):
        return None
    try:
        return msgspec.json.decode(
            base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)), type=kind
        )
    except (binascii.Error, ValueError):
        return None


def derive(key: bytes, purpose: str, text: str) -> str:
    """Return the HMAC-SHA256 of the purpose and text as 43 base64url characters."""
    return _text(hmac.digest(key, f"{purpose}:{text}".encode(), "sha256"))


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


SESSION_SECONDS = 12 * 3600
_CLOCK_SKEW_SECONDS = 300
"""Allowed clock skew of the node that issued a cookie."""
NEVER = 2**33
"""A Unix time later than the expiry of any certificate or cookie that CronCord issues."""
_PURPOSE = "session"
_LINK_PURPOSE = "link"


class Session(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Payload of a session cookie."""

    id: str
    """Random; the CSRF token is derived from it."""
    user: str
    """User name; empty for a token."""
    token: str = ""
    """ID of the API token used to sign in; `admin` for the admin token in the node settings."""
    role: Role
    expires: int
    """Unix time in seconds."""
    password: str
    """Fingerprint of the password or token hash at sign-in."""


def seal(session: Session, key: bytes) -> str:
    """Return the signed cookie value."""
    return sign(session, key, _PURPOSE)


def unseal(cookie: str, key: bytes, now_seconds: float) -> Session | None:
    """Return the session of a valid, unexpired cookie, or None.

    A cookie that outlasts the maximum lifetime is rejected: the clock that issued it was ahead.
    """
    session = read_signed(cookie, key, _PURPOSE, Session)
    if (
        session is None
        or not 0 < session.expires - now_seconds <= SESSION_SECONDS + _CLOCK_SKEW_SECONDS
    ):
        return None
    return session


def seal_link(creator: Session, key: bytes) -> str:
    """Return the secret of a one-time link, which identifies its creator."""
    return sign(creator, key, _LINK_PURPOSE)


def unseal_link(secret: str, key: bytes) -> Session | None:
    """Return the creator of a link; None for a link that a node created for itself."""
    return read_signed(secret, key, _LINK_PURPOSE, Session)


def csrf_token(session: Session, key: bytes) -> str:
    return derive(key, "csrf", session.id)


def fingerprint(holder: User | Token) -> str:
    """Return a value that changes with the password or token, or when sessions are revoked."""
    if isinstance(holder, Token):
        text = holder.sha256
    elif holder.account is not None:
        # A user who is removed and signs in again gets a new fingerprint: old sessions stay
        # invalid.
        text = f"{holder.account.subject}:{holder.created_at.isoformat()}:{holder.epoch}"
    else:
        text = f"{holder.password}:{holder.epoch}" if holder.epoch else holder.password
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def session_of(holder: User | Token) -> Session:
    """Return a session that is valid until the user's or token's fingerprint changes."""
    is_token = isinstance(holder, Token)
    return Session(
        id="",
        user="" if is_token else holder.name,
        token=holder.id if isinstance(holder, Token) else "",
        role=holder.role,
        expires=NEVER,
        password=fingerprint(holder),
    )


class Revocation(NamedTuple):
    """Replicated record of a signed-out session."""

    digest: str
    until: datetime
    """Expiry of the cookie, after which the record can be dropped."""


def session_revocation(session: Session) -> Revocation:
    digest = hashlib.sha256(session.id.encode()).hexdigest()
    return Revocation(digest, datetime.fromtimestamp(session.expires, UTC))

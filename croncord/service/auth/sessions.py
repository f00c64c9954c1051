"""Signed session cookies: nothing is stored while they are good, every node can check them.

A cookie ends with its time, when it is signed out (the cluster remembers a digest of it until then),
when all sessions of its user are ended, when the user is removed, when the password changes, and when
the token that signed in is revoked, rotated away or expires. One-time links are made of the same: they
begin a session of who made them, if that person or token is still good for it.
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
    """Return the value as text for a cookie, good for that purpose only."""
    body = _text(msgspec.json.encode(value))
    return f"{_PREFIX}{body}.{derive(key, purpose, body)}"


def read_signed(text: str, key: bytes, purpose: str, kind: type[T]) -> T | None:
    """Return the value that `sign` wrote; None for anything else."""
    body, _, mac = text.removeprefix(_PREFIX).partition(".")
    sound = text.startswith(_PREFIX) and text.isascii()
    if not key or not sound or not hmac.compare_digest(mac, derive(key, purpose, body)):
        return None
    try:
        return msgspec.json.decode(
            base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)), type=kind
        )
    except (binascii.Error, ValueError):
        return None


def derive(key: bytes, purpose: str, text: str) -> str:
    """Return 43 characters that nobody without the key can tell from the text."""
    return _text(hmac.digest(key, f"{purpose}:{text}".encode(), "sha256"))


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


SESSION_SECONDS = 12 * 3600
_CLOCKS_SECONDS = 300
"""How far the clock of the node that made a cookie may be ahead."""
NEVER = 2**33
"""Later than any certificate or cookie of ours."""
_PURPOSE = "session"
_LINK_PURPOSE = "link"


class Session(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a cookie says."""

    id: str
    """Random; the CSRF token is derived from it."""
    user: str
    """A user's name; empty for a token."""
    token: str = ""
    """Id of the API token that signed in; `admin` for the one that the nodes' settings name."""
    role: Role
    expires: int
    """Seconds since 1970."""
    password: str
    """Fingerprint of the password's or token's digest at sign-in."""


def seal(session: Session, key: bytes) -> str:
    """Return the cookie's value."""
    return sign(session, key, _PURPOSE)


def unseal(cookie: str, key: bytes, now_seconds: float) -> Session | None:
    """Read a cookie that we sealed and that has not expired; None for any other.

    One that would be good for longer than any was made by a clock that has been set back since.
    """
    session = read_signed(cookie, key, _PURPOSE, Session)
    if (
        session is None
        or not 0 < session.expires - now_seconds <= SESSION_SECONDS + _CLOCKS_SECONDS
    ):
        return None
    return session


def seal_link(maker: Session, key: bytes) -> str:
    """Return the secret of a one-time link, which says who made it."""
    return sign(maker, key, _LINK_PURPOSE)


def unseal_link(secret: str, key: bytes) -> Session | None:
    """Return who made a link; None for one that a node made for itself."""
    return read_signed(secret, key, _LINK_PURPOSE, Session)


def csrf_token(session: Session, key: bytes) -> str:
    """Return what a change must repeat; only pages of ours can know it."""
    return derive(key, "csrf", session.id)


def fingerprint(holder: User | Token) -> str:
    """Return what changes when the password or token does, or when all sessions are ended."""
    if isinstance(holder, Token):
        text = holder.sha256
    elif holder.account is not None:
        # Who is removed and comes again is somebody new: what was ended stays ended.
        text = f"{holder.account.subject}:{holder.created_at.isoformat()}:{holder.epoch}"
    else:
        text = f"{holder.password}:{holder.epoch}" if holder.epoch else holder.password
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def session_of(holder: User | Token) -> Session:
    """Return what lets that person or token in, as long as neither changes."""
    is_token = isinstance(holder, Token)
    return Session(
        id="",
        user="" if is_token else holder.name,
        token=holder.id if isinstance(holder, Token) else "",
        role=holder.role,
        expires=NEVER,
        password=fingerprint(holder),
    )


class Ending(NamedTuple):
    """What the cluster remembers of a session that was signed out."""

    digest: str
    until: datetime
    """The cookie has expired then; nobody needs to remember it any more."""


def ending_of(session: Session) -> Ending:
    """Return what is to be remembered when the session is signed out."""
    digest = hashlib.sha256(session.id.encode()).hexdigest()
    return Ending(digest, datetime.fromtimestamp(session.expires, UTC))

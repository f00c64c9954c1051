"""Request authentication by Bearer token or by session cookie with a CSRF token.

Browsers send cookies regardless of which page makes the request. A change with a cookie must
therefore include the CSRF token in the `X-CSRF-Token` header or the `csrf_token` form field. A
Bearer token needs none, because a foreign page cannot send it.

A page holds the token beside reflected input, so the size of a compressed page could reveal it
(BREACH). Each response therefore masks the token with new random bytes.
"""

import hashlib
import hmac
import secrets
from collections.abc import Iterator
from contextlib import contextmanager

from aiohttp import web

from croncord.errors import Forbidden, NotReady, Unauthenticated
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import SESSION_SECONDS, derive
from croncord.web.app_keys import SERVICES
from croncord.web.forms import form_of
from croncord.web.request_origin import visit_of

KNOWN_SECONDS = 365 * 86400
CSRF_HEADER = "X-CSRF-Token"
CSRF_FIELD = "csrf_token"
SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
TOKEN_CHARACTERS_MAX = 512
FORMS = ("application/x-www-form-urlencoded", "multipart/form-data")
_CALLER: web.RequestKey[Caller] = web.RequestKey("caller", Caller)
_NONCE: web.RequestKey[str] = web.RequestKey("csrf_nonce", str)
_NONCE_CHARACTERS = 12


def caller(request: web.Request) -> Caller:
    """Return the authenticated caller. Raises Unauthenticated."""
    found: Caller | None = request.get(_CALLER)
    if found is None:
        raise Unauthenticated(
            "authentication required", hint="Sign in, or send `Authorization: Bearer TOKEN`."
        )
    return found


@contextmanager
def acting_as(request: web.Request, other: Caller) -> Iterator[None]:
    """Handle an authenticated request as another caller for a while."""
    own, request[_CALLER] = request[_CALLER], other
    try:
        yield
    finally:
        request[_CALLER] = own


def caller_name(request: web.Request) -> str:
    """Return the caller's name for logs, never a secret; `-` if unauthenticated."""
    found: Caller | None = request.get(_CALLER)
    return found.name if found else "-"


def quota_name(request: web.Request) -> str:
    """Return the name under which queues count the caller; `-` if unauthenticated."""
    found: Caller | None = request.get(_CALLER)
    return found.quota_name if found else "-"


def address_of(request: web.Request) -> str:
    """Return the client's IP address. Behind an untrusted proxy, this is the proxy's."""
    return request.remote or "unknown"


async def identify(request: web.Request) -> None:
    """Attach the caller to the request, if any. Raises Unauthenticated for an invalid token."""
    found = await _authenticate(request)
    if found is not None:
        request[_CALLER] = found


async def find_caller(request: web.Request) -> Caller | None:
    """Return the caller, also before `identify`; None without valid credentials."""
    try:
        return request.get(_CALLER) or await _authenticate(request)
    except (Unauthenticated, NotReady):
        return None


async def _authenticate(request: web.Request) -> Caller | None:
    header = request.headers.get("Authorization")
    access = request.app[SERVICES].access
    if header is not None:
        scheme, _, token = header.partition(" ")
        token = token.strip()
        if scheme.lower() != "bearer" or not 0 < len(token) <= TOKEN_CHARACTERS_MAX:
            raise Unauthenticated(
                "the Authorization header must have the format `Bearer TOKEN`",
                hint="Send `Authorization: Bearer TOKEN`.",
            )
        return await access.authenticate_token(token, address_of(request))
    cookie = cookie_of(request)
    return access.session(cookie, address_of(request)) if cookie else None


def confirm(request: web.Request) -> None:
    """Revalidate the caller's credentials. Raises Unauthenticated, Conflict."""
    found: Caller | None = request.get(_CALLER)
    if found is not None:
        request.app[SERVICES].access.confirm(found)


async def check_csrf(request: web.Request) -> None:
    """Raise Forbidden for a cookie-authenticated change without a valid CSRF token."""
    found: Caller | None = request.get(_CALLER)
    if request.method in SAFE_METHODS or found is None or not found.csrf:
        return
    sent = request.headers.get(CSRF_HEADER)
    if sent is None and request.content_type in FORMS:
        field = (await form_of(request)).get(CSRF_FIELD)
        sent = field if isinstance(field, str) else None
    given = (sent or "").encode(errors="replace").decode()
    is_plain = len(given) == len(found.csrf)
    expected = found.csrf if is_plain else _masked(found.csrf, given[:_NONCE_CHARACTERS])
    if not hmac.compare_digest(given.encode(), expected.encode()):
        raise Forbidden(
            "the CSRF token is missing or belongs to another session",
            hint="Reload the page and try again.",
        )


def page_token(request: web.Request, reader: Caller | None) -> str:
    """Return the CSRF token to put into a page. It is the same throughout one response.

    A caller without a session has no token, or a placeholder that is returned as it is.
    """
    if reader is None:
        return ""
    if not reader.csrf or reader.session is None:
        return reader.csrf
    if _NONCE not in request:
        request[_NONCE] = secrets.token_urlsafe(_NONCE_CHARACTERS * 3 // 4)
    return _masked(reader.csrf, request[_NONCE])


def is_masked(request: web.Request, token: str) -> bool:
    """Whether a CSRF token that `check_csrf` has accepted is masked, and so unique to one page."""
    return len(token) > len(caller(request).csrf)


def has_unmasked_token(request: web.Request, body: bytes) -> bool:
    """Whether a response holds the caller's CSRF token without a mask."""
    found: Caller | None = request.get(_CALLER)
    return found is not None and bool(found.csrf) and found.csrf.encode() in body


def _masked(token: str, nonce: str) -> str:
    """Sign a nonce with the token. This is shorter than an XOR mask, and a page has many forms."""
    return nonce + derive(token.encode(), "page", nonce)


def cookie_name(request: web.Request) -> str:
    """Return a cluster-specific cookie name: browsers share cookies between a host's ports."""
    cluster_id = request.app[SERVICES].replica.state.cluster_id
    visit = visit_of(request)
    if not visit.is_https:
        prefix = ""
    elif visit.root:
        prefix = "__Secure-"  # browsers accept `__Host-` only for the path `/`
    else:
        prefix = "__Host-"
    return f"{prefix}croncord_{hashlib.sha256(cluster_id.encode()).hexdigest()[:8]}"


def cookie_of(request: web.Request) -> str:
    """Return the session cookie; empty if there is none."""
    return request.cookies.get(cookie_name(request), "")


def begin_session(request: web.Request, response: web.StreamResponse, cookie: str) -> None:
    """Set the session cookie."""
    response.set_cookie(
        cookie_name(request),
        cookie,
        max_age=SESSION_SECONDS,
        path="/",
        httponly=True,
        samesite="Strict",
        secure=visit_of(request).is_https,
    )


def known_browser_cookie_of(request: web.Request) -> str:
    """Return the known-browser cookie; empty if there is none."""
    return request.cookies.get(f"{cookie_name(request)}_known", "")


def set_known_browser_cookie(request: web.Request, response: web.StreamResponse, mark: str) -> None:
    """Set the known-browser cookie, so that other clients' failures do not throttle sign-in."""
    response.set_cookie(
        f"{cookie_name(request)}_known",
        mark,
        max_age=KNOWN_SECONDS,
        path="/",
        httponly=True,
        samesite="Strict",
        secure=visit_of(request).is_https,
    )


def end_session(request: web.Request, response: web.StreamResponse) -> None:
    """Delete the session cookie."""
    response.del_cookie(
        cookie_name(request),
        path="/",
        httponly=True,
        samesite="Strict",
        secure=visit_of(request).is_https,
    )

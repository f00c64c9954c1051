"""Authentication of requests between nodes with the cluster secret.

Each request is signed with HMAC-SHA256 (RFC 2104) over the method, host and port, path with query,
body digest, timestamp and a nonce. Host and port are those that the receiver advertises, so an
intercepted request cannot be replayed to another node. Nonces are kept in memory for as long as
their timestamps are acceptable, and are lost on restart.

Responses are not signed, so without TLS they are only as trustworthy as the network. Finished logs
are verified against their committed digest.
"""

import hashlib
import hmac
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from croncord.errors import Unauthenticated

WINDOW_SECONDS: Final = 300
"""The maximum clock skew. It is large so that a node with a wrong clock can still report it."""

TIME: Final = "Croncord-Time"
NONCE: Final = "Croncord-Nonce"
DIGEST: Final = "Croncord-Body-Sha256"
SIGNATURE: Final = "Croncord-Signature"

_PURPOSE = b"croncord node-to-node calls, 1"
_NONCE_LENGTH_MAX = 64
_STAMP_LENGTH_MAX = 15
_DEFAULT_PORTS = {"http": 80, "https": 443}
_HINT = "Use the same secret file on all nodes, synchronize their clocks, and connect to their advertised addresses."


def authority(url: str) -> str:
    """Return the URL's `host:port` in lower case, with an explicit port."""
    parts = urlsplit(url)
    port = parts.port or _DEFAULT_PORTS.get(parts.scheme, 0)
    return f"{(parts.hostname or '').lower()}:{port}"


def body_digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest()


class PeerSigner:
    """Signs requests to other nodes."""

    def __init__(self, secret: bytes) -> None:
        self._key = _key(secret)

    def headers(
        self, method: str, url: str, target: str, *, body: bytes, now_ms: int, nonce: str
    ) -> dict[str, str]:
        """Return the authentication headers of a request.

        `url` is the receiver's advertised URL, `target` the path and query as sent, and `now_ms`
        the Unix time in milliseconds. `nonce` must be unique.
        """
        digest = body_digest(body)
        signature = _signature(
            self._key, method, authority(url), target, digest, str(now_ms), nonce
        )
        return {TIME: str(now_ms), NONCE: nonce, DIGEST: digest, SIGNATURE: signature}


class PeerVerifier:
    """Verifies requests from other nodes and rejects replays."""

    def __init__(
        self,
        secret: bytes,
        url: str,
        *,
        accepted: Sequence[bytes] = (),
        window_seconds: int = WINDOW_SECONDS,
    ) -> None:
        """Take the cluster secret, this node's advertised URL and other accepted secrets."""
        self._keys = [_key(each) for each in (secret, *accepted)]
        self._authority = authority(url)
        self._window_ms = window_seconds * 1000
        self._seen: OrderedDict[str, int] = OrderedDict()  # O(1) access to the oldest
        """Arrival time by nonce, oldest first."""

    def check(self, method: str, target: str, headers: Mapping[str, str], *, now_ms: int) -> str:
        """Verify a request and return the digest that the caller must compare with the body.

        Raises Unauthenticated for a bad signature, a replay or a timestamp outside the window.
        """
        digest = self.check_signature(method, target, headers)
        stamp = headers.get(TIME, "")
        nonce = headers.get(NONCE, "")
        if abs(_milliseconds(stamp) - now_ms) > self._window_ms:
            raise Unauthenticated(
                "the clocks of the calling node and the receiving node differ by more than "
                f"{self._window_ms // 1000} s",
                hint=_HINT,
            )
        if not 0 < len(nonce) <= _NONCE_LENGTH_MAX or nonce in self._seen:
            raise Unauthenticated(
                "the request was rejected as a replay of an earlier request", hint=_HINT
            )
        self._remember(nonce, now_ms)
        return digest

    def check_signature(
        self, method: str, target: str, headers: Mapping[str, str], *, called: str = ""
    ) -> str:
        """Verify only the signature and return the body digest. Raises Unauthenticated.

        For requests that are safe to replay and must work despite a wrong clock. A signature for
        the URL `called` is also accepted, for callers that may not know this node's advertised URL.
        """
        stamp = headers.get(TIME, "")
        nonce = headers.get(NONCE, "")
        digest = headers.get(DIGEST, "")
        given = headers.get(SIGNATURE, "")
        authorities = {self._authority, authority(called)} if called else {self._authority}
        signatures = [
            _signature(key, method, place, target, digest, stamp, nonce).encode()
            for key in self._keys
            for place in authorities
        ]
        sent = given.encode(errors="replace")
        if not any(hmac.compare_digest(each, sent) for each in signatures):
            raise Unauthenticated("the request is not signed with the cluster secret", hint=_HINT)
        return digest

    def _remember(self, nonce: str, now_ms: int) -> None:
        # A timestamp can be one window ahead, and stays valid for another window after that.
        oldest = now_ms - 2 * self._window_ms
        while self._seen and self._seen[old := next(iter(self._seen))] < oldest:
            del self._seen[old]
        self._seen[nonce] = now_ms


def _milliseconds(stamp: str) -> int:
    """Parse a timestamp. An invalid one becomes a value far outside any window."""
    is_number = stamp.isascii() and stamp.isdigit() and len(stamp) <= _STAMP_LENGTH_MAX
    return int(stamp) if is_number else -(10**_STAMP_LENGTH_MAX)


def _key(secret: bytes) -> bytes:
    return hmac.digest(secret, _PURPOSE, "sha256")


def _signature(key: bytes, *fields: str) -> str:
    text = "\n".join(fields).encode(errors="surrogateescape")
    return hmac.new(key, text, "sha256").hexdigest()

"""How nodes prove to each other that they know the cluster secret. Pure.

Each request is signed with HMAC-SHA256 (RFC 2104) over method, address, path with query, digest of
the body, time and a nonce used once. The address is the one the receiver advertises, so a request
caught on the way to one node is worthless at another. A nonce is remembered as long as its time
would be accepted; a restart forgets them.

Answers are not signed: without TLS, what a node reads from another is as trustworthy as the
network. Finished output is checked against the digest that the cluster agreed on.
"""

import hashlib
import hmac
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from croncord.errors import Unauthenticated

WINDOW_SECONDS: Final = 300
"""How far the clocks of two nodes may be apart. Wide, so that a node whose clock is off can still
report that."""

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
    """Return host and port of a node's address, always with the port, in lower case."""
    parts = urlsplit(url)
    port = parts.port or _DEFAULT_PORTS.get(parts.scheme, 0)
    return f"{(parts.hostname or '').lower()}:{port}"


def body_digest(body: bytes) -> str:
    """Return the digest that stands for a body in the signature."""
    return hashlib.sha256(body).hexdigest()


class PeerSigner:
    """Signs requests to other nodes."""

    def __init__(self, secret: bytes) -> None:
        self._key = _key(secret)

    def headers(
        self, method: str, url: str, target: str, *, body: bytes, now_ms: int, nonce: str
    ) -> dict[str, str]:
        """Return the headers that prove the request.

        `url` is the node's advertised address, `target` the path and query as sent, `now_ms`
        milliseconds since 1970, `nonce` something never used before.
        """
        digest = body_digest(body)
        signature = _signature(
            self._key, method, authority(url), target, digest, str(now_ms), nonce
        )
        return {TIME: str(now_ms), NONCE: nonce, DIGEST: digest, SIGNATURE: signature}


class PeerVerifier:
    """Checks requests from other nodes, each at most once."""

    def __init__(
        self,
        secret: bytes,
        url: str,
        *,
        accepted: Sequence[bytes] = (),
        window_seconds: int = WINDOW_SECONDS,
    ) -> None:
        """Take the cluster secret, others that are accepted, and the address this node advertises."""
        self._keys = [_key(each) for each in (secret, *accepted)]
        self._authority = authority(url)
        self._window_ms = window_seconds * 1000
        self._seen: OrderedDict[str, int] = OrderedDict()  # finds its oldest at once
        """Nonce -> when it arrived, oldest first."""

    def check(self, method: str, target: str, headers: Mapping[str, str], *, now_ms: int) -> str:
        """Return the digest that the body must have, to be compared before the body is used.

        Raises Unauthenticated when the request was not signed with the secret for this node, was
        seen before, or is too old.
        """
        digest = self.check_signature(method, target, headers)
        stamp, nonce = headers.get(TIME, ""), headers.get(NONCE, "")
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
        """Return that digest, whenever the request was made and however often.

        For what does no harm when it is repeated and must be answered to a node whose clock is wrong.
        `called` is the address that the caller used, where it need not know what this node advertises:
        a request that is signed for that one counts too.
        Raises Unauthenticated.
        """
        stamp, nonce = headers.get(TIME, ""), headers.get(NONCE, "")
        digest, given = headers.get(DIGEST, ""), headers.get(SIGNATURE, "")
        places = {self._authority, authority(called)} if called else {self._authority}
        signatures = [
            _signature(key, method, place, target, digest, stamp, nonce).encode()
            for key in self._keys
            for place in places
        ]
        sent = given.encode(errors="replace")
        if not any(hmac.compare_digest(each, sent) for each in signatures):
            raise Unauthenticated("the request is not signed with the cluster secret", hint=_HINT)
        return digest

    def _remember(self, nonce: str, now_ms: int) -> None:
        # A stamp may lie one window in the future and be accepted until one window after that.
        oldest = now_ms - 2 * self._window_ms
        while self._seen and self._seen[old := next(iter(self._seen))] < oldest:
            del self._seen[old]
        self._seen[nonce] = now_ms


def _milliseconds(stamp: str) -> int:
    """Return the number, or one that is far from any time that could be meant."""
    is_number = stamp.isascii() and stamp.isdigit() and len(stamp) <= _STAMP_LENGTH_MAX
    return int(stamp) if is_number else -(10**_STAMP_LENGTH_MAX)


def _key(secret: bytes) -> bytes:
    return hmac.digest(secret, _PURPOSE, "sha256")


def _signature(key: bytes, *fields: str) -> str:
    text = "\n".join(fields).encode(errors="surrogateescape")
    return hmac.new(key, text, "sha256").hexdigest()

"""What a worker and the member that it is connected to say to each other. Pure.

A worker holds no copy of what the cluster agrees on. It opens one request to a member that never ends, and
both sides send messages in it: the worker asks, the member answers and, unasked, tells what concerns
the worker's own runs (`Orders`). Each message is

    u32  length of the body, big endian
    16 bytes  a BLAKE2b code over its number and the body, under a key of this connection
    body, msgpack

so that without TLS too nobody on the way can change, leave out or repeat an order. They can read it,
except for keys and secrets. The connection's key is derived from the worker's own key, which the header
`Croncord-Worker` names, or from the cluster secret while the worker has no key.
"""

import hashlib
import hmac
from datetime import datetime
from typing import Final, NamedTuple

import msgspec

from croncord.domain.auth.credentials import Secret
from croncord.domain.model import Job, Node
from croncord.domain.runs.record import Run
from croncord.errors import (
    Conflict,
    CronCordError,
    Forbidden,
    Malformed,
    NoLeader,
    NotFound,
    NotReady,
    OutcomeUnknown,
    StoreError,
    Unauthenticated,
    Unreachable,
)
from croncord.protocol.ports import LogChunk, LogKey
from croncord.protocol.vitals import Vitals

PATH: Final = "internal/v1/worker"
NONCE_BYTES: Final = 32
"""The member's answer begins with so many random characters."""
CODE_BYTES: Final = 16
KEY_BYTES: Final = 32
KEY_HEADER: Final = "Croncord-Worker"
BODY_BYTES_MAX: Final = 64 * 1024 * 1024
"""A worker has hundreds of runs in hand at most, and a script is no larger than a megabyte."""

_PURPOSE: Final = b"croncord worker's connection, 1"


# --- credentials ----------------------------------------------------------------------------------


class OwnKey(msgspec.Struct, frozen=True, kw_only=True):
    """A worker's key, as the worker has it."""

    id: str
    key: bytes


class KeyClaim(NamedTuple):
    """The percent-encoded words of the header `Croncord-Worker`. Nothing in it is proven yet."""

    name: str
    key: str
    disk: str
    instance: str


class Revoked(Unauthenticated):
    """The key is that of a removed worker. The worker believes this only with the right `proof`."""

    def __init__(self, name: str, proof: bytes, *, may_rejoin: bool) -> None:
        super().__init__(f"the worker {name[:128]} was removed from the cluster")
        self.proof = proof
        self.may_rejoin = may_rejoin


class RevocationNotice(msgspec.Struct, frozen=True, kw_only=True):
    """The JSON body of the HTTP 401 response for `Revoked`."""

    detail: str
    proof: bytes
    may_rejoin: bool


class DuplicateNode(Conflict):
    """Another process is running under the worker's name."""

    kind = "duplicate-node"


def revocation_of(key: bytes) -> bytes:
    """Return the value with which the cluster proves that it has revoked a key."""
    return hmac.digest(key, b"croncord worker key revoked, 1", "sha256")


def cluster_secret_proof(cluster_secret: bytes, key: bytes) -> bytes:
    """Return the proof that the holder of a worker key also has the cluster secret."""
    return hmac.digest(cluster_secret, b"croncord worker has the secret, 1" + key, "sha256")


def masked(key: bytes, secret: bytes, label: str) -> bytes:
    """Encrypt or decrypt a key with a one-time pad. Each label must be used for one key only.

    The message's code protects its integrity. Unlike AES, this needs no further library in a worker.
    """
    pad = hmac.digest(secret, f"croncord key pad, 1\n{label}".encode(), "sha256")
    return bytes(a ^ b for a, b in zip(key, pad, strict=True))


# --- what a worker says ---------------------------------------------------------------------------


class Question(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Base of what a worker asks."""


class Attach(Question, frozen=True, kw_only=True):
    """Who it is. The first question; the answer is None, and orders follow."""

    name: str
    disk: str
    cluster_id: str = ""
    """The cluster that let it in."""
    in_hand: tuple[LogKey, ...] = ()
    """Attempts of an earlier connection or life that it still takes care of."""
    wants_orders: bool = True
    """False of a connection for outputs only."""
    instance: str = ""
    """See `croncord.node.host.instance`. Releases before 0.4 send neither this nor the fields below."""
    session_key: bytes = b""
    """The key for the secrets in its orders and results, masked with `salt` as the label."""
    salt: str = ""
    secret_proof: bytes = b""
    """See `cluster_secret_proof`."""


class RenewKey(Question, frozen=True, kw_only=True):
    """Ask for the next key. The answer is `NextKey`."""


class Propose(Question, frozen=True, kw_only=True):
    """Have a command agreed on. The answer is `Decided`; orders that follow from it came before."""

    command: bytes


class CatchUp(Question, frozen=True, kw_only=True):
    """Have all orders that were agreed before now."""


class Report(Question, frozen=True, kw_only=True):
    """How the machine is doing. The answer is the time that counts, the leader's."""

    vitals: Vitals


class OpenOutput(Question, frozen=True, kw_only=True):
    """Begin or continue an output there. The answer is where to go on."""

    key: LogKey
    started_at: datetime


class AppendOutput(Question, frozen=True, kw_only=True):
    """Add to it. The answer is the new end."""

    key: LogKey
    offset: int
    frames: bytes


class CloseOutput(Question, frozen=True, kw_only=True):
    """Seal it. The answer is its `LogInfo`."""

    key: LogKey


class DeleteOutput(Question, frozen=True, kw_only=True):
    """Forget outputs there."""

    keys: tuple[LogKey, ...]


class ReadOutput(Question, frozen=True, kw_only=True):
    """Read what another run left, from wherever it lies. The answer is `Pieces`."""

    key: LogKey
    holders: tuple[str, ...]
    offset: int


class Asked(msgspec.Struct, frozen=True):
    """A question, numbered."""

    number: int
    question: (
        Attach
        | RenewKey
        | Propose
        | CatchUp
        | Report
        | OpenOutput
        | AppendOutput
        | CloseOutput
        | DeleteOutput
        | ReadOutput
    )


# --- what a member says ---------------------------------------------------------------------------


class Decided(msgspec.Struct, frozen=True):
    """What became of a command: why it was refused, or nothing."""

    code: str = ""
    message: str = ""


class NextKey(msgspec.Struct, frozen=True):
    """The worker's next key, masked with its id as the label; None if no rotation is due."""

    key: OwnKey | None


class Pieces(msgspec.Struct, frozen=True):
    """The next pieces of an output; none at its end."""

    chunks: tuple[LogChunk, ...]


class Failure(msgspec.Struct, frozen=True):
    """A `CronCordError` on its way."""

    kind: str
    message: str
    hint: str = ""


class Answer(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The answer to the question of that number."""

    number: int
    value: msgspec.Raw = msgspec.Raw(b"\xc0")
    failure: Failure | None = None


class Orders(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """All that a worker is to know of the agreed state; takes the place of what it knew."""

    cluster_id: str
    level: int
    node: Node
    """The worker itself."""
    runs: tuple[Run, ...]
    """Its open runs, and those that it has in hand and that wait for a further attempt."""
    lost: tuple[Run, ...] = ()
    """Runs that it has in hand and that were taken for lost."""
    jobs: tuple[Job, ...] = ()
    """Definitions that these runs need and that this connection has not brought yet."""
    before: tuple[Run, ...] = ()
    """The runs after which its runs run."""
    secrets: tuple[Secret, ...] = ()
    members: dict[str, str]
    """Web addresses of the nodes that keep outputs, by name."""
    member: str = ""
    """The member that sends these orders."""


class Dismissed(msgspec.Struct, frozen=True, tag=True):
    """The worker was removed from the cluster."""

    may_rejoin: bool = False
    """Whether it is an ephemeral worker that deregistered, and that no admin removed."""


Told = Answer | Orders | Dismissed


# --- errors on their way --------------------------------------------------------------------------

_KINDS: Final = {
    kind.kind: kind
    for kind in (
        Conflict,
        DuplicateNode,
        Forbidden,
        Malformed,
        NoLeader,
        NotFound,
        NotReady,
        OutcomeUnknown,
        StoreError,
        Unauthenticated,
        Unreachable,
    )
}


def failure_of(error: CronCordError) -> Failure:
    """Return an error as it is sent."""
    return Failure(error.kind, error.message, error.hint)


def error_of(failure: Failure) -> CronCordError:
    """Return the error that was sent; one that this release does not know is a conflict."""
    return _KINDS.get(failure.kind, Conflict)(failure.message, hint=failure.hint)


# --- on the wire ----------------------------------------------------------------------------------


class Seal:
    """Marks the messages of one direction, or checks them, in the order in which they are sent."""

    def __init__(self, secret: bytes, *, worker_nonce: str, member_nonce: str, of: str) -> None:
        """Take the credential, what both sides drew for this connection, and who sends."""
        drawn = f"{worker_nonce}\n{member_nonce}\n{of}".encode()
        self._key = hmac.digest(hmac.digest(secret, _PURPOSE, "sha256"), drawn, "sha256")
        self._count = 0

    def wrap(self, body: bytes) -> bytes:
        """Return the next message."""
        return len(body).to_bytes(4) + self._next_code(body) + body

    def check(self, code: bytes, body: bytes) -> None:
        """Raise Unauthenticated unless this is the next message of who knows the secret."""
        if not hmac.compare_digest(code, self._next_code(body)):
            raise Unauthenticated("a message on a worker connection failed its integrity check")

    def _next_code(self, body: bytes) -> bytes:
        self._count += 1
        number = self._count.to_bytes(8)
        return hashlib.blake2b(number + body, key=self._key, digest_size=CODE_BYTES).digest()


def length_of(head: bytes, limit: int = BODY_BYTES_MAX) -> int:
    """Return how long the body is after these four bytes. Raises Malformed."""
    length = int.from_bytes(head)
    if length > limit:
        raise Malformed(f"a message of {length} bytes exceeds the limit of {limit} bytes")
    return length

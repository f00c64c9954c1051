"""The protocol between a worker and the member that it is connected to.

A worker has no copy of the replicated state. It opens one long-lived HTTP request that carries
messages in both directions. The worker sends requests. The member sends responses and pushes the
state of the worker's own runs (`Orders`). Each message consists of:

- u32 body length, big endian
- a 16-byte BLAKE2b MAC of the sequence number and body, with a per-connection key
- the body, in MessagePack

Even without TLS, an attacker on the network cannot modify, drop or replay a message, but can read
everything except keys and secrets. The connection key is derived from the worker key named in the
`Croncord-Worker` header, or from the cluster secret if the worker has no key yet.
"""

import hashlib
import hmac
from datetime import datetime
from typing import Final, NamedTuple

import msgspec

from croncord.domain.auth.credentials import Secret
from croncord.domain.delegation import Delegation
from croncord.domain.model import Job
from croncord.domain.node_model import Node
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
from croncord.protocol.file_checks import JobWatch
from croncord.protocol.join import OwnKey
from croncord.protocol.ports import LogChunk, LogKey
from croncord.protocol.vitals import Vitals

PATH: Final = "internal/v1/worker"
NONCE_BYTES: Final = 32
"""The length of the random nonce at the start of the member's response."""
CODE_BYTES: Final = 16
KEY_BYTES: Final = 32
KEY_HEADER: Final = "Croncord-Worker"
BODY_BYTES_MAX: Final = 64 * 1024 * 1024
"""A worker has at most hundreds of active runs, and a script is at most a megabyte."""

_PURPOSE: Final = b"croncord worker's connection, 1"


# Credentials


class KeyClaim(NamedTuple):
    """The unverified, percent-encoded fields of the `Croncord-Worker` header."""

    name: str
    key: str
    disk: str
    instance: str


class Revoked(Unauthenticated):
    """The key belongs to a removed worker. The worker trusts this only with a valid `proof`."""

    def __init__(
        self, name: str, proof: bytes, *, may_rejoin: bool, is_awaited: bool = False
    ) -> None:
        super().__init__(f"the worker {name[:128]} was removed from the cluster")
        self.proof = proof
        self.may_rejoin = may_rejoin
        self.is_awaited = is_awaited
        """Whether only a restore has removed it, and no node has joined under its name since."""


class RevocationNotice(msgspec.Struct, frozen=True, kw_only=True):
    """The JSON body of the HTTP 401 response for `Revoked`."""

    detail: str
    proof: bytes
    may_rejoin: bool
    is_awaited: bool = False


class DuplicateNode(Conflict):
    """Another process is running under the worker's name."""

    kind = "duplicate-node"


class OutdatedCopy(Unauthenticated):
    """Like `DuplicateNode`, for a copy whose key the other process has since replaced."""

    kind = DuplicateNode.kind


def revocation_of(key: bytes) -> bytes:
    """Return the value with which the cluster proves that it has revoked a key."""
    return hmac.digest(key, b"croncord worker key revoked, 1", "sha256")


def cluster_secret_proof(cluster_secret: bytes, key: bytes) -> bytes:
    """Return the proof that the holder of a worker key also has the cluster secret."""
    return hmac.digest(cluster_secret, b"croncord worker has the secret, 1" + key, "sha256")


def masked(key: bytes, secret: bytes, label: str) -> bytes:
    """Encrypt or decrypt a key with a one-time pad. Each label must be used for one key only.

    The message's MAC protects its integrity. Unlike AES, this needs no additional library on a
    worker.
    """
    pad = hmac.digest(secret, f"croncord key pad, 1\n{label}".encode(), "sha256")
    return bytes(a ^ b for a, b in zip(key, pad, strict=True))


# Worker requests


class WorkerRequest(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Base class of a worker's requests."""


class Attach(WorkerRequest, frozen=True, kw_only=True):
    """The first request, which identifies the worker. The response is None, and `Orders` follow.

    Every release sends `name` and `disk`. The other fields have defaults, so that a worker that is
    too old gets an error that asks for an upgrade.
    """

    name: str
    disk: str
    cluster_id: str = ""
    """The cluster that it joined."""
    in_hand: tuple[LogKey, ...] = ()
    """Attempts from an earlier connection or process that it still manages."""
    wants_orders: bool = True
    """False for a connection that carries only logs."""
    instance: str = ""
    """See `croncord.node.host.instance`."""
    session_key: bytes = b""
    """The key for the secrets in `Orders` and results, masked with `salt` as the label."""
    salt: str = ""
    secret_proof: bytes = b""
    """See `cluster_secret_proof`."""
    knows_ask_host: bool = True
    """Read only by a member of release 0.7.0, which sends no `AskHost` without it."""
    level: int = 0
    """The highest feature level that its release supports. Releases up to 0.7.0 omit it."""


class RenewKey(WorkerRequest, frozen=True, kw_only=True):
    """Request the next key. The response is `NextKey`."""


class Propose(WorkerRequest, frozen=True, kw_only=True):
    """Commit a command. The response is `Decided`, and any resulting `Orders` arrive before it."""

    command: bytes


class CatchUp(WorkerRequest, frozen=True, kw_only=True):
    """Wait for the `Orders` that reflect everything committed so far."""


class Report(WorkerRequest, frozen=True, kw_only=True):
    """A heartbeat. The response is the leader's time."""

    vitals: Vitals


class OpenOutput(WorkerRequest, frozen=True, kw_only=True):
    """Start or resume writing a log on the member. The response is the offset to continue at."""

    key: LogKey
    started_at: datetime
    needs_room: bool = False
    """Whether a member without room raises StoreError. Otherwise, it stores a gap."""


class AppendOutput(WorkerRequest, frozen=True, kw_only=True):
    """Append to a log. The response is the new size."""

    key: LogKey
    offset: int
    frames: bytes
    needs_room: bool = False


class CloseOutput(WorkerRequest, frozen=True, kw_only=True):
    """Finalize a log. The response is its `LogInfo`."""

    key: LogKey


class StoreOutput(WorkerRequest, frozen=True, kw_only=True):
    """Open, write and finalize a log. The response is its `LogInfo`."""

    key: LogKey
    started_at: datetime
    frames: bytes
    needs_room: bool = False


class DeleteOutput(WorkerRequest, frozen=True, kw_only=True):
    """Delete logs on the member."""

    keys: tuple[LogKey, ...]


class ReadOutput(WorkerRequest, frozen=True, kw_only=True):
    """Read another run's artifacts from any node that has them. The response is `Pieces`."""

    key: LogKey
    holders: tuple[str, ...]
    offset: int
    expected_bytes: int = 0


class SecretChecked(WorkerRequest, frozen=True, kw_only=True):
    """The result of the `CheckSecret` with the same number."""

    number: int
    problem: str | None


class HostAnswered(WorkerRequest, frozen=True, kw_only=True):
    """The result of the `AskHost` with the same number."""

    number: int
    data: bytes = b""
    error: str = ""


class NumberedRequest(msgspec.Struct, frozen=True):
    """A request with its sequence number."""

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
        | StoreOutput
        | DeleteOutput
        | ReadOutput
        | SecretChecked
        | HostAnswered
    )


# Member messages


class Decided(msgspec.Struct, frozen=True):
    """The result of a command: the reason for its rejection, or empty on success."""

    code: str = ""
    message: str = ""


class NextKey(msgspec.Struct, frozen=True):
    """The worker's next key, masked with its ID as the label; None if no rotation is due."""

    key: OwnKey | None


class Pieces(msgspec.Struct, frozen=True):
    """The next chunks of a log; empty at the end."""

    chunks: tuple[LogChunk, ...]


class Failure(msgspec.Struct, frozen=True):
    """A serialized `CronCordError`."""

    kind: str
    message: str
    hint: str = ""


class Answer(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The response to the request with the same number."""

    number: int
    value: msgspec.Raw = msgspec.Raw(b"\xc0")
    failure: Failure | None = None


class DelegationNews(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The changes of a worker's delegations since the previous orders on this connection."""

    changed: tuple[Delegation, ...] = ()
    jobs: tuple[Job, ...] = ()
    """The jobs of those whose terms have changed, unless they are recalled."""
    job_ids: tuple[str, ...] | None = None
    """Of all its delegations; set in the first orders, and when one has ended."""


class Orders(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The worker's complete view of the replicated state, which replaces the previous view."""

    cluster_id: str
    level: int
    node: Node
    """The worker itself."""
    runs: tuple[Run, ...]
    """Its active runs, and runs that it still manages while they wait for a retry."""
    lost: tuple[Run, ...] = ()
    """Runs that it still manages but that the cluster has declared lost."""
    jobs: tuple[Job, ...] = ()
    """Job definitions that these runs need and that were not yet sent on this connection."""
    before: tuple[Run, ...] = ()
    """The upstream runs of its runs."""
    secrets: tuple[Secret, ...] = ()
    adopted: tuple[str, ...] = ()
    """The IDs of these runs' jobs that have adopted an entry of the worker's host."""
    delegations: DelegationNews | None = None
    expects_python_shim: bool = False
    """Whether the worker is a target of some job that needs the Python shim."""
    members: dict[str, str]
    """URLs of the nodes that store logs, by name."""
    member: str = ""
    """The member that sent this message."""


class Dismissed(msgspec.Struct, frozen=True, tag=True):
    """The worker was removed from the cluster."""

    may_rejoin: bool = False
    """Whether it is an ephemeral worker that deregistered and was not removed by an admin."""


class FileWatches(msgspec.Struct, frozen=True, tag=True):
    """All files that the worker must check. A connection begins with none."""

    watches: tuple[JobWatch, ...]


class CheckSecret(msgspec.Struct, frozen=True, tag=True):
    """Read an external secret and reply with `SecretChecked`."""

    number: int
    reference: str


class AskHost(msgspec.Struct, frozen=True, tag=True):
    """Read or change the host's crontabs and timers, and reply with `HostAnswered`."""

    number: int
    data: bytes
    is_change: bool


MemberMessage = Answer | Orders | Dismissed | FileWatches | CheckSecret | AskHost


# Error serialization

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
    return Failure(error.kind, error.message, error.hint)


def error_of(failure: Failure) -> CronCordError:
    """Deserialize an error. An unknown kind becomes a Conflict."""
    return _KINDS.get(failure.kind, Conflict)(failure.message, hint=failure.hint)


# Framing


class MessageSigner:
    """Signs or verifies the messages of one direction, in the order in which they are sent."""

    def __init__(self, secret: bytes, *, worker_nonce: str, member_nonce: str, of: str) -> None:
        """Derive the key from the credential, both nonces and the sending side (`of`)."""
        context = f"{worker_nonce}\n{member_nonce}\n{of}".encode()
        self._key = hmac.digest(hmac.digest(secret, _PURPOSE, "sha256"), context, "sha256")
        self._count = 0

    def wrap(self, body: bytes) -> bytes:
        """Return the body framed as the next message."""
        return len(body).to_bytes(4) + self._next_code(body) + body

    def check(self, code: bytes, body: bytes) -> None:
        """Raise Unauthenticated unless `code` is the valid MAC of the next message."""
        if not hmac.compare_digest(code, self._next_code(body)):
            raise Unauthenticated("a message on a worker connection failed its integrity check")

    def _next_code(self, body: bytes) -> bytes:
        self._count += 1
        number = self._count.to_bytes(8)
        return hashlib.blake2b(number + body, key=self._key, digest_size=CODE_BYTES).digest()


def length_of(head: bytes, limit: int = BODY_BYTES_MAX) -> int:
    """Parse the four-byte length prefix. Raises Malformed if it exceeds the limit."""
    length = int.from_bytes(head)
    if length > limit:
        raise Malformed(f"a message of {length} bytes exceeds the limit of {limit} bytes")
    return length

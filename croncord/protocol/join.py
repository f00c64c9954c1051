"""Messages of the join protocol, and the interface that authenticates and encrypts them."""

import hashlib
from base64 import urlsafe_b64encode
from collections.abc import Callable
from typing import Protocol

import msgspec

from croncord.domain.model import Name
from croncord.domain.node_model import NodeRole

VOTERS_WANTED = 5
"""Nodes that join as "auto" become voters up to this count."""
EPHEMERAL_SECONDS = 300
"""How long an ephemeral worker can be down by default before it is removed."""
TOKEN_PREFIX = "join_"  # noqa: S105 - what every generated token begins with
WORKER_TOKEN_ID = "worker-token-file"  # noqa: S105 - not the token
"""The ID of the token in `worker_token_file`. It stays the same when the token changes."""


class OwnKey(msgspec.Struct, frozen=True, kw_only=True):
    """A worker key as stored on the worker."""

    id: str
    key: bytes


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A new node's description of itself."""

    name: Name
    http: str
    raft: str
    role: NodeRole = "auto"
    version: str = ""
    level: int = 0
    """The highest feature level that its release supports."""
    tls_auto: bool = False
    """Whether it needs the key of the CA, if it becomes a member."""
    accepts_worker_role: bool = False
    """Whether it joins as a worker, instead of being rejected, if the token is for workers."""
    inherits_role: bool = False
    """Whether the user chose no role, so that it gets that of the node that it replaces."""
    was_worker: bool = False
    """Whether its host has run a worker, which a restored cluster may not know."""


class JoinAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster's response to a join request. Newer releases may add fields."""

    cluster_id: str
    role: NodeRole
    members: dict[str, str]
    """Raft addresses of the nodes, by name."""
    urls: tuple[str, ...]
    """HTTP URLs of the nodes."""
    secret: bytes = b""
    """The cluster secret; empty for a worker that gets a key."""
    worker_key: OwnKey | None = None
    certificate_authority: str = ""
    """The certificate, in PEM, of the CA that signs node certificates, if there is one."""
    ca_with_key: str = ""
    """Key and certificate of the CA in PEM, for a member with `tls_auto`."""
    is_ephemeral: bool = False
    """Whether the worker needs its token again, because it deregisters when it stops."""
    adopted_entries: int = 0
    """How many cron jobs and timers were adopted under its name."""


def ca_fingerprint(pem: str) -> str:
    """Return the digest of the CA certificates with which a join token pins them."""
    digest = hashlib.sha256("".join(pem.split()).encode()).digest()
    return urlsafe_b64encode(digest).decode().rstrip("=")


def pin_of(token: str) -> str:
    """Return the `ca_fingerprint` in a join token; empty unless its cluster has automatic TLS."""
    return "".join(token.split(".")[2:])


class NewInvitation(msgspec.Struct, frozen=True, kw_only=True):
    """A new join token, which is shown once, with the ID and key that the cluster stores."""

    id: str
    token: str
    key: str


class OpenedRequest(msgspec.Struct, frozen=True, kw_only=True):
    """An authenticated join request."""

    request: JoinRequest
    token_id: str
    """Empty if the request was authenticated with the cluster secret."""
    at_ms: int
    """The time of the request on the sender's clock."""
    sha256: str
    key: bytes
    public: bytes


class Invitations(Protocol):
    """Creates join tokens, authenticates join requests and encrypts the responses."""

    def make(self) -> NewInvitation:
        """Generate a join token."""

    def has_worker_token(self) -> bool:
        """Return whether this member's `worker_token_file` admits workers now."""

    def open(self, body: bytes, key_of: Callable[[str], str | None]) -> OpenedRequest:
        """Authenticate and decode a request. `key_of` returns the stored key of a token.

        Raises Malformed, or Unauthenticated if the sender lacks the token or cluster secret.
        """

    def seal(self, opened: OpenedRequest, answer: JoinAnswer) -> bytes:
        """Encrypt the response, with a worker key or the cluster secret, for the sender only."""

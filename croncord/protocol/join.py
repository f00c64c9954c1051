"""What a new machine and the cluster tell each other when it joins, and the port that seals it."""

import hashlib
from base64 import urlsafe_b64encode
from collections.abc import Callable
from typing import Protocol

import msgspec

from croncord.domain.model import Name, NodeRole
from croncord.protocol.worker import OwnKey


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What a new machine says about itself."""

    name: Name
    http: str
    raft: str
    role: NodeRole = "auto"
    version: str = ""
    level: int = 1
    """The newest level that its release knows."""
    has_certificate: bool = False
    tls_auto: bool = False
    """Whether it needs the key of the CA, if it becomes a member."""
    accepts_worker_role: bool = False
    """Whether a token for workers makes it a worker instead of being refused."""


class JoinAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """What a new machine gets to know. Newer versions may add to it."""

    cluster_id: str
    role: NodeRole
    members: dict[str, str]
    """Raft addresses of the nodes, by name."""
    urls: tuple[str, ...]
    """Their web addresses."""
    secret: bytes = b""
    """The cluster secret; empty for a worker that gets a key."""
    worker_key: OwnKey | None = None
    certificate_authority: str = ""
    """PEM of the authority that signs the nodes' certificates, where there is one."""
    ca_with_key: str = ""
    """Key and certificate of the CA in PEM, for a member with `tls_auto`."""
    is_ephemeral: bool = False
    """Whether the worker needs its token again, because it deregisters when it stops."""


def ca_fingerprint(pem: str) -> str:
    """Return the digest of the CA certificates with which a join token pins them."""
    digest = hashlib.sha256("".join(pem.split()).encode()).digest()
    return urlsafe_b64encode(digest).decode().rstrip("=")


class NewInvitation(msgspec.Struct, frozen=True, kw_only=True):
    """A join token as it is shown once, and what is kept of it."""

    id: str
    token: str
    key: str


class OpenedRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to join that proved itself."""

    request: JoinRequest
    token_id: str
    """Empty when it was made with the cluster secret."""
    at_ms: int
    """The machine's clock when it asked."""
    sha256: str
    key: bytes
    public: bytes


class Invitations(Protocol):
    """Makes join tokens, reads requests made with them, seals the answers."""

    def make(self) -> NewInvitation:
        """Draw a new token."""

    def open(self, body: bytes, key_of: Callable[[str], str | None]) -> OpenedRequest:
        """Read a request; `key_of` gives the key that is kept of a token.

        Raises Malformed, and Unauthenticated when it was not made with that token or secret.
        """

    def seal(self, opened: OpenedRequest, answer: JoinAnswer) -> bytes:
        """Return the answer, readable by who asked only, with a worker key or the cluster secret."""

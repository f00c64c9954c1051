"""Mutual authentication with the cluster secret, and key agreement between two nodes.

- Client hello: protocol, name, address, nonce, X25519 public key.
- Server hello: the same fields, then HMAC(server key, transcript).
- Client proof: HMAC(client key, transcript).

The transcript is both hellos. All keys are the HKDF-SHA256 of the X25519 shared secret, salted with
an HMAC of the transcript under the cluster secret. A peer without the secret cannot authenticate,
and learning it later does not decrypt recorded traffic. Both sides use ephemeral keys, which
prevents replay. Each direction then has its own ChaCha20-Poly1305 key with a counter nonce, so a
repeated, dropped or reordered frame ends the connection.

During secret rotation, a node accepts a second secret. The server proves the one that it uses, and
a client that also accepts that secret continues with it. Without a secret (loopback only), hellos
are exchanged and frames are unencrypted.

The feature level is appended to the protocol name, and a node stops if it does not support it. A
node whose log has no known level yet, because it is empty or old, appends `none`.

A node rejects unknown hello fields, so the nonce carries the rest; the ephemeral key alone makes a
hello unique. Its first 16 bytes are a marker, a flag for the leader and a hash of the cluster ID.
They are random if the node has no ID yet. The process's instance ID follows.
"""

import hashlib
import hmac
import os
import struct
from collections.abc import Sequence
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from croncord.raft.entrylog import UNMARKED

PROTOCOL: Final = "croncord-raft-1"
_LEVEL_MARK: Final = ", level "
_NO_LEVEL: Final = "none"
HELLO_BYTES_MAX: Final = 1024
TAG_BYTES: Final = 16
PROOF_BYTES: Final = 32
_NONCE_HEAD: Final = struct.Struct("7s?8s")
_CLUSTER_MARK: Final = b"cluster"


class HandshakeError(Exception):
    """The peer is not a node of this cluster, or uses another protocol version."""


class Hello(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A node's first message, sent before authentication."""

    protocol: str
    name: str
    address: str
    sealed: bool
    """Whether the node has a cluster secret."""
    nonce: bytes
    public: bytes
    disk: str = ""
    """ID of the disk that holds the node's journal, used to reject removed nodes."""

    @property
    def level(self) -> int | None:
        """The cluster feature level that the node reports; None if it knows none yet."""
        level = self.protocol.partition(_LEVEL_MARK)[2]
        if level == _NO_LEVEL:
            return None
        return int(level) if level.isdecimal() else UNMARKED

    @property
    def instance(self) -> str:
        """The process's instance ID (see `DuplicateGuard`)."""
        return self.nonce[_NONCE_HEAD.size :].decode(errors="replace")

    @property
    def is_leader(self) -> bool:
        return self.nonce.startswith(_CLUSTER_MARK + b"\x01")

    def is_foreign_to(self, cluster_id: str) -> bool:
        """Whether both nodes know their cluster, and it is not the same."""
        if not cluster_id or not self.nonce.startswith(_CLUSTER_MARK):
            return False
        return not self.nonce.startswith(_nonce_head(cluster_id, is_leader=self.is_leader))


def _nonce_head(cluster_id: str, *, is_leader: bool) -> bytes:
    if not cluster_id:
        return os.urandom(_NONCE_HEAD.size)
    return _NONCE_HEAD.pack(_CLUSTER_MARK, is_leader, hashlib.sha256(cluster_id.encode()).digest())


_decoder = msgspec.msgpack.Decoder(Hello)


class Cipher:
    """One direction of a connection. Without a key, bytes pass unchanged."""

    def __init__(self, key: bytes | None) -> None:
        self._aead = None if key is None else ChaCha20Poly1305(key)
        self._counter = 0
        self.overhead = 0 if key is None else TAG_BYTES

    def _nonce(self) -> bytes:
        nonce = struct.pack("<IQ", 0, self._counter)
        self._counter += 1
        return nonce

    def seal(self, frame: bytes, header: bytes) -> bytes:
        """Encrypt a frame, with its length header as associated data."""
        return frame if self._aead is None else self._aead.encrypt(self._nonce(), frame, header)

    def open(self, frame: bytes, header: bytes) -> bytes:
        """Decrypt a frame. Raises HandshakeError if it was modified, repeated or out of order."""
        if self._aead is None:
            return frame
        try:
            return self._aead.decrypt(self._nonce(), frame, header)
        except InvalidTag:
            raise HandshakeError("a message from it failed authentication") from None


class Handshake:
    """One side of a handshake. Does no I/O."""

    def __init__(
        self,
        *,
        name: str,
        address: str,
        secret: bytes | None,
        is_client: bool,
        disk: str = "",
        instance: str = "",
        level: int | None = None,
        cluster_id: str = "",
        is_leader: bool = False,
        accepted: Sequence[bytes] = (),
    ) -> None:
        self._secret = secret
        self._accepted = tuple(accepted)
        """Alternative secrets that the peer may use if it is the server."""
        self._is_client = is_client
        self._private = X25519PrivateKey.generate()
        public = self._private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
        self.hello = msgspec.msgpack.encode(
            Hello(
                protocol=f"{PROTOCOL}{_LEVEL_MARK}{level or _NO_LEVEL}",
                name=name,
                address=address,
                sealed=secret is not None,
                nonce=_nonce_head(cluster_id, is_leader=is_leader) + instance.encode(),
                public=public,
                disk=disk,
            )
        )
        self._keys: dict[str, bytes] = {}

    def receive_hello(self, data: bytes) -> Hello:
        """Parse the peer's hello and derive the keys. Raises HandshakeError."""
        try:
            theirs = _decoder.decode(data)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise HandshakeError(f"invalid handshake message: {error}") from None
        if theirs.protocol.partition(_LEVEL_MARK)[0] != PROTOCOL:
            raise HandshakeError(
                f"it uses protocol {theirs.protocol}, but this node uses {PROTOCOL}"
            )
        if theirs.sealed != (self._secret is not None):
            raise HandshakeError("only one of the two nodes has a cluster secret")
        if self._secret is not None:
            self._exchange_keys(theirs, data)
            self._keys = self._derive(self._secret)
        return theirs

    def _exchange_keys(self, theirs: Hello, data: bytes) -> None:
        transcript = hashlib.sha256()
        if self._is_client:
            client_hello = self.hello
            server_hello = data
        else:
            client_hello = data
            server_hello = self.hello
        for hello in client_hello, server_hello:
            transcript.update(struct.pack(">I", len(hello)) + hello)
        try:
            self._shared = self._private.exchange(X25519PublicKey.from_public_bytes(theirs.public))
        except ValueError as error:
            raise HandshakeError("its public key is invalid") from error
        self._transcript = transcript.digest()

    def _derive(self, secret: bytes) -> dict[str, bytes]:
        salt = hmac.digest(secret, self._transcript, "sha256")
        okm = HKDF(SHA256(), 4 * 32, salt, PROTOCOL.encode()).derive(self._shared)
        labels = ("client", "server", "client proof", "server proof")
        return {label: okm[32 * i : 32 * i + 32] for i, label in enumerate(labels)}

    def _proof_of(self, side: str, keys: dict[str, bytes]) -> bytes:
        return hmac.digest(keys[f"{side} proof"], self._transcript, "sha256")

    @property
    def needs_proof(self) -> bool:
        """Whether proofs are exchanged, that is, whether there is a secret."""
        return self._secret is not None

    def proof(self) -> bytes:
        """Return this side's proof that it knows the secret."""
        return self._proof_of("client" if self._is_client else "server", self._keys)

    def check_proof(self, proof: bytes) -> None:
        """Raise HandshakeError unless the other side knows the secret."""
        side = "server" if self._is_client else "client"
        # The server has already sent its proof, so only the client can still switch secrets.
        others = self._accepted if self._is_client else ()
        for keys in (self._keys, *map(self._derive, others)):
            if hmac.compare_digest(self._proof_of(side, keys), proof):
                self._keys = keys
                return
        raise HandshakeError("it has a different cluster secret")

    def ciphers(self) -> tuple[Cipher, Cipher]:
        """Return the ciphers for sending and for receiving."""
        ours, theirs = ("client", "server") if self._is_client else ("server", "client")
        return Cipher(self._keys.get(ours)), Cipher(self._keys.get(theirs))

"""Join protocol: sends the cluster secret or a worker key over an untrusted network.

A join token is an ID plus 32 random bytes. The cluster stores the ID and a key derived from the
bytes (HKDF), never the bytes. A host that already has the cluster secret derives the key from that
instead. A token without the prefix `join_` is the text of the members' `worker_token_file`, from which
both sides derive the key.

- Request: token ID, time, join request, X25519 public key, and an HMAC of all of these.
- Response: X25519 public key, and the payload encrypted with ChaCha20-Poly1305.

The response key is the HKDF of the X25519 shared secret, salted with an HMAC of both public keys
under the token's key. As a result, with or without TLS:

- The token is never transmitted.
- An eavesdropper who learns the token later still cannot read the secret.
- Only the original requester can decrypt the response to a replayed request.
- A response that decrypts is authenticated by the token.

Another holder of the same token could forge a response. With automatic TLS, the token therefore
ends with the CA's fingerprint, and a response with a different CA is rejected.
"""

import hashlib
import hmac
import os
from base64 import urlsafe_b64decode, urlsafe_b64encode
from binascii import Error as Base64Error
from collections.abc import Callable
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from croncord.errors import ConfigError, Malformed, Unauthenticated
from croncord.protocol.join import (
    TOKEN_PREFIX,
    WORKER_TOKEN_ID,
    JoinAnswer,
    JoinRequest,
    NewInvitation,
    OpenedRequest,
    ca_fingerprint,
    pin_of,
)

TOKEN_BYTES: Final = 32
_ID_BYTES: Final = 6
_FINGERPRINT_LENGTH: Final = len(ca_fingerprint(""))
_BY_SECRET: Final = b"croncord join by secret, 1"
_BY_TOKEN: Final = b"croncord join token, 1"
_SEALED: Final = b"croncord join answer, 1"


class _Signed(msgspec.Struct, frozen=True, array_like=True):
    token_id: str
    """Empty if the request is signed with the cluster secret."""
    at_ms: int
    request: bytes
    public: bytes


class _Envelope(msgspec.Struct, frozen=True, array_like=True):
    signed: bytes
    mac: bytes


class _Sealed(msgspec.Struct, frozen=True, array_like=True):
    public: bytes
    sealed: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode_envelope = msgspec.msgpack.Decoder(_Envelope).decode
_decode_signed = msgspec.msgpack.Decoder(_Signed).decode
_decode_request = msgspec.msgpack.Decoder(JoinRequest).decode
_decode_sealed = msgspec.msgpack.Decoder(_Sealed).decode
_decode_answer = msgspec.msgpack.Decoder(JoinAnswer).decode


class Invitations:
    """The server side of the join protocol (`croncord.protocol.join.Invitations`)."""

    def __init__(self, secret: bytes, worker_token: Callable[[], str] = str) -> None:
        """`worker_token` returns the current text of `worker_token_file`; empty if there is none."""
        self._secret = secret
        self._worker_token = worker_token

    def has_worker_token(self) -> bool:
        return bool(self._worker_token())

    def make(self) -> NewInvitation:
        """Generate a join token."""
        token_id = os.urandom(_ID_BYTES).hex()
        secret = os.urandom(TOKEN_BYTES)
        text = urlsafe_b64encode(secret).decode().rstrip("=")
        token = f"{TOKEN_PREFIX}{token_id}.{text}"
        return NewInvitation(id=token_id, token=token, key=_token_key(token_id, secret).hex())

    def open(self, body: bytes, key_of: Callable[[str], str | None]) -> OpenedRequest:
        """Parse and authenticate a request. `key_of` returns the stored key for a token ID.

        Raises Malformed, or Unauthenticated if the token or secret does not match.
        """
        try:
            envelope = _decode_envelope(body)
            signed = _decode_signed(envelope.signed)
            request = _decode_request(signed.request)
        except (msgspec.MsgspecError, ValueError) as error:
            # ValueError: text that is not UTF-8.
            raise Malformed(f"invalid join request: {error}") from None
        known = self._key_of(signed.token_id, key_of)
        key = bytes.fromhex(known or "")
        mac = hmac.digest(key, envelope.signed, "sha256")
        if not known or not hmac.compare_digest(mac, envelope.mac):
            if signed.token_id == WORKER_TOKEN_ID:
                raise Unauthenticated(
                    "the join token differs from the one in this member's worker_token_file"
                    if known
                    else "this member has no usable worker_token_file",
                    hint="Put the same token in the worker's join_token_file and in the "
                    "worker_token_file of every member. Or use a whole token from `croncord cluster "
                    f"join-token`, which begins with {TOKEN_PREFIX}.",
                )
            if signed.token_id:
                raise Unauthenticated(
                    "unknown join token",
                    hint="The token has expired, was revoked or belongs to another cluster. Create a new one on a member: "
                    "croncord cluster join-token",
                )
            raise Unauthenticated(
                "the joining node has a different cluster secret",
                hint="Start the node with this cluster's secret file, or with a token from `croncord cluster "
                "join-token`.",
            )
        return OpenedRequest(
            request=request,
            token_id=signed.token_id,
            at_ms=signed.at_ms,
            sha256=hashlib.sha256(body).hexdigest(),
            key=key,
            public=signed.public,
        )

    def _key_of(self, token_id: str, stored_key_of: Callable[[str], str | None]) -> str | None:
        if token_id == WORKER_TOKEN_ID:
            token = self._worker_token()
            return _worker_token_key(token).hex() if token else None
        return stored_key_of(token_id) if token_id else _secret_key(self._secret).hex()

    def seal(self, opened: OpenedRequest, answer: JoinAnswer) -> bytes:
        """Encrypt the response for the requester. Raises Malformed.

        The cluster secret is included unless the response has a worker key.
        """
        private = X25519PrivateKey.generate()
        public = _public_bytes(private)
        key = _answer_key(private, opened.public, opened.key, (opened.public, public))
        whole = msgspec.structs.replace(answer, secret=b"" if answer.worker_key else self._secret)
        return _encode(
            _Sealed(public, ChaCha20Poly1305(key).encrypt(bytes(12), _encode(whole), b""))
        )


class JoinCall:
    """The client side of the join protocol: one request and its response."""

    def __init__(
        self, request: JoinRequest, *, now_ms: int, token: str = "", secret: bytes = b""
    ) -> None:
        """Sign with a token or the cluster secret. Raises ConfigError for a malformed token."""
        self._private = X25519PrivateKey.generate()
        self._public = _public_bytes(self._private)
        self._pinned_ca = ""
        if not token:
            self.token_id = ""
            self._key = _secret_key(secret)
        elif request.role == "worker" and not token.startswith(TOKEN_PREFIX):
            self.token_id = WORKER_TOKEN_ID
            self._key = _worker_token_key(token)
        else:
            self.token_id, self._key = _read_token(token)
            self._pinned_ca = pinned_ca(token)
        signed = _encode(_Signed(self.token_id, now_ms, _encode(request), self._public))
        self.body = _encode(_Envelope(signed, hmac.digest(self._key, signed, "sha256")))

    def read(self, answer: bytes) -> JoinAnswer:
        """Decrypt the response. Raises Unauthenticated if it cannot be verified."""
        try:
            sealed = _decode_sealed(answer)
            key = _answer_key(
                self._private, sealed.public, self._key, (self._public, sealed.public)
            )
            whole = ChaCha20Poly1305(key).decrypt(bytes(12), sealed.sealed, b"")
            opened = _decode_answer(whole)
        except (msgspec.MsgspecError, ValueError, InvalidTag, Malformed):
            raise Unauthenticated(
                "cannot verify the response to the join request: the sender did not prove that it knows the join token",
                hint="Check the URL passed to --join.",
            ) from None
        if self._pinned_ca and self._pinned_ca != ca_fingerprint(opened.certificate_authority):
            raise Unauthenticated(
                "the cluster's CA certificate is not the one that the join token pins",
                hint="If the CA was replaced, create a new join token. Otherwise, another host is "
                "impersonating the cluster.",
            )
        return opened


def pinned_ca(token: str) -> str:
    """Return the CA fingerprint in a token; empty if it has none. Raises ConfigError."""
    _read_token(token)
    return pin_of(token)


def id_of_token(token: str) -> str:
    """Return the ID of a token, which is not secret. Raises ConfigError."""
    return _read_token(token)[0]


def _read_token(token: str) -> tuple[str, bytes]:
    token_id, _, rest = token.removeprefix(TOKEN_PREFIX).partition(".")
    text, dot, fingerprint = rest.partition(".")
    try:
        secret = urlsafe_b64decode(text + "=" * (-len(text) % 4))
    except (ValueError, Base64Error):
        secret = b""
    is_cut_off = bool(dot) and len(fingerprint) != _FINGERPRINT_LENGTH
    if not token.startswith(TOKEN_PREFIX) or is_cut_off or len(secret) != TOKEN_BYTES:
        raise ConfigError(
            "the join token is incomplete",
            hint="Copy the whole token that `croncord cluster join-token` printed, including the join_ prefix. "
            "The token of the members' worker_token_file works only with `croncord serve --role worker`.",
        )
    return token_id, _token_key(token_id, secret)


def _token_key(token_id: str, secret: bytes) -> bytes:
    return HKDF(SHA256(), 32, token_id.encode(), _BY_TOKEN).derive(secret)


def _worker_token_key(token: str) -> bytes:
    return _token_key(WORKER_TOKEN_ID, token.encode(errors="surrogateescape"))


def _secret_key(secret: bytes) -> bytes:
    return hmac.digest(secret, _BY_SECRET, "sha256")


def _public_bytes(private: X25519PrivateKey) -> bytes:
    return private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def _answer_key(
    private: X25519PrivateKey, theirs: bytes, key: bytes, transcript: tuple[bytes, bytes]
) -> bytes:
    try:
        shared = private.exchange(X25519PublicKey.from_public_bytes(theirs))
    except ValueError as error:
        raise Malformed("invalid public key") from error
    salt = hmac.digest(key, b"".join(transcript), "sha256")
    return HKDF(SHA256(), 32, salt, _SEALED).derive(shared)

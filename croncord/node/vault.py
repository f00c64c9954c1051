"""Secret encryption with a key derived from the cluster secret: the `Vault` port.

Values use AES-256-GCM with a random nonce as prefix. The secret's name is associated data, so one
ciphertext cannot be substituted for another. The key is the HKDF-SHA256 (RFC 5869) of the cluster
secret, which every node has and which is never in the Raft log or in snapshots.
"""

import contextlib
import hashlib
import hmac
import os
from collections.abc import Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from croncord.errors import StoreError

_PURPOSE: Final = b"croncord secrets, 1"
_DIGEST_PURPOSE: Final = b"croncord request digests, 1"
_KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


class SecretVault:
    """Implements `croncord.protocol.ports.Vault`."""

    def __init__(self, cluster_secret: bytes, *, accepted: Sequence[bytes] = ()) -> None:
        """Encrypt with `cluster_secret`. Decrypt with it or with any `accepted` secret."""
        keys = [_key(secret) for secret in (cluster_secret, *accepted)]
        self._ciphers = {_key_id(key): AESGCM(key) for key in keys}
        self._digest_keys = [hmac.digest(key, _DIGEST_PURPOSE, "sha256") for key in keys]
        self.key_id = _key_id(keys[0])
        """Identifies the key without revealing it."""

    def opens(self, key_id: str) -> bool:
        """Check whether this vault can decrypt values encrypted with that key."""
        return key_id in self._ciphers

    def seal(self, name: str, value: str) -> bytes:
        """Encrypt a value for replication and storage."""
        nonce = os.urandom(_NONCE_BYTES)
        data = value.encode(errors="surrogateescape")
        return nonce + self._ciphers[self.key_id].encrypt(nonce, data, name.encode())

    def digests(self, data: bytes) -> list[bytes]:
        """Return a keyed digest of the data for each accepted key, the current key's first."""
        return [hmac.digest(key, data, "sha256") for key in self._digest_keys]

    def open(self, name: str, sealed: bytes) -> str:
        """Decrypt a value. Raises StoreError if the key is wrong or the data is corrupted."""
        nonce = sealed[:_NONCE_BYTES]
        data = sealed[_NONCE_BYTES:]
        for cipher in self._ciphers.values():
            with contextlib.suppress(InvalidTag, ValueError):
                value = cipher.decrypt(nonce, data, name.encode())
                return value.decode(errors="surrogateescape")
        raise StoreError(
            f"cannot decrypt the secret {name} with this node's cluster secret",
            hint=f"The cluster secret has changed. Set the value again: croncord secret set {name}",
        )


def _key(cluster_secret: bytes) -> bytes:
    derive = HKDF(algorithm=SHA256(), length=_KEY_BYTES, salt=None, info=_PURPOSE)
    return derive.derive(cluster_secret)


def _key_id(key: bytes) -> str:
    return hashlib.sha256(_PURPOSE + key).hexdigest()[:16]

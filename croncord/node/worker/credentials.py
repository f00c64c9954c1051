"""The credentials of a worker process: its key or the cluster secret, and its session key."""

import logging
import secrets
from collections.abc import Callable

import msgspec

from croncord.protocol.join import OwnKey
from croncord.protocol.worker import (
    KEY_BYTES,
    Attach,
    KeyClaim,
    cluster_secret_proof,
    masked,
)

log = logging.getLogger(__name__)


class WorkerCredentials:
    """Prefers the worker's own key, and uses the cluster secret until a key is issued."""

    def __init__(
        self,
        *,
        key: OwnKey | None,
        cluster_secret: bytes | None,
        store_key: Callable[[OwnKey], None],
        delete_secret: Callable[[], bool],
    ) -> None:
        """`delete_secret` returns whether it deleted the secret. It keeps a configured file."""
        self.key = key
        self.cluster_secret = cluster_secret
        self.session_key = secrets.token_bytes(KEY_BYTES)
        """Encrypts the secrets of runs between this process and the members. Never stored."""
        self._store_key = store_key
        self._delete_secret = delete_secret

    @property
    def secret(self) -> bytes:
        """The bytes that authenticate a new connection."""
        secret = self.key.key if self.key else self.cluster_secret
        assert secret is not None, "a worker does not start without either"
        return secret

    def claim(self, greeting: Attach) -> KeyClaim | None:
        """Return the claim that identifies which key a member must verify the connection with."""
        if self.key is None:
            return None
        return KeyClaim(greeting.name, self.key.id, greeting.disk, greeting.instance)

    def add_to(self, greeting: Attach) -> Attach:
        """Return the first message of a connection, with the session key."""
        salt = secrets.token_hex(16)
        proof = b""
        if self.key is not None and self.cluster_secret is not None:
            proof = cluster_secret_proof(self.cluster_secret, self.secret)
        return msgspec.structs.replace(
            greeting,
            salt=salt,
            session_key=masked(self.session_key, self.secret, salt),
            secret_proof=proof,
        )

    def replace_key(self, received: OwnKey) -> None:
        """Store the next key, which arrives masked with the current credential. Raises OSError."""
        key = OwnKey(id=received.id, key=masked(received.key, self.secret, received.id))
        self._store_key(key)
        self.key = key

    def note_accepted(self) -> None:
        """Delete the cluster secret, if a member has just accepted the worker's own key."""
        if self.key is None or self.cluster_secret is None:
            return
        try:
            if self._delete_secret():
                self.cluster_secret = None
                log.info("this worker now has its own key and has deleted the cluster secret")
        except OSError as error:
            log.warning("cannot delete the cluster secret: %s", error)

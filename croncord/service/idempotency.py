"""Idempotency keys: a repeated request gets its first result, and a different request is rejected."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import msgspec

from croncord.errors import FieldError, Invalid
from croncord.state.envelope import REQUEST_ID_BYTES


class RepeatableRequest:
    """A request with an idempotency key. A retry gives its changes the same request IDs."""

    def __init__(self, identity: str) -> None:
        """`identity` is the key together with its scope (caller and operation)."""
        self.identity = identity
        self._changes = 0
        self.content = hashlib.sha256()
        """Hash of the parts of the request that have been read. It may cover secret values."""

    def next_id(self) -> bytes:
        """Return the id of the next change, in the order in which they are proposed."""
        self._changes += 1
        return self.id_of(self._changes)

    def id_of(self, change: int) -> bytes:
        """Return the ID of the request's nth change, counted from 1."""
        text = f"{self.identity}\x00{change}"
        return hashlib.blake2b(text.encode(errors="replace"), digest_size=REQUEST_ID_BYTES).digest()

    def give_back(self) -> None:
        """Release the last ID for reuse, because its change will never be committed."""
        self._changes -= 1


repeatable: ContextVar[RepeatableRequest | None] = ContextVar("repeatable", default=None)
"""Set by the HTTP API for a request that has an idempotency key."""


def canonical(content: object) -> bytes:
    """Encode JSON-like values so that the order of their keys does not matter."""
    return msgspec.json.encode(content, order="sorted")


def note_content(content: object) -> None:
    """Record a part of the current request that a repetition must match."""
    if request := repeatable.get():
        request.content.update(canonical(content) + b"\n")


@contextmanager
def handling_repetition(*, enabled: bool = True) -> Iterator[None]:
    """Propose changes without the request's key, for operations that detect repetitions themselves."""
    token = repeatable.set(None if enabled else repeatable.get())
    try:
        yield
    finally:
        repeatable.reset(token)


def key_reused(first: str = "") -> Invalid:
    """Return the error for a known key with a different request; `first` names the first result."""
    message = "was already used for a different request" + (f" ({first})" if first else "")
    return Invalid(
        [FieldError("idempotency_key", f"{message}; this request had no effect")],
        hint="Use a new key for each request. Reuse a key only to retry exactly the same request.",
    )

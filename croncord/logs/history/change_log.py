"""The change log of the run history: which records each transaction wrote or deleted.

    transaction ID -> random stamp, run IDs

Every write transaction adds an entry, so the IDs are consecutive. A hole means that a write
bypassed the log, and a different stamp means that the store was replaced. The reader then reads all records.
"""

import os
from collections.abc import Iterable
from itertools import takewhile
from typing import Final, NamedTuple

import msgspec

from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import pack_number, with_check, without_check
from croncord.logs.store import Reading, Store, Writing

CHANGES: Final = "changes"

_STAMP_BYTES: Final = 8
_decode_entry = msgspec.msgpack.Decoder(tuple[bytes, list[str]]).decode


class ChangePosition(NamedTuple):
    """The last transaction that the reader has processed."""

    transaction: int
    stamp: bytes


class ChangeLog:
    """Written in the writer's thread, and kept until each reader has released it."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._needed_from = {"": 0}

    def append(self, writing: Writing, run_ids: Iterable[str]) -> None:
        """Add the entry of this transaction, and delete the released ones."""
        needed = pack_number(min(self._needed_from.values()))
        for key, _ in list(
            takewhile(lambda item: item[0] < needed, writing.from_key(CHANGES, b""))
        ):
            writing.delete(CHANGES, key)
        entry = msgspec.msgpack.encode((os.urandom(_STAMP_BYTES), list(run_ids)))
        writing.put(CHANGES, pack_number(writing.id), with_check(entry))

    def end(self) -> ChangePosition:
        """Return the position of the last transaction."""
        with self._store.read() as reading:
            return _position(reading, reading.id)

    def after(
        self, position: ChangePosition, *, enough: int
    ) -> tuple[list[str], ChangePosition] | None:
        """Return the next changed run IDs and the position after them; None if they are unknown.

        It returns whole transactions, until it has `enough` IDs or transactions.
        """
        run_ids: list[str] = []
        with self._store.read() as reading:
            if position.transaction > reading.id:
                return None
            if position != _position(reading, position.transaction):
                return None
            last = min(reading.id, position.transaction + enough)
            while position.transaction < last and len(run_ids) < enough:
                stamp, changed = _entry(reading, position.transaction + 1)
                if not stamp:
                    return None
                run_ids += changed
                position = ChangePosition(position.transaction + 1, stamp)
        return run_ids, position

    def hold(self, reader: str) -> None:
        """Add a second reader, before the first transaction."""
        self._needed_from[reader] = 0

    def release(self, position: ChangePosition, reader: str = "") -> None:
        """Allow the next transaction to delete the entries before this position."""
        self._needed_from[reader] = position.transaction


def _position(reading: Reading, transaction: int) -> ChangePosition:
    return ChangePosition(transaction, _entry(reading, transaction)[0])


def _entry(reading: Reading, transaction: int) -> tuple[bytes, list[str]]:
    """Return stamp and run IDs. The stamp is empty if the entry is missing or damaged."""
    try:
        return _decode_entry(without_check(reading.get(CHANGES, pack_number(transaction)) or b""))
    except (DamagedError, msgspec.DecodeError, UnicodeDecodeError):
        return b"", []

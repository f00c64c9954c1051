# Replicated state: CONTRIBUTING.md says how to change it.
"""The last finished runs of each job, packed so that adding one does not decode the others.

A record is stored in the sorted encoding that the digest hashes, unless that would reorder one of
its dictionaries, such as a script's outputs. Both encodings decode to the same record.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

import msgspec
from msgspec import Raw

from croncord.domain.runs.record import Run
from croncord.state.interning import share_defaults
from croncord.state.tables.digest import SORTED
from croncord.state.tables.packed_table import PackedTable


class RunHead(msgspec.Struct, frozen=True, gc=False):
    """The fields of a record that the indexes need."""

    id: str
    nominal_time: datetime


_encode = msgspec.msgpack.Encoder().encode
_decode_run = msgspec.msgpack.Decoder(Run).decode
_decode_heads = msgspec.msgpack.Decoder(list[RunHead]).decode
_split = msgspec.msgpack.Decoder(list[Raw]).decode
_NO_RUNS: Final = _encode(())
_FIRST_FIELD: Final = _encode("id")
"""Follows the three bytes of the map header, except in the sorted encoding."""


class RecentTable(PackedTable[tuple[Run, ...]]):
    """By job ID, sorted by run ID."""

    def __init__(self) -> None:
        super().__init__(tuple[Run, ...])

    def __setitem__(self, key: str, value: tuple[Run, ...]) -> None:
        value = share_defaults(value)
        records = [*map(_record, value)]
        self._write(key, records)
        self._set_hash(key, [*map(_for_digest, records)])

    def add(self, run: Run, limit: int) -> tuple[list[RunHead], list[RunHead]]:
        """Add or replace a run, and drop the oldest. Return the job's runs before and after that."""
        encoded = self._encoded(run.job_id) or _NO_RUNS
        before = _decode_heads(encoded)
        rows = {it[0].id: it for it in zip(before, _split(encoded), strict=True)}
        rows[run.id] = RunHead(run.id, run.nominal_time), _record(share_defaults(run))
        kept = [rows[run_id] for run_id in sorted(rows)[-limit:]]
        key = run.job_id
        records = [record for _, record in kept]
        self._write(key, records)
        self._set_hash(key, [*map(_for_digest, records)])
        return before, [head for head, _ in kept]

    def heads(self, job_id: str) -> list[RunHead]:
        return _decode_heads(self._encoded(job_id) or _NO_RUNS)

    def lazily(self, job_id: str) -> Iterator[Run]:
        """Yield a job's runs, for a caller that rarely reads them."""
        yield from self.get(job_id, ())

    def _write(self, key: str, records: Sequence[Raw]) -> None:
        self._decoded.pop(key, None)
        self._entries[key] = self._compressed(_encode(records))


def _record(run: Run) -> Raw:
    plain = _encode(run)
    has_sorted_dictionaries = msgspec.msgpack.encode(run, order="deterministic") == plain
    return Raw(SORTED.encode(run) if has_sorted_dictionaries else plain)


def _for_digest(record: Raw) -> Raw | Run:
    return _decode_run(record) if bytes(record).startswith(_FIRST_FIELD, 3) else record

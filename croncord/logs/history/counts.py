"""Counts of the run records by day and by job, stored in the transaction that changes the records.

    d, day                -> number of records, checksum
    p, day, ID prefix     -> the same for a part of the day
    j, job ID             -> `JobCounts`
    m                     -> last transaction, key below which all records are counted

The counts are derived data. They are valid only if the store's last transaction is the one that
updated them. After any other write, they are built again in steps.
"""

import zlib
from collections.abc import Iterator
from itertools import islice, takewhile
from typing import Final, NamedTuple

import msgspec

from croncord.domain.retention import stored_bytes
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.logs.history.keys import day_ids, day_of_id, unpack_run
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import with_check, without_check
from croncord.logs.store import Reading, Writing

ROWS: Final = "run"
COUNTS: Final = "counts"
PART_PREFIX_LENGTH: Final = 6
"""Run IDs that share this many leading characters form a part of a day, about four minutes."""

Digests = dict[str, tuple[int, int]]
"""The number of records and their checksum, by day or by part of a day."""

_DAY = b"d"
_PART = b"p"
_JOB = b"j"
_MARK = b"m"
_ALL: Final = b"~"
_encoder = msgspec.msgpack.Encoder()
_numbers = msgspec.msgpack.Decoder(tuple[int, ...])
_mark = msgspec.msgpack.Decoder(tuple[int, bytes])


class JobCounts(NamedTuple):
    """The totals that a job's retention limits apply to."""

    runs: int = 0
    failures: int = 0
    size: int = 0
    """Bytes of the runs' logs and artifacts."""
    never_started: int = 0
    """Including unreported ones, which must not displace real runs."""


def is_complete(reading: Reading) -> bool:
    """Check whether the counts cover all records."""
    return _counted_below(reading, reading.id) == _ALL


def stored_days(reading: Reading) -> Digests:
    """Return the digest of each day. Raises DamagedError."""
    return {day: (count, check) for day, (count, check) in _entries(reading, _DAY)}


def stored_parts(reading: Reading, day: str) -> Digests:
    """Return the digests of a day by ID prefix. Raises DamagedError."""
    found = _entries(reading, _PART + day.encode())
    return {prefix: (count, check) for prefix, (count, check) in found}


def scanned_parts(reading: Reading, day: str) -> Digests:
    """Return the same as `stored_parts`, computed from the records."""
    first, last = (bound.encode() for bound in day_ids(day))
    found: dict[bytes, tuple[int, int]] = {}
    for key, value in takewhile(lambda item: item[0] < last, reading.from_key(ROWS, first)):
        prefix = key[:PART_PREFIX_LENGTH]
        count, check = found.get(prefix, (0, 0))
        found[prefix] = count + 1, check ^ zlib.crc32(value)
    return {prefix.decode(errors="replace"): digest for prefix, digest in found.items()}


def job_counts(reading: Reading, job_id: str) -> JobCounts:
    """Return the counts of a job. Raises DamagedError."""
    value = reading.get(COUNTS, _JOB + job_id.encode())
    return JobCounts() if value is None else JobCounts(*_unpack(value))


class CountUpdate:
    """The changes that one write transaction makes to the counts. `save` must end it."""

    def __init__(self, writing: Writing) -> None:
        self._writing = writing
        self._digests: dict[bytes, list[int]] = {}
        self._jobs: dict[str, list[int]] = {}
        self._counted_below = _counted_below(writing, writing.id - 1)
        if not self._counted_below:
            self.discard()

    def discard(self) -> None:
        """Delete all counts, so that they are built again."""
        self._writing.clear(COUNTS)
        self._digests.clear()
        self._jobs.clear()
        self._counted_below = b"" if self._writing.count(ROWS) else _ALL

    def change(self, key: bytes, value: bytes, run: Run, sign: int) -> None:
        """Count a record that is added (`sign` is 1) or removed (-1)."""
        if key < self._counted_below:
            self._count(value, run, sign)

    def extend(self, limit: int) -> bool:
        """Count up to `limit` more records. Return whether all are counted now."""
        items = list(islice(self._writing.from_key(ROWS, self._counted_below), limit))
        for _, value in items:
            try:
                self._count(value, unpack_run(value), 1)
            except DamagedError:
                continue  # the day's count differs from that of other nodes, so it is fetched
        self._counted_below = items[-1][0] + b"\0" if len(items) == limit else _ALL
        return self._counted_below == _ALL

    def save(self) -> None:
        try:
            for key, (count, check) in self._digests.items():
                old_count, old_check = self._stored(key) or (0, 0)
                self._store(key, (old_count + count, old_check ^ check))
            for job_id, change in self._jobs.items():
                key = _JOB + job_id.encode()
                old = self._stored(key) or JobCounts()
                self._store(key, tuple(a + b for a, b in zip(old, change, strict=True)))
        except DamagedError:
            self.discard()
        mark = _encoder.encode((self._writing.id, self._counted_below))
        self._writing.put(COUNTS, _MARK, with_check(mark))

    def _count(self, value: bytes, run: Run, sign: int) -> None:
        day = day_of_id(run.id).encode()
        check = zlib.crc32(value)
        for name in (_DAY + day, _PART + day + run.id[:PART_PREFIX_LENGTH].encode()):
            digest = self._digests.setdefault(name, [0, 0])
            digest[0] += sign
            digest[1] ^= check
        change = self._jobs.setdefault(run.job_id, [0, 0, 0, 0])
        if run.never_started or run.is_unreported:
            change[3] += sign
        else:
            change[0] += sign
            change[1] += sign * (run.state in BROKEN_STATES)
            change[2] += sign * stored_bytes(run)

    def _stored(self, key: bytes) -> tuple[int, ...]:
        value = self._writing.get(COUNTS, key)
        return () if value is None else _unpack(value)

    def _store(self, key: bytes, numbers: tuple[int, ...]) -> None:
        if any(numbers):
            self._writing.put(COUNTS, key, with_check(_encoder.encode(numbers)))
        else:
            self._writing.delete(COUNTS, key)


def _counted_below(reading: Reading, last_transaction: int) -> bytes:
    value = reading.get(COUNTS, _MARK)
    try:
        transaction, key = _mark.decode(without_check(value or b""))
    except (DamagedError, msgspec.DecodeError):
        return b""
    return key if transaction == last_transaction else b""


def _entries(reading: Reading, prefix: bytes) -> Iterator[tuple[str, tuple[int, ...]]]:
    for key, value in reading.from_key(COUNTS, prefix):
        if not key.startswith(prefix):
            return
        yield key[len(prefix) :].decode(errors="replace"), _unpack(value)


def _unpack(value: bytes) -> tuple[int, ...]:
    try:
        return _numbers.decode(without_check(value))
    except msgspec.DecodeError as error:
        raise DamagedError(f"a count of run records is corrupted: {error}") from error

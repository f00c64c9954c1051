"""A cell: the result and duration of each of one job's runs on one UTC day. Pure.

Adding a run twice changes nothing, and the order does not matter. Counters would be smaller, but
run records are replayed after a restart, copied back after their deletion, and changed by late
results. Scheduled times are kept so that a day can be summed up in any time zone.
"""

import hashlib
import struct
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from enum import IntEnum
from itertools import accumulate, chain, islice
from operator import sub
from statistics import median_low
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from croncord.domain.jobs.scheduled_times import omitted_since
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run, milliseconds, run_id
from croncord.domain.runs.status import BROKEN_STATES, FAILURE_STATES
from croncord.domain.runs.summary import duration_ms
from croncord.domain.totals import KEPT_DAYS, SampledTotal, Total
from croncord.logs.output.blocks import DamagedError, compress, decompress

DAY_MS: Final = 86_400_000
SUMMED_FROM: Final = 1500
"""A cell with more runs also stores sums, so that reading a year costs the same for any job."""
_QUARTER_MS: Final = 900_000
"""The days of all time zones begin at a quarter-hour."""
_PIECE_BYTES: Final = 1 << 20
_PIECE_RUNS: Final = 50_000
_COMPRESSED_FROM: Final = 100
_SHORTEST_DAY_MS: Final = 22 * 3_600_000
_NO_DURATION: Final = -1
_NO_RUN: Final = -1
_CHECK: Final = struct.Struct(">I")


class Result(IntEnum):
    """Stored values. Of two results of one run, the higher one counts."""

    RESTORED = 0
    LOST = 1
    SKIPPED = 2
    MISSED = 3
    GAP = 4
    MISSES_OMITTED = 5
    """These two are not runs. They mark the days that a restore or a long outage left without records."""
    RETRACTED = 6
    """The record was wrong. The entry stays, or another member would bring the old one back."""
    KILLED = 7
    SUCCEEDED = 8
    WARNING = 9
    TIMED_OUT = 10
    FAILED = 11


_RESULTS: Final = MappingProxyType(
    {state: Result[state.name] for state in RunState if state.name in Result.__members__}
)
_STATES: Final = MappingProxyType[int, str](
    {result: state.value for state, result in _RESULTS.items()}
    | {Result.RESTORED: RunState.SKIPPED.value, Result.WARNING: RunState.SUCCEEDED.value}
)
FAILURE_BITS: Final = sum(1 << _RESULTS[state] for state in FAILURE_STATES)


class Entry(NamedTuple):
    """One run."""

    time: int
    """The scheduled time, in milliseconds of the day."""
    identity: int
    """Distinguishes the runs with the same scheduled time."""
    result: int
    duration: int


Place = tuple[int, str]
"""The UTC day since 1970 and the job ID of a cell."""


def entries_of(runs: Iterable[Run]) -> list[tuple[Place, Entry]]:
    """Return what is kept of the finished ones among these runs."""
    found = []
    for run in runs:
        if not run.is_open:
            found.append(_entry_of(run))
        if run.never_started and (since := omitted_since(run.detail)):
            mark = Result.MISSES_OMITTED if run.state is RunState.MISSED else Result.GAP
            found += marks_between(run.job_id, since, run.nominal_time, mark)
    return found


def marks_between(
    job_id: str, since: datetime, until: datetime, result: Result
) -> Iterator[tuple[Place, Entry]]:
    """Yield at least one mark for each day of a period, in any time zone."""
    first = milliseconds(since)
    last = milliseconds(until) - 1
    for at in (*range(max(0, first, last - KEPT_DAYS * DAY_MS), last, _SHORTEST_DAY_MS), last):
        day, time = divmod(max(0, at), DAY_MS)
        yield (day, job_id), Entry(time, _NO_RUN, result.value, _NO_DURATION)


def _entry_of(run: Run) -> tuple[Place, Entry]:
    result = _RESULTS[run.state]
    if result is Result.SUCCEEDED and run.reason is Reason.WARNING:
        result = Result.WARNING
    elif result is Result.SKIPPED and run.reason is Reason.RESTORED:
        result = Result.RESTORED
    duration = _NO_DURATION
    if (took_ms := duration_ms(run)) is not None and not run.had_no_work:
        duration = max(0, took_ms)
    day, time = divmod(max(0, milliseconds(run.nominal_time)), DAY_MS)
    return (day, run.job_id), Entry(time, _identity(run), result.value, duration)


def _identity(run: Run) -> int:
    # Scheduled runs get the same number each time, which takes no space after compression.
    is_scheduled = run.id == run_id(run.job_id, run.nominal_time, target=run.target)
    text = run.target if is_scheduled else run.id
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=6).digest()) if text else 0


class _Runs(msgspec.Struct, array_like=True):
    """The runs with one result, sorted by time and identity."""

    times: list[int] = []
    identities: list[int] = []
    durations: list[int] = []

    def position(self, entry: Entry) -> tuple[int, bool]:
        """Return where the run belongs, and whether it is there."""
        end = bisect_right(self.times, entry.time)
        at = bisect_left(self.identities, entry.identity, bisect_left(self.times, entry.time), end)
        return at, at < end and self.identities[at] == entry.identity

    def figures(self, first: int, end: int) -> "_Figures":
        known = self.durations[first:end]
        if _NO_DURATION in known:
            known = [it for it in known if it != _NO_DURATION]
        return _Figures(end - first, len(known), sum(known), max(known, default=0), known)


class _Figures(msgspec.Struct, array_like=True):
    runs: int
    timed: int
    total_ms: int
    max_ms: int
    samples: list[int]


class _Sums(msgspec.Struct, array_like=True):
    """The runs with one result by quarter-hour, each under the time of its last run."""

    times: list[int] = []
    quarters: list[_Figures] = []

    @classmethod
    def of(cls, runs: _Runs) -> "_Sums":
        sums = cls()
        for _, first, end in _slices(runs.times, range(0, DAY_MS + 1, _QUARTER_MS), 0):
            quarter = runs.figures(first, end)
            if quarter.samples:
                quarter.samples = [median_low(quarter.samples)]
            sums.times.append(runs.times[end - 1])
            sums.quarters.append(quarter)
        return sums

    def figures(self, first: int, end: int) -> _Figures:
        quarters = map(msgspec.structs.astuple, self.quarters[first:end])
        runs, timed, total, longest, samples = zip(*quarters, strict=True)
        return _Figures(sum(runs), sum(timed), sum(total), max(longest), [*chain(*samples)])


class Packed(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The stored form of a cell."""

    result_bits: int
    checksum: int
    """Of the uncompressed columns, so it is the same with any version of the compressor."""
    size: int
    """Of the uncompressed columns; 0 if they are not compressed."""
    sums: bytes
    columns: bytes


_encode = msgspec.msgpack.encode
_decode_packed = msgspec.msgpack.Decoder(Packed).decode
_decode_columns = msgspec.msgpack.Decoder(dict[int, _Runs]).decode
_decode_sums = msgspec.msgpack.Decoder(dict[int, _Sums]).decode


def to_bytes(packed: Packed) -> bytes:
    body = _encode(packed)
    return _CHECK.pack(zlib.crc32(body)) + body


def from_bytes(value: bytes) -> Packed:
    """Verify and decode a stored cell. Raises DamagedError."""
    body = value[_CHECK.size :]
    if not body or value[: _CHECK.size] != _CHECK.pack(zlib.crc32(body)):
        raise DamagedError("the daily totals of a job are corrupted: invalid checksum")
    return _decode_packed(body)


class Cell:
    def __init__(self, packed: Packed | None = None) -> None:
        self.by_result: dict[int, _Runs] = {}
        if packed is not None:
            raw = decompress(packed.columns, packed.size) if packed.size else packed.columns
            self.by_result = _decode_columns(raw)
            for runs in self.by_result.values():
                runs.times = [*accumulate(runs.times)]

    def __iter__(self) -> Iterator[Entry]:
        for result, it in self.by_result.items():
            for time, identity, duration in zip(it.times, it.identities, it.durations, strict=True):
                yield Entry(time, identity, result, duration)

    def add(self, entries: Iterable[Entry]) -> bool:
        """Add runs, and return whether that has changed anything."""
        return sum(map(self._add, entries)) > 0

    def _add(self, entry: Entry) -> bool:
        for result, runs in self.by_result.items():
            at, is_there = runs.position(entry)
            if is_there:
                if (result, runs.durations[at]) >= (entry.result, entry.duration):
                    return False
                del runs.times[at], runs.identities[at], runs.durations[at]
        runs = self.by_result.setdefault(entry.result, _Runs())
        at, _ = runs.position(entry)
        runs.times.insert(at, entry.time)
        runs.identities.insert(at, entry.identity)
        runs.durations.insert(at, entry.duration)
        return True

    def pack(self) -> Packed:
        present = {result: runs for result, runs in sorted(self.by_result.items()) if runs.times}
        raw = _encode(
            {
                result: ([*map(sub, it.times, [0, *it.times])], it.identities, it.durations)
                for result, it in present.items()
            }
        )
        sums = b""
        if sum(len(it.times) for it in present.values()) > SUMMED_FROM:
            sums = _encode({result: _Sums.of(runs) for result, runs in present.items()})
        size, columns = (len(raw), compress(raw)) if len(raw) >= _COMPRESSED_FROM else (0, raw)
        return Packed(sum(1 << result for result in present), zlib.crc32(raw), size, sums, columns)


def pieces_of(packed: Packed) -> Iterator[Packed]:
    """Split a cell that may not fit into one message."""
    if len(packed.columns) <= _PIECE_BYTES:
        yield packed
        return
    entries = iter(Cell(packed))
    while (piece := Cell()).add(islice(entries, _PIECE_RUNS)):
        yield piece.pack()


def sum_up(
    day: int,
    packed: Packed | None,
    unsaved: Sequence[Entry],
    edges: Sequence[int],
    totals: Sequence[Total],
) -> None:
    """Add a cell's runs to the totals of the periods between `edges`, which are milliseconds."""
    by_result: Mapping[int, _Runs | _Sums]
    if packed is not None and packed.sums and not unsaved:
        by_result = _decode_sums(packed.sums)
    else:
        cell = Cell(packed)
        cell.add(unsaved)
        by_result = cell.by_result
    for result, runs in by_result.items():
        if result != Result.RETRACTED:
            for period, first, end in _slices(runs.times, edges, day * DAY_MS):
                last = day * DAY_MS + runs.times[end - 1]
                _count(totals[period], result, runs.figures(first, end), last)


def _slices(times: list[int], edges: Sequence[int], start: int) -> Iterator[tuple[int, int, int]]:
    """Yield each period that has runs, with their positions. `times` count from `start`."""
    first = bisect_left(times, edges[0] - start)
    stop = bisect_left(times, edges[-1] - start)
    while first < stop:
        following = bisect_right(edges, start + times[first])
        end = bisect_left(times, edges[following] - start)
        yield following - 1, first, end
        first = end


def _count(total: Total, result: int, figures: _Figures, last: int) -> None:
    if result in (Result.GAP, Result.MISSES_OMITTED):
        total.has_gap = True
        total.has_unrecorded_misses |= result == Result.MISSES_OMITTED
        return
    state = _STATES[result]
    total.states[state] += figures.runs
    if state == RunState.SUCCEEDED:
        total.timed += figures.timed
        total.total_ms += figures.total_ms
        total.max_ms = max(total.max_ms, figures.max_ms)
        if result == Result.WARNING:
            total.warnings += figures.runs
        if isinstance(total, SampledTotal):
            total.succeeded_ms += figures.samples
    elif state in FAILURE_STATES:
        total.last_failure = max(total.last_failure, (last, state))
        if isinstance(total, SampledTotal) and state in BROKEN_STATES:
            total.failed_ms += figures.samples
    elif result == Result.RESTORED:
        total.has_gap = True

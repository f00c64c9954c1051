"""Logs that this node should hold but cannot get, and the progress of their survey.

Both are stored in the settings table of the log index. They therefore disappear or are rolled back
together with the logs that they describe.

- `gap/REASON/RUN`: `Gap`
- `gap-totals`: `Total` by reason
- `survey`: `Progress`
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from itertools import islice, takewhile
from typing import Final, TypeVar

import msgspec

from croncord.logs.history.change_log import ChangePosition
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.disk import SETTINGS
from croncord.logs.output.keys import with_check, without_check
from croncord.logs.store import Reading, Store, Writing
from croncord.protocol.ports import Absence, LogKey

_TOTALS: Final = b"gap-totals"
_PROGRESS: Final = b"survey"
_Value = TypeVar("_Value")


class Gap(msgspec.Struct, frozen=True, array_like=True):
    """The logs of one run that are absent for one reason."""

    logs: frozenset[tuple[LogKey, str]] = frozenset()
    """Each with its committed digest."""
    at: datetime | None = None
    """When the damage was found on this node, or else when the run ended."""


class Total(msgspec.Struct, frozen=True):
    """Summary of all gaps with one reason."""

    runs: int = 0
    latest: datetime | None = None
    """The latest `Gap.at`."""


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """Which run records the survey has checked."""

    position: ChangePosition
    members: frozenset[str]
    scan_before: str | None
    """During a full scan, the records below this ID are unchecked; all of them if it is empty."""
    unfinished: frozenset[str] = frozenset()
    """Runs whose logs were still being copied."""


RunGaps = Mapping[Absence, Gap]


class Gaps:
    """Stored gaps. Any thread may read; `save` blocks and must not be called concurrently."""

    def __init__(self, index: Store) -> None:
        self._index = index
        with index.read() as reading:
            totals = _decode(reading.get(SETTINGS, _TOTALS), dict[Absence, Total])
            self.totals = totals or {reason: _count(reading, reason) for reason in Absence}

    def progress(self) -> Progress | None:
        """Return the saved progress; None if there is none or it is damaged."""
        with self._index.read() as reading:
            return _decode(reading.get(SETTINGS, _PROGRESS), Progress)

    def of_run(self, run_id: str) -> RunGaps:
        reasons = [reason for reason, total in self.totals.items() if total.runs]
        if not reasons:
            return {}
        with self._index.read() as reading:
            found = {reason: _get(reading, reason, run_id) for reason in reasons}
        return {reason: gap for reason, gap in found.items() if gap is not None}

    def is_deleted(self, key: LogKey) -> bool:
        """Check whether this node gave up a log because the other nodes had deleted it."""
        gap = self.of_run(key.run_id).get(Absence.DELETED, Gap())
        return any(key == absent for absent, _ in gap.logs)

    def run_ids(self, reason: Absence, *, after: str, limit: int) -> list[str]:
        """Return runs that have a gap, in the order of their IDs."""
        with self._index.read() as reading:
            return [run_id for run_id, _ in islice(_entries(reading, reason, after), limit)]

    def save(self, changed: Mapping[str, RunGaps], progress: Progress | None = None) -> None:
        """Replace the gaps of these runs, and the progress if given. Raises StoreError."""
        with self._index.write() as writing:
            totals = {
                reason: _replace(writing, reason, changed, total)
                for reason, total in self.totals.items()
            }
            writing.put(SETTINGS, _TOTALS, _encode(totals))
            if progress is not None:
                writing.put(SETTINGS, _PROGRESS, _encode(progress))
        self.totals = totals


def _replace(
    writing: Writing, reason: Absence, changed: Mapping[str, RunGaps], total: Total
) -> Total:
    runs = total.runs
    times = {total.latest}
    is_latest_gone = False
    for run_id, gaps in changed.items():
        old = _get(writing, reason, run_id)
        new = gaps.get(reason)
        if old == new:
            continue
        runs += (new is not None) - (old is not None)
        is_latest_gone |= old is not None and old.at is not None and old.at == total.latest
        if new is None:
            writing.delete(SETTINGS, _key(reason, run_id))
        else:
            writing.put(SETTINGS, _key(reason, run_id), _encode(new))
            times.add(new.at)
    if is_latest_gone:
        return _count(writing, reason)
    return Total(runs, max(filter(None, times), default=None))


def _count(reading: Reading, reason: Absence) -> Total:
    times = [_gap(value).at for _, value in _entries(reading, reason, "")]
    return Total(len(times), max(filter(None, times), default=None))


def _key(reason: Absence, run_id: str) -> bytes:
    return f"gap/{reason}/{run_id}".encode()


def _entries(reading: Reading, reason: Absence, after: str) -> Iterator[tuple[str, bytes]]:
    prefix = _key(reason, "")
    items = reading.from_key(SETTINGS, _key(reason, after) + b"\0")
    for key, value in takewhile(lambda item: item[0].startswith(prefix), items):
        yield key[len(prefix) :].decode(errors="replace"), value


def _get(reading: Reading, reason: Absence, run_id: str) -> Gap | None:
    value = reading.get(SETTINGS, _key(reason, run_id))
    return None if value is None else _gap(value)


def _gap(value: bytes) -> Gap:
    return _decode(value, Gap) or Gap()


def _encode(value: object) -> bytes:
    return with_check(msgspec.msgpack.encode(value))


def _decode(value: bytes | None, kind: type[_Value]) -> _Value | None:
    try:
        return msgspec.msgpack.decode(without_check(value or b""), type=kind)
    except (DamagedError, msgspec.DecodeError, UnicodeDecodeError):
        return None

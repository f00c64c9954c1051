"""The unreported entries of one job, packed: 10,000 objects would add a tenth to a worker's memory."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.delegation import Entry

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MICROSECOND: Final = timedelta(microseconds=1)


class Entries:
    """Oldest first. Neighbors that differ only in their times share one object."""

    def __init__(self) -> None:
        self._times = array("q")
        self._ats = array("q")
        self._shared: list[Entry] = []

    def __len__(self) -> int:
        return len(self._times)

    def __getitem__(self, index: int) -> Entry:
        time = _instant(self._times[index])
        at = _instant(self._ats[index])
        return replace(self._shared[index], time=time, at=at)

    def __iter__(self) -> Iterator[Entry]:
        return map(self.__getitem__, range(len(self)))

    def has(self, time: datetime) -> bool:
        count = self._count_until(time)
        return count > 0 and self._times[count - 1] == _number(time)

    def until(self, time: datetime) -> list[Entry]:
        return [self[it] for it in range(self._count_until(time))]

    def after(self, time: datetime) -> Iterator[Entry]:
        return map(self.__getitem__, range(self._count_until(time), len(self)))

    def oldest_version(self, after: datetime, default: int) -> int:
        later = self._shared[self._count_until(after) :]
        return min((it.job_version for it in later), default=default)

    def newest_start(self, after: datetime) -> datetime | None:
        later = reversed(range(self._count_until(after), len(self)))
        return next((self[it].time for it in later if self._shared[it].has_started), None)

    def add(self, entry: Entry) -> None:
        index = self._count_until(entry.time)
        shared = replace(entry, time=_EPOCH, at=_EPOCH)
        if index and self._shared[index - 1] == shared:
            shared = self._shared[index - 1]
        self._times.insert(index, _number(entry.time))
        self._ats.insert(index, _number(entry.at))
        self._shared.insert(index, shared)

    def remove(self, entry: Entry) -> None:
        index = bisect_left(self._times, _number(entry.time))
        del self._times[index], self._ats[index], self._shared[index]

    def _count_until(self, time: datetime) -> int:
        return bisect_right(self._times, _number(time))


def _number(time: datetime) -> int:
    return (time - _EPOCH) // _MICROSECOND


def _instant(number: int) -> datetime:
    return _EPOCH + number * _MICROSECOND

"""The ledger of a simulated node: rows on a disk that loses what was not committed.

It has the calls of `croncord.logs.history.run_history.RunHistoryStore` that the real `RunHistorySync` and the services
need, so filling a ledger from other nodes is the product's own code.
"""

import asyncio
import zlib

import msgspec

from croncord.domain.retention import Cutoffs
from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import RunSummary, summary_of
from croncord.logs.history.counts import PART_PREFIX_LENGTH
from croncord.logs.history.keys import day_of_id, matches
from croncord.logs.history.revisions import Revisions
from croncord.logs.history.run_history import PAGE_ROWS, RunHistoryStore
from croncord.protocol.ports import RunFilter

COMMIT_SECONDS = (0.0, 0.1)


class SimulatedRunHistory:
    """One life of a node's ledger over the rows on its disk."""

    NAME = "ledger"

    def __init__(self, disk: dict[str, Run], life, rng) -> None:
        self._disk = disk
        self._life = life
        self._rng = rng
        self._waiting: dict[str, Run] = {}
        self._flushed: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._committed_at = float("-inf")
        self._revisions = Revisions()
        self.revision = self._revisions.of
        self.is_filling = False
        self.copied_count = 0
        self.cutoffs = Cutoffs()
        self.lacks_rows = asyncio.Event()

    def put(self, rows) -> None:
        """Write rows, but none over one that corrects it. They are on disk some seconds later."""
        for row in rows:
            held = self.get(row.id)
            if held is None or not held.corrects(row):
                self._waiting[row.id] = row
                self._revisions.change(row)
        if self._waiting and self._timer is None:
            self._commit_after(self._committed_at + RunHistoryStore.SPACING_SECONDS)

    def _commit_after(self, earliest: float) -> None:
        now = asyncio.get_running_loop().time()
        seconds = max(self._rng.uniform(*COMMIT_SECONDS), earliest - now)
        if self._timer is not None:
            if self._timer.when() <= now + seconds:
                return
            self._timer.cancel()
        self._timer = self._life.call_later(seconds, self._commit)

    def _commit(self) -> None:
        self._disk.update(self._waiting)
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._committed_at = None, asyncio.get_running_loop().time()
        for done in self._flushed:
            done.done() or done.set_result(None)
        self._flushed.clear()

    async def flush(self) -> None:
        """Return when all that was put is on disk."""
        if self._waiting:
            done = asyncio.get_running_loop().create_future()
            self._flushed.append(done)
            self._commit_after(0.0)
            await done

    def get(self, run_id: str) -> Run | None:
        """Return a row."""
        return self._waiting.get(run_id) or self._disk.get(run_id)

    def page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return at most `limit` matching rows with IDs below `before`, highest ID first."""
        rows = self._disk | self._waiting
        ids = sorted((run_id for run_id in rows if not before or run_id < before), reverse=True)
        return [rows[run_id] for run_id in ids if matches(rows[run_id], where)][:limit]

    def sync_revision(self) -> int | None:
        return None if self.is_filling or self.lacks_rows.is_set() else self.copied_count

    async def paced_page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return the same as `page`."""
        return self.page(where, limit=limit, before=before)

    def newest(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return summaries of a job's newest rows."""
        return [summary_of(run) for run in self.page(RunFilter(job_id=job_id), limit=limit)]

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the same as `day_counts`."""
        return self.day_counts()

    def day_counts(self) -> dict[str, tuple[int, int]]:
        """Write the waiting rows, and return how many each day has, and their checksum."""
        return self._digests(day_of_id)

    async def parts(self, day: str) -> dict[str, tuple[int, int]]:
        """Return the same as `part_counts`."""
        return self.part_counts(day)

    def part_counts(self, day: str) -> dict[str, tuple[int, int]]:
        """Return the same as `day_counts` for the parts of one day, by ID prefix."""
        found = self._digests(lambda run_id: (day_of_id(run_id), run_id[:PART_PREFIX_LENGTH]))
        return {prefix: digest for (its_day, prefix), digest in found.items() if its_day == day}

    def _digests(self, key_of) -> dict:
        if self._waiting:
            self._commit()
        found = {}
        for run_id, run in self._disk.items():
            count, check = found.get(key_of(run_id), (0, 0))
            mine = zlib.crc32(msgspec.msgpack.encode(run))
            found[key_of(run_id)] = count + 1, check ^ mine
        return found

    def rows(self, first: str, last: str) -> list[Run]:
        """Return rows on disk in a range of ids, oldest first."""
        ids = sorted(run_id for run_id in self._disk if first <= run_id < last)
        return [self._disk[run_id] for run_id in ids[:PAGE_ROWS]]

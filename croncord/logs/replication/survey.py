"""Finds and repairs the gaps between the run history and the logs on this node.

The survey follows the change log of the run history and saves its position, so it checks each version of a
record once, also across restarts. It scans all records only if there is no valid position, or if a member
was removed. A log that no source can provide becomes a gap (`croncord.logs.replication.gaps`) and is no longer copied.
"""

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.logs.health import ALARM_TIME
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.output.local import LocalLogs
from croncord.logs.replication.absence import Locator, Query
from croncord.logs.replication.gaps import Gap, Progress, RunGaps
from croncord.logs.replication.replicator import Replicator
from croncord.logs.replication.required_copies import MissingCopy, RequiredCopies
from croncord.protocol.ports import Absence, LogKey, RunFilter
from croncord.state.cluster.worker_orders import members_of
from croncord.state.port import Replica

PASS_SECONDS: Final = 5.0
FAILURE_PAUSE_SECONDS: Final = 60.0
RUNS_AT_ONCE: Final = 200
COPYING_MAX: Final = 500
"""The survey waits while this many copies are being fetched from sources that have them."""
RECHECKS_PER_SECOND: Final = 100
RECHECK_PAUSE_MAX: Final = timedelta(hours=1)

_COPYING_POLL_SECONDS: Final = 0.05
_log = logging.getLogger(__name__)

_Records = Mapping[str, Run | None]
"""Run records by ID; None for one that no longer exists."""


class Survey:
    """One per node. `run` is its background task."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        run_history: RunHistoryStore,
        local: LocalLogs,
        keeper: RequiredCopies,
        replicator: Replicator,
        locator: Locator,
        clock: Clock,
    ) -> None:
        self._name = name
        self._replica = replica
        self._run_history = run_history
        self._local = local
        self._gaps = local.gaps
        self._keeper = keeper
        self._replicator = replicator
        self._locator = locator
        self._clock = clock
        self._saved = self._gaps.progress()
        self._saved_at = clock.monotonic()
        self._rechecked_at: dict[Absence, float] = {}
        self._members_up: set[str] = set()
        self._unfinished = {key.run_id for key in local.open_logs()}
        """Runs to check again when none of their logs is being copied."""
        if self._saved is not None:
            self._unfinished |= self._saved.unfinished

    async def run(self) -> None:
        """Survey until cancelled. The replicated state must be up to date when this is called."""
        while True:
            try:
                await self.catch_up()
            except StoreError as error:
                _log.warning("could not check for missing log replicas: %s", error)
                await self._clock.sleep(FAILURE_PAUSE_SECONDS)
            await self._clock.sleep(PASS_SECONDS)

    async def catch_up(self) -> None:
        """Check everything that has changed since the last call. Raises StoreError."""
        await self._follow_up()
        progress = self._saved
        has_more = True
        while has_more:
            progress, has_more = await self._step(progress)
            if not has_more or self._clock.monotonic() - self._saved_at >= PASS_SECONDS:
                await self._save(progress)
                if has_more:
                    await self._follow_up()

    async def _step(self, progress: Progress | None) -> tuple[Progress, bool]:
        """Check one batch of records. Return the new progress, and whether more is left."""
        members = frozenset(members_of(self._replica.state))
        if progress is None or progress.members - members:
            return await self._begin_scan(members), True
        changes = self._run_history.changes.after(progress.position, enough=RUNS_AT_ONCE)
        if changes is None:
            return await self._begin_scan(members), True
        run_ids, position = changes
        await self._check_ids(run_ids)
        before = progress.scan_before
        if before is not None:
            runs = self._run_history.page(RunFilter(), limit=RUNS_AT_ONCE, before=before)
            open_runs = self._replica.state.open_runs
            await self._check({run.id: open_runs.get(run.id, run) for run in runs})
            before = runs[-1].id if runs else None
        is_behind = position.transaction - progress.position.transaction >= RUNS_AT_ONCE
        has_more = before is not None or is_behind or len(run_ids) >= RUNS_AT_ONCE
        return Progress(position=position, members=members, scan_before=before), has_more

    async def _begin_scan(self, members: frozenset[str]) -> Progress:
        _log.info("checking all run records for missing log replicas")
        position = self._run_history.changes.end()
        for reason in Absence:  # the scan does not visit the gaps of records that were deleted
            await self._check_gaps(reason, ask_again=False)
        return Progress(position=position, members=members, scan_before="")

    async def _save(self, progress: Progress) -> None:
        self._note_copies()
        progress = replace(progress, unfinished=frozenset(self._unfinished))
        if progress != self._saved:
            await self._local.in_thread(partial(self._gaps.save, {}, progress))
            self._run_history.changes.release(progress.position)
        self._saved = progress
        self._saved_at = self._clock.monotonic()

    def _note_copies(self) -> None:
        """Include the copies started elsewhere, such as the repair of a corrupted log."""
        keys = self._replicator.fetching | self._replicator.missing
        self._unfinished |= {key.run_id for key in keys}

    async def _follow_up(self) -> None:
        """Check the runs whose copies have ended or found no source, and the gaps that are due."""
        self._note_copies()
        copying = {key.run_id for key in self._replicator.fetching}
        await self._check_ids(self._unfinished - copying)
        state = self._replica.state
        was_up, self._members_up = (
            self._members_up,
            {n for n in members_of(state) if state.nodes[n].up},
        )
        if self._members_up - was_up:
            self._locator.forget_failures()
            self._rechecked_at.pop(Absence.UNREACHABLE, None)
        for reason in (Absence.UNREACHABLE, Absence.LOST):
            if self._is_due(reason):
                await self._check_gaps(reason, ask_again=True)
                self._rechecked_at[reason] = self._clock.monotonic()

    def _is_due(self, reason: Absence) -> bool:
        """Return whether to query the sources again.

        Lost logs are queried once after startup, and then only while the loss fails the health
        check.
        """
        total = self._gaps.totals[reason]
        last = self._rechecked_at.get(reason)
        if last is None:
            return True
        pause = timedelta(seconds=total.runs / RECHECKS_PER_SECOND)
        if reason is Absence.LOST:
            age = ALARM_TIME if total.latest is None else self._clock.now() - total.latest
            if age >= ALARM_TIME:
                return False
            pause = max(pause, age / 10)
        return self._clock.monotonic() - last >= min(pause, RECHECK_PAUSE_MAX).total_seconds()

    async def _check_gaps(self, reason: Absence, *, ask_again: bool) -> None:
        after = ""
        while run_ids := self._gaps.run_ids(reason, after=after, limit=RUNS_AT_ONCE):
            await self._check_ids(run_ids, ask_again=reason if ask_again else None)
            after = run_ids[-1]

    async def _check_ids(
        self, run_ids: Collection[str], *, ask_again: Absence | None = None
    ) -> None:
        ordered = sorted(set(run_ids))
        for first in range(0, len(ordered), RUNS_AT_ONCE):
            batch = ordered[first : first + RUNS_AT_ONCE]
            open_runs = self._replica.state.open_runs
            stored = zip(batch, self._run_history.get_many(batch), strict=True)
            records = {run_id: open_runs.get(run_id, run) for run_id, run in stored}
            await self._check(records, ask_again=ask_again)

    def _record(self, run_id: str) -> Run | None:
        return self._replica.state.open_runs.get(run_id) or self._run_history.get(run_id)

    async def _check(self, records: _Records, *, ask_again: Absence | None = None) -> None:
        """Request the logs that these runs lack, and record those that no source has."""
        while len(self._replicator.fetching) >= COPYING_MAX:
            await asyncio.sleep(_COPYING_POLL_SECONDS)
        known = {run_id: self._gaps.of_run(run_id) async for run_id in paced(records)}
        for gaps in known.values():
            for key, _ in gaps.get(Absence.LOST, Gap()).logs:
                await self._local.check(key)  # the index does not show damage after a restart
        members = members_of(self._replica.state)
        needs = list(self._keeper.needs(filter(None, records.values()), members))
        absent = await self._absences(needs, known, ask_again)
        elsewhere = await self._held_elsewhere(needs, absent, members)
        needs = [(run, elsewhere.get(need.key, need)) for run, need in needs]
        absent = {key: reason for key, reason in absent.items() if key not in elsewhere}
        found: dict[str, dict[Absence, Gap]] = {run_id: {} for run_id in records}
        async for run, need in paced(needs):
            if (reason := absent.get(need.key)) is None:
                self._request(run, need)
            else:
                gap = found[run.id].get(reason) or Gap(at=self._time_of(run, need, known[run.id]))
                found[run.id][reason] = Gap(gap.logs | {(need.key, need.closed.sha256)}, gap.at)
        if changed := {run_id: gaps for run_id, gaps in found.items() if gaps != known[run_id]}:
            await self._local.in_thread(partial(self._gaps.save, changed))
            _log_new_gaps(changed, known)
        for key in absent.keys() & self._replicator.missing:
            self._replicator.drop(key)
        self._unfinished -= records.keys() - {run.id for run, n in needs if n.key not in absent}

    async def _absences(
        self,
        needs: Iterable[tuple[Run, MissingCopy]],
        known: Mapping[str, RunGaps],
        ask_again: Absence | None,
    ) -> dict[LogKey, Absence]:
        """Return the needed logs that no source has.

        Known gaps keep their reason, unless it is `ask_again`.
        """
        absent: dict[LogKey, Absence] = {}
        queries: dict[LogKey, Query] = {}
        lost: set[LogKey] = set()
        fetching = self._replicator.fetching
        missing = self._replicator.missing
        for run, need in needs:
            entry = need.key, need.closed.sha256
            reason = next((it for it, gap in known[run.id].items() if entry in gap.logs), None)
            if reason is not None and reason is not ask_again:
                absent[need.key] = reason
            elif (
                reason
                or need.key in missing
                or (need.key not in fetching and self._needs_source(need))
            ):
                if reason is Absence.LOST:
                    lost.add(need.key)
                was_lost = self._local.is_damaged(need.key) or run.is_open
                sources = [name for name in need.sources if name != self._name]
                queries[need.key] = Query(sources, need.closed, False if was_lost else None)
        for key, reason in (await self._locator.absences(queries)).items():
            is_unconfirmed = reason is Absence.UNREACHABLE and key in lost
            absent[key] = Absence.LOST if is_unconfirmed else reason
        return absent

    async def _held_elsewhere(
        self,
        needs: Iterable[tuple[Run, MissingCopy]],
        absent: Mapping[LogKey, Absence],
        members: Collection[str],
    ) -> dict[LogKey, MissingCopy]:
        """Return the logs that their sources have lost but another member has, with new sources.

        A member keeps its copy when the removed members that it replaced return with empty disks.
        """
        lost = {
            need.key: need._replace(
                sources=tuple(it for it in members if it != self._name and it not in need.sources)
            )
            for _, need in needs
            if absent.get(need.key) is Absence.LOST
        }
        queries = {key: Query(need.sources, need.closed) for key, need in lost.items()}
        nowhere = await self._locator.absences(queries)
        return {key: need for key, need in lost.items() if key not in nowhere}

    def _needs_source(self, need: MissingCopy) -> bool:
        """Check whether another node is needed.

        A partial or recovered log may just need closing.
        """
        has_digest = bool(need.closed.sha256)
        return has_digest and not need.closed.recovered and self._local.status(need.key) is None

    def _request(self, run: Run, need: MissingCopy) -> None:
        if need.closed.sha256:
            self._unfinished.add(run.id)
        # While the sources were asked, the record may have changed or been deleted.
        if not need.is_deferred and run == self._record(run.id):
            self._replicator.want(need.key, need.sources, need.closed)

    def _time_of(self, run: Run, need: MissingCopy, known: RunGaps) -> datetime | None:
        if known:
            return next(iter(known.values())).at
        return self._clock.now() if self._local.is_damaged(need.key) else run.finished_at


def _log_new_gaps(changed: Mapping[str, RunGaps], known: Mapping[str, RunGaps]) -> None:
    def new(reason: Absence) -> list[str]:
        return [it for it, gaps in changed.items() if reason in gaps and reason not in known[it]]

    for run_id in new(Absence.UNREACHABLE):
        _log.warning("the log of run %s is missing on all reachable nodes", run_id)
    for run_id in new(Absence.LOST):
        _log.error("the log of run %s is missing on all nodes; giving up copying it", run_id)
    if deleted := new(Absence.DELETED):
        _log.info(
            "giving up copying the logs of %d runs (%s to %s): the other nodes have deleted them",
            len(deleted),
            min(deleted),
            max(deleted),
        )

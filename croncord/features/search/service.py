"""Log search across runs, newest first. Each log is searched on one node that stores it."""

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from datetime import datetime
from functools import partial
from typing import Final, Literal

import msgspec

from croncord.clock.pacing import checkpoint
from croncord.domain.runs.policy import keepers
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.protocol.ports import (
    Ledger,
    LogKey,
    Peers,
    RunFilter,
    RunLogs,
    SearchAnswer,
    SearchHit,
    SearchOrder,
)
from croncord.service.auth.rbac import Caller
from croncord.service.concurrency_limit import Slots
from croncord.service.paging import check_limit
from croncord.service.patterns import PatternChecker
from croncord.service.runs.history import RunScan
from croncord.service.runs.service import RunService
from croncord.service.schemas import Json
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState
from croncord.state.worker_orders import members_of

ROWS_AT_ONCE: Final = 100
PATTERN_CHARACTERS_MAX: Final = 500
BATCHES_AT_ONCE: Final = 4
"""Batches of runs that all searches of this node may have in progress."""
PAGE_SECONDS: Final = 20.0
"""A page ends after this time and returns a cursor to continue from."""
_CURSOR = re.compile(r"([0-9a-v]{24})\.(\d{1,5})\.(\d{1,15})")


class _Place(msgspec.Struct, frozen=True):
    """Search cursor: an offset in an attempt's logs. Attempt 0 means the whole run is done."""

    run_id: str
    attempt: int
    offset: int

    @property
    def before(self) -> str:
        """Exclusive upper run ID of the next page, which includes a partly searched run."""
        return f"{self.run_id}0" if self.attempt else self.run_id

    def __str__(self) -> str:
        return f"{self.run_id}.{self.attempt}.{self.offset}"


class _Wanted(msgspec.Struct):
    """A log to search, and the nodes that can still be queried for it."""

    run: Run
    key: LogKey
    holders: list[str]


class SearchService:
    """Sends a search to the nodes that store the logs and merges the results in order."""

    def __init__(
        self,
        state_client: StateClient,
        runs: RunService,
        logs: RunLogs,
        peers: Peers | None,
        name: str,
        *,
        ledger: Ledger,
        patterns: PatternChecker,
    ) -> None:
        self._state_client = state_client
        self._runs = runs
        self._logs = logs
        self._peers = peers
        self._name = name
        self._ledger = ledger
        self._patterns = patterns
        self._slots = Slots("log searches", BATCHES_AT_ONCE)

    async def search(
        self,
        caller: Caller,
        *,
        pattern: str,
        regex: bool = False,
        job: str = "",
        node: str = "",
        run: str = "",
        stream: Literal["", "stdout", "stderr"] = "",
        since: datetime | None = None,
        until: datetime | None = None,
        limit: int = 100,
        cursor: str = "",
        stale: bool = False,
    ) -> AsyncGenerator[Json, None]:
        """Yield hits, newest run first, then a summary: `{next_cursor, runs_searched, …}`.

        `node` filters by the executing node. Raises Invalid for an invalid pattern or cursor.
        """
        caller.require("viewer")
        check_limit(limit)
        _check_length(pattern)
        if regex and (error := await self._patterns.search_error(caller, pattern)):
            raise Invalid([FieldError("q", error)])
        place = _place(cursor)
        agreed = await self._state_client.read(stale=stale)
        where = RunFilter(node=node, since=since, until=until)
        order = SearchOrder((), pattern, regex, stream, limit)
        slot = partial(self._slots.hold, caller.name)
        search = _Search(self, agreed, order, slot)
        if run:
            outputs = _outputs([self._runs.row(agreed, caller, run)], place)
            async for hit in search.through(outputs, place):
                yield hit
            yield search.summary()
            return
        before = place.before if place is not None else ""
        give_up_at = self._state_client.clock.monotonic() + PAGE_SECONDS
        async with slot():
            await checkpoint()
            scan = RunScan(agreed, self._ledger, caller, where, job=job, before=before)
        while True:
            async with slot():
                await checkpoint()  # skipping runs without logs never yields to the event loop
                rows = await scan.next_batch(ROWS_AT_ONCE)
            async for hit in search.through(_outputs(rows or (), place), place):
                yield hit
            if search.is_full or rows is None:
                break
            if self._state_client.clock.monotonic() > give_up_at:
                search.end = _Place(scan.before, 0, 0)
                break
        yield search.summary()

    def holders(self, agreed: ClusterState, key: LogKey, replicas: Sequence[str]) -> list[str]:
        """Return the nodes to query in order of preference, omitting those that are down."""
        names = dict.fromkeys((*replicas, *keepers(key.run_id, replicas, members_of(agreed))))
        up = [name for name in names if name in agreed.nodes and agreed.nodes[name].up]
        if self._name in names and self._logs.status(key) is not None:
            return [self._name, *(name for name in up if name != self._name)]
        # Runs from one node share their first replica, so rotate the list to spread the load.
        turn = hash(key.run_id) % len(up) if up else 0
        return up[turn:] + up[:turn]

    async def ask(self, name: str, order: SearchOrder) -> SearchAnswer | None:
        """Run the search on a node. Return None if it does not respond."""
        if name == self._name:
            return await self._logs.search(order)
        node = self._state_client.state.nodes.get(name)
        if node is None or self._peers is None:
            return None
        try:
            return await self._peers.log_search(node.http, order)
        except CronCordError:
            return None  # the summary lists the node, and another replica is queried


class _Search:
    """Builds one page of search results."""

    def __init__(
        self,
        service: SearchService,
        agreed: ClusterState,
        order: SearchOrder,
        slot: Callable[[], AbstractAsyncContextManager[None]],
    ) -> None:
        self._service = service
        self._slot = slot
        self._agreed = agreed
        self._order = order
        self._left = order.limit
        self._silent: set[str] = {node.name for node in agreed.nodes.values() if not node.up}
        self._searched = 0
        self._unsearched = 0
        self.end: _Place | None = None

    @property
    def is_full(self) -> bool:
        return self._left == 0

    def summary(self) -> Json:
        return {
            "next_cursor": None if self.end is None else str(self.end),
            "runs_searched": self._searched,
            "runs_not_searched": self._unsearched,
            "nodes_not_answering": sorted(self._silent),
        }

    async def through(
        self, outputs: Iterator[tuple[Run, LogKey, Sequence[str]]], place: _Place | None
    ) -> AsyncGenerator[Json, None]:
        """Search these logs and yield the hits in order."""
        wanted = [
            _Wanted(run, key, self._service.holders(self._agreed, key, replicas))
            for run, key, replicas in outputs
        ]
        if not wanted:
            return
        rank = {each.key: n for n, each in enumerate(wanted)}
        async with self._slot():
            hits = await self._gather(wanted, place)
        hits.sort(key=lambda hit: (rank[hit.key], hit.offset))
        for hit in hits[: self._left]:
            run = wanted[rank[hit.key]].run
            self.end = _Place(hit.key.run_id, hit.key.attempt, hit.offset)
            yield {
                "run": run.id,
                "job": run.job,
                "attempt": hit.key.attempt,
                "node": run.node,
                "nominal_time": run.nominal_time,
                "offset": hit.offset,
                "line": hit.line,
                "text": hit.text,
                "before": list(hit.before),
                "after": list(hit.after),
            }
        self._left -= min(self._left, len(hits))
        if self._left:
            self.end = None

    async def _gather(self, wanted: list[_Wanted], place: _Place | None) -> list[SearchHit]:
        hits: list[SearchHit] = []
        found = {each.key: each for each in wanted}
        pending = list(wanted)
        while pending:
            groups: dict[str, list[LogKey]] = {}
            for each in pending:
                if each.holders:
                    groups.setdefault(each.holders[0], []).append(each.key)
                else:
                    self._unsearched += 1
            answers = await asyncio.gather(
                *(self._service.ask(name, self._part(keys, place)) for name, keys in groups.items())
            )
            pending = []
            for (name, keys), answer in zip(groups.items(), answers, strict=True):
                if answer is None:
                    self._silent.add(name)
                elif answer.problem:
                    raise Invalid([FieldError("q", answer.problem)])
                done = 0 if answer is None else answer.searched
                hits += () if answer is None else answer.hits
                absent = keys if answer is None else answer.absent
                self._searched += 0 if answer is None else done - len(absent)
                for key in absent:
                    found[key].holders.remove(name)
                    pending.append(found[key])
                if answer is not None and len(answer.hits) < self._left:
                    pending += [found[key] for key in keys[done:]]
        return hits

    def _part(self, keys: list[LogKey], place: _Place | None) -> SearchOrder:
        is_first = place is not None and keys[0] == LogKey(place.run_id, place.attempt)
        after = place.offset if place is not None and is_first else -1
        return msgspec.structs.replace(self._order, keys=tuple(keys), limit=self._left, after=after)


def _outputs(
    rows: Sequence[Run], place: _Place | None
) -> Iterator[tuple[Run, LogKey, Sequence[str]]]:
    """Yield the logs of these runs, latest attempt first, starting at the cursor."""
    for run in rows:
        last = place.attempt if place is not None and place.run_id == run.id else run.attempt
        if last >= run.attempt and (run.log.bytes or (run.is_open and run.claimed_at)):
            yield run, LogKey(run.id, run.attempt), run.replicas
        for attempt in reversed(run.attempts):
            if attempt.number <= last:
                yield run, LogKey(run.id, attempt.number), attempt.replicas


def _check_length(pattern: str) -> None:
    if not 1 <= len(pattern) <= PATTERN_CHARACTERS_MAX or "\n" in pattern:
        said = f"must be a single line of 1 to {PATTERN_CHARACTERS_MAX} characters"
        raise Invalid([FieldError("q", said)])


def _place(cursor: str) -> _Place | None:
    if not cursor:
        return None
    found = _CURSOR.fullmatch(cursor)
    if found is None:
        raise Invalid([FieldError("cursor", "is not a valid search cursor")])
    return _Place(found[1], int(found[2]), int(found[3]))

"""Log search across runs, newest first. Each log is searched on one node that stores it."""

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final

import msgspec

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.log_replicas import possible_holders
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.features.search.operations import Hit, SearchQuery
from croncord.operations.runs import RetentionNotice
from croncord.protocol.ports import LogKey, LogSearchRequest, RunFilter, SearchAnswer, SearchHit
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.concurrency_limit import Slots
from croncord.service.paging import check_limit
from croncord.service.runs.history import RunScan
from croncord.service.runs.job_selection import select_jobs
from croncord.service.runs.retained import STARTED, retention_notice
from croncord.state.cluster.worker_orders import members_of
from croncord.state.state import ClusterState
from croncord.text.credentials import Credential

ROWS_AT_ONCE: Final = 100
PATTERN_CHARACTERS_MAX: Final = 500
BATCHES_AT_ONCE: Final = 4
"""Batches of runs that all searches of this node may have in progress."""
PAGE_SECONDS: Final = 20.0
"""A page ends after this time and returns a cursor to continue from."""
_CURSOR = re.compile(r"([0-9a-v]{24})\.(\d{1,5})\.(\d{1,15})")


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The last result of a search: the fields of `Found` besides the hits."""

    next_cursor: str | None
    runs_searched: int
    runs_not_searched: int
    runs_partly_searched: int
    nodes_not_answering: list[str]
    retention: RetentionNotice | None = None


Result = Hit | Summary


class _Cursor(msgspec.Struct, frozen=True):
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


class _SearchTarget(msgspec.Struct):
    """A log to search, and the nodes that can still be queried for it."""

    run: Run
    key: LogKey
    holders: list[str]
    masked: tuple[Credential, ...] | None


class SearchService:
    """Sends a search to the nodes that store the logs and merges the results in order."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._runs = services.runs
        self._logs = services.logs
        self._peers = services.peers
        self._name = services.name
        self._run_history = services.run_history
        self._patterns = services.patterns
        self._slots = Slots("log searches", BATCHES_AT_ONCE)

    async def search(self, caller: Caller, query: SearchQuery) -> AsyncGenerator[Result, None]:
        """Yield hits, newest run first, then a summary. Raises Invalid for a bad pattern or cursor."""
        caller.require("viewer")
        check_limit(query.limit)
        _check_length(query.q)
        if query.regex and (error := await self._patterns.search_error(caller, query.q)):
            raise Invalid([FieldError("q", error)])
        position = _parse_cursor(query.cursor)
        state = await self._state_client.read(stale=bool(query.stale))
        job, job_ids = selection = await select_jobs(state, caller, query)
        where = RunFilter(node=query.node, since=query.since, until=query.until, job_ids=job_ids)
        slot = partial(self._slots.hold, caller.quota_name)
        masked = partial(self._runs.masked_in_logs, caller)
        search = _Search(self, state, _request(query), slot, masked)
        if query.run:
            outputs = _attempt_logs([self._runs.row(state, caller, query.run)], position)
            async for hit in search.through(outputs, position):
                yield hit
            yield search.summary()
            return
        before = position.before if position is not None else ""
        give_up_at = self._state_client.clock.monotonic() + PAGE_SECONDS
        async with slot():
            await checkpoint()
            scan = RunScan(state, self._run_history, caller, where, job=job, before=before)
        while True:
            async with slot():
                await checkpoint()  # skipping runs without logs never yields to the event loop
                rows = await scan.next_batch(ROWS_AT_ONCE)
            async for hit in search.through(_attempt_logs(rows or (), position), position):
                yield hit
            if search.is_full or rows is None:
                break
            if self._state_client.clock.monotonic() > give_up_at:
                search.end = _Cursor(scan.before, 0, 0)
                break
        notice = None
        if search.end is None:
            notice = await retention_notice(
                self._state_client, self._run_history, caller, selection, STARTED, since=query.since
            )
        yield msgspec.structs.replace(search.summary(), retention=notice)

    def holders(self, state: ClusterState, key: LogKey, replicas: Sequence[str]) -> list[str]:
        """Return the nodes to query in order of preference, omitting those that are down."""
        names = possible_holders(key.run_id, replicas, members_of(state))
        up = [name for name in names if name in state.nodes and state.nodes[name].up]
        if self._name in names and self._logs.status(key) is not None:
            return [self._name, *(name for name in up if name != self._name)]
        # Runs from one node share their first replica, so rotate the list to spread the load.
        turn = hash(key.run_id) % len(up) if up else 0
        return up[turn:] + up[:turn]

    def is_past_retention(self, run: Run) -> bool:
        """Whether retention has deleted the run's record before. A restart replays such records."""
        if run.state in BROKEN_STATES:  # failures are also kept beyond the cutoff
            return False
        cutoff = self._run_history.cutoffs.of(run.job_id, [run.state])
        return cutoff is not None and run.nominal_time < cutoff.at

    async def ask(self, name: str, order: LogSearchRequest) -> SearchAnswer | None:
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
        state: ClusterState,
        order: LogSearchRequest,
        slot: Callable[[], AbstractAsyncContextManager[None]],
        masked_in_logs: Callable[[str], tuple[Credential, ...] | None],
    ) -> None:
        self._masked_in_logs = masked_in_logs
        self._service = service
        self._slot = slot
        self._state = state
        self._order = order
        self._remaining = order.limit
        self._unreachable: set[str] = {node.name for node in state.nodes.values() if not node.up}
        self._searched = 0
        self._unsearched = 0
        self._partly_searched = 0
        self.end: _Cursor | None = None

    @property
    def is_full(self) -> bool:
        return self._remaining == 0

    def summary(self) -> Summary:
        return Summary(
            next_cursor=None if self.end is None else str(self.end),
            runs_searched=self._searched,
            runs_not_searched=self._unsearched,
            runs_partly_searched=self._partly_searched,
            nodes_not_answering=sorted(self._unreachable),
        )

    async def through(
        self, outputs: Iterator[tuple[Run, LogKey, Sequence[str]]], position: _Cursor | None
    ) -> AsyncGenerator[Hit, None]:
        """Search these logs and yield the hits in order."""
        targets = [
            _SearchTarget(
                run,
                key,
                self._service.holders(self._state, key, replicas),
                self._masked_in_logs(run.id),
            )
            async for run, key, replicas in paced(outputs)
        ]
        if not targets:
            return
        rank = {each.key: n for n, each in enumerate(targets)}
        async with self._slot():
            hits = await self._gather(targets, position)
        hits.sort(key=lambda hit: (rank[hit.key], hit.offset))
        for hit in hits[: self._remaining]:
            run = targets[rank[hit.key]].run
            self.end = _Cursor(hit.key.run_id, hit.key.attempt, hit.offset)
            yield Hit(
                run=run.id,
                job=run.job,
                attempt=hit.key.attempt,
                node=run.node,
                nominal_time=run.nominal_time,
                offset=hit.offset,
                line=hit.line,
                text=hit.text,
                before=list(hit.before),
                after=list(hit.after),
            )
        self._remaining -= min(self._remaining, len(hits))
        if self._remaining:
            self.end = None

    async def _gather(
        self, targets: list[_SearchTarget], position: _Cursor | None
    ) -> list[SearchHit]:
        hits: list[SearchHit] = []
        found = {each.key: each for each in targets}
        pending = list(targets)
        while pending:
            groups: dict[str, list[LogKey]] = {}
            for each in pending:
                if each.holders:
                    groups.setdefault(each.holders[0], []).append(each.key)
                elif not (self._is_unwritten(each) or self._is_expired(each)):
                    self._unsearched += 1
            answers = await asyncio.gather(
                *(
                    self._service.ask(name, self._part([found[it] for it in keys], position))
                    for name, keys in groups.items()
                )
            )
            pending = []
            for (name, keys), answer in zip(groups.items(), answers, strict=True):
                if answer is None:
                    self._unreachable.add(name)
                    absent = keys
                    remaining = []
                else:
                    hits += answer.hits
                    absent = [*answer.absent]
                    remaining = self._count(answer, keys)
                for key in absent:
                    found[key].holders.remove(name)
                pending += [found[key] for key in (*absent, *remaining)]
        return hits

    def _count(self, answer: SearchAnswer, keys: list[LogKey]) -> list[LogKey]:
        """Add an answer to the summary; return the logs for the next request. Raises Invalid."""
        if answer.problem:
            raise Invalid([FieldError("q", answer.problem)])
        self._searched += answer.searched - len(answer.absent)
        self._partly_searched += answer.incomplete
        return keys[answer.searched :] if len(answer.hits) < self._remaining else []

    def _is_unwritten(self, absent: _SearchTarget) -> bool:
        """Whether no output may have arrived yet. A run is claimed before its script starts."""
        run = absent.run
        is_current = run.is_open and absent.key.attempt == run.attempt
        return is_current and self._unreachable.isdisjoint(run.replicas)

    def _is_expired(self, absent: _SearchTarget) -> bool:
        """Whether retention explains why no node has the log."""
        run = absent.run
        return self._unreachable.isdisjoint(run.replicas) and self._service.is_past_retention(run)

    def _part(self, targets: list[_SearchTarget], position: _Cursor | None) -> LogSearchRequest:
        keys = tuple(it.key for it in targets)
        masked = {it.run.id: it.masked for it in targets if it.masked is not None}
        is_first = position is not None and keys[0] == LogKey(position.run_id, position.attempt)
        after = position.offset if position is not None and is_first else -1
        return msgspec.structs.replace(
            self._order, keys=keys, limit=self._remaining, after=after, masked=masked
        )


def _attempt_logs(
    rows: Sequence[Run], position: _Cursor | None
) -> Iterator[tuple[Run, LogKey, Sequence[str]]]:
    """Yield the logs of these runs, latest attempt first, starting at the cursor."""
    for run in rows:
        last = (
            position.attempt if position is not None and position.run_id == run.id else run.attempt
        )
        may_have_logs = run.log.bytes or (run.is_open and run.claimed_at)
        if last >= run.attempt and may_have_logs:
            yield run, LogKey(run.id, run.attempt), run.replicas
        for attempt in reversed(run.attempts):
            if attempt.number <= last:
                yield run, LogKey(run.id, attempt.number), attempt.replicas


def _request(query: SearchQuery) -> LogSearchRequest:
    pattern = query.q
    lowercase = ""
    if query.ignore_case:
        pattern = "(?i)" + (query.q if query.regex else "".join(map(_any_case, query.q)))
        lowercase = query.q.lower() if query.q.isascii() and not query.regex else ""
    is_regex = query.regex or query.ignore_case
    return LogSearchRequest((), pattern, is_regex, query.stream, query.limit, lowercase=lowercase)


def _any_case(character: str) -> str:
    """Return a pattern for a character. Logs are bytes, for which `(?i)` covers only ASCII."""
    if character.isascii():
        return re.escape(character)
    return f"(?:{'|'.join(sorted({character, character.lower(), character.upper()}))})"


def _check_length(pattern: str) -> None:
    if not 1 <= len(pattern) <= PATTERN_CHARACTERS_MAX or "\n" in pattern:
        message = f"must be a single line of 1 to {PATTERN_CHARACTERS_MAX} characters"
        raise Invalid([FieldError("q", message)])


def _parse_cursor(cursor: str) -> _Cursor | None:
    if not cursor:
        return None
    found = _CURSOR.fullmatch(cursor)
    if found is None:
        raise Invalid([FieldError("cursor", "is not a valid search cursor")])
    return _Cursor(found[1], int(found[2]), int(found[3]))

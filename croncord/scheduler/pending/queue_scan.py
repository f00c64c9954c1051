"""Scan of the queued runs that one plan has to read, in queue order. Pure.

Within a plan, turns, locks and nodes are only taken, never released. When a run has to wait, so do
later runs with the same needs, and the scan skips them. It still yields those that may have to end,
so the plan is the same as with a full scan.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from heapq import heappop, heappush
from itertools import count, takewhile

from croncord.domain.jobs.locks import parse_lock
from croncord.domain.runs.record import Run
from croncord.scheduler.node_waits import NodeWaitClock
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import Line, Needs, Position, may_be_skipped, queue_order


class QueueScan:
    """Iterator over queued runs. The caller reports each run's outcome before taking the next."""

    def __init__(self, state: ClusterState, waits: NodeWaitClock, now: datetime) -> None:
        self._state = state
        self._queues = state.queues
        self._waits = waits
        self._now = now
        self._heap: list[tuple[Position, int, Iterator[Position], Needs | None]] = []
        self._tie_breaker = count()
        self._position: Position | None = None
        self._without_turn: set[Line] = set()
        self._included: set[Line] = set()
        self._stopped: set[Needs] = set()
        self._without_node: set[Needs] = set()
        self._stopped_with_lock: dict[str, list[Needs]] = {}
        """By lock name, the queues that could get their locks but found no node."""

    def runs(self, also: Iterable[Run]) -> Iterator[Run]:
        """Yield the runs to read, and the queued runs in `also`."""
        self._include(map(queue_order, also))
        for line in self._queues.undecided:
            self._push(iter(line.positions))
        for needs in self._queues.by_needs:
            self._push(self._walk(needs), needs)
        while self._heap:
            position, _, rest, source = heappop(self._heap)
            if self._position is None or position > self._position:
                self._position = position
                yield self._queues.runs[position[2]]
            if source not in self._stopped:
                self._push(rest, source)

    def waits_for_turn(self, run: Run) -> None:
        """Note that the run waits for other runs of its job."""
        self._without_turn.add(self._queues.line_of[run.id])

    def waits_for_locks(self, run: Run) -> None:
        """Note that the run waits for its locks."""
        if needs := self._needs(run):
            self._stopped.add(needs)
            self._waits.note_locked(needs, queue_order(run))
        self._resume(run.locks)

    def found_no_node(self, run: Run) -> None:
        """Note that no node can take the run."""
        needs = self._needs(run)
        if needs is None or needs in self._stopped:
            return
        self._stopped.add(needs)
        for name, _ in map(parse_lock, needs.locks):
            self._stopped_with_lock.setdefault(name, []).append(needs)
        if needs not in self._without_node:
            self._without_node.add(needs)
            self._waits.note_shortage(needs)
            self._include(self._overdue(needs))

    def started(self, run: Run) -> None:
        """Note that the run is assigned."""
        if run.node is None:  # it leaves a queue, instead of moving to another node
            self._include_lines_beside(run)
        self._resume(run.locks)

    def _include_lines_beside(self, run: Run) -> None:
        """Read the job's other queued runs that may be skipped, now that this one starts."""
        for line in self._queues.lines_beside(run):
            job = self._state.job_version(line.key.job_id, line.key.job_version)
            if line not in self._included and job is not None and may_be_skipped(job, line.key):
                self._included.add(line)
                self._push(self._rest_of(line))

    def _needs(self, run: Run) -> Needs | None:
        line = self._queues.line_of.get(run.id)
        return None if line is None else line.needs

    def _resume(self, locks: Iterable[str]) -> None:
        """Continue with the queues whose next run may now wait for these locks, and so for its others."""
        for name, _ in map(parse_lock, locks):
            for needs in self._stopped_with_lock.pop(name, ()):
                if needs in self._stopped:
                    self._stopped.remove(needs)
                    self._push(self._walk(needs), needs)

    def _overdue(self, needs: Needs) -> Iterator[Position]:
        """Yield at least those runs of a queue without a node whose misfire window has ended."""
        if needs.window is None:
            return
        before = self._now - needs.window
        if self._waits.of_queue(needs) >= before:
            return

        def is_overdue(entry: tuple[datetime, Position]) -> bool:
            return entry[0] < before

        for _, oldest in takewhile(is_overdue, self._queues.by_needs[needs].oldest):
            line = self._queues.line_of[oldest[2]]
            if self._waits.of_line(line) < before:
                yield from (position for _, position in takewhile(is_overdue, line.by_age))

    def _walk(self, needs: Needs) -> Iterator[Position]:
        """Merge the lines of a queue, opening each only when the scan reaches its first run."""
        heads = iter(self._queues.by_needs[needs].first)
        head = next(heads, None)
        opened: list[tuple[Position, Line, Iterator[Position]]] = []
        while opened or head is not None:
            if head is not None and (not opened or head < opened[0][0]):
                line = self._queues.line_of[head[2]]
                rest = self._rest_of(line)
                head = next(heads, None)
            else:
                position, line, rest = heappop(opened)
                if line not in self._without_turn:
                    yield position
            if line not in self._without_turn and (following := next(rest, None)):
                heappush(opened, (following, line, rest))

    def _rest_of(self, line: Line) -> Iterator[Position]:
        rest: Iterator[Position] = line.positions.irange(self._position, inclusive=(False, True))
        return rest

    def _include(self, positions: Iterable[Position]) -> None:
        self._push(iter(sorted(positions)))

    def _push(self, positions: Iterator[Position], source: Needs | None = None) -> None:
        if position := next(positions, None):
            heappush(self._heap, (position, next(self._tie_breaker), positions, source))

"""Derives from the replicated state which logs this node must hold, and requests them.

The leader names a run's replica set when it assigns the run. A member that is not the executing node
follows the log while the run is running. When the run has ended, each member of the replica set fetches
what it lacks until its copy has the committed digest. A member that was removed is replaced by the next
node in the order of the run's hash; see `croncord.domain.runs.placement`.

This module reacts to commands and to damage as they occur. `croncord.logs.replication.survey` finds what that misses.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Final, NamedTuple, Protocol

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.log_replicas import keepers
from croncord.domain.runs.record import LogInfo, Run
from croncord.protocol.ports import LogKey, LogStatus, RunHistory
from croncord.state.cluster.worker_orders import members_of
from croncord.state.command import Command
from croncord.state.delegations.reports import ReportRuns
from croncord.state.heartbeats import AttachPingLog
from croncord.state.port import Replica
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.logs import CloseLogs, awaits_result
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import ConcludeRuns, FinishRuns
from croncord.state.state import Outcome
from croncord.state.workflows.reruns import ContinueFlow

FOLLOW_AFTER_SECONDS: Final = 0.5
"""Most runs finish within this time after their start, so one request fetches the whole log."""
_ABOUT_OUTPUT = ClaimRuns | ReconnectRuns | FinishRuns | ConcludeRuns | CloseLogs | AttachPingLog


class Follower(Protocol):
    """Copies logs from other nodes."""

    def want(
        self,
        key: LogKey,
        source_nodes: Sequence[str],
        closed: LogInfo | None,
        *,
        starts_in_seconds: float = 0.0,
        again: bool = False,
    ) -> None:
        """Copy a log from the first source that responds; `closed` describes a complete copy.

        There is nothing to copy before `starts_in_seconds`. `again` means that the log continues
        after its copies were closed while the writing node was unreachable.
        """

    @property
    def wanted(self) -> frozenset[LogKey]:
        """The logs that are still being copied."""


class StoredLogs(Protocol):
    """The logs stored on this node; see `LocalLogs`."""

    def status(self, key: LogKey) -> LogStatus | None:
        """Return the status of the local copy; None if it is missing or corrupted."""

    def statuses(self, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Return `status` for each key."""

    def is_written(self, key: LogKey) -> bool:
        """Check whether a process on this node is writing the log."""

    def is_given_up(self, key: LogKey) -> bool:
        """Check whether this node gave up the log for lack of disk space."""

    def on_damage(self, listener: Callable[[LogKey], None]) -> None:
        """Call `listener` whenever a log is found to be corrupted."""


class MissingCopy(NamedTuple):
    """A closed log that this node must hold and has no complete copy of."""

    key: LogKey
    sources: tuple[str, ...]
    closed: LogInfo
    is_deferred: bool
    """This node may have more from the writer than was committed, so it must not be fetched yet."""


class RequiredCopies:
    """Requests copies from the follower as runs are claimed and end."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        run_history: RunHistory,
        follower: Follower,
        held: StoredLogs,
    ) -> None:
        self._name = name
        self._replica = replica
        self._run_history = run_history
        self._follower = follower
        self._held = held

    def start(self) -> Callable[[], None]:
        """Request the logs of active runs and watch for more. Return an unsubscribe function."""
        self._consider(self._replica.state.open_runs.values())
        self._held.on_damage(self._on_damage)
        return self._replica.subscribe(self._on_applied)

    def _on_applied(self, _index: int, command: Command, outcome: Outcome) -> None:
        if outcome.refusal is not None:
            return
        if isinstance(command, TriggerRun | ContinueFlow) and command.given is not None:
            self._consider([run for run in (outcome.value,) if isinstance(run, Run)])
        if isinstance(command, ReportRuns):  # the results of older runs follow at once
            started = command.created_runs(self._replica.state)
            self._consider([it for it in started if it.late_report != "older"], at=command.at)
        if isinstance(command, _ABOUT_OUTPUT):
            open_runs = self._replica.state.open_runs
            touched = [open_runs[run_id] for run_id in outcome.value if run_id in open_runs]
            self._consider((*touched, *outcome.rows), at=command.at)

    def _on_damage(self, key: LogKey) -> None:
        run = self._replica.state.open_runs.get(key.run_id) or self._run_history.get(key.run_id)
        if run is not None:
            self._consider([run])

    def _consider(self, runs: Collection[Run], *, at: datetime | None = None) -> None:
        """Request these runs' missing logs. `at` is the time of the command that changed them."""
        for _, need in self.needs(runs, members_of(self._replica.state)):
            if not need.is_deferred:
                self._follower.want(need.key, need.sources, need.closed)
        for run in runs:
            if run.state is RunState.RUNNING and self._name in run.replicas[1:]:
                self._follow(run, at)

    def _follow(self, run: Run, at: datetime | None) -> None:
        wait = 0.0
        if at is not None:
            wait = max(0.0, (run.due_at - at).total_seconds()) + FOLLOW_AFTER_SECONDS
        back = run.reconnected
        self._follower.want(
            LogKey(run.id, run.attempt),
            run.replicas,
            None,
            starts_in_seconds=wait,
            again=back is not None and back.at >= (run.claimed_at or run.due_at),
        )

    def needs(
        self, runs: Iterable[Run], members: Sequence[str]
    ) -> Iterator[tuple[Run, MissingCopy]]:
        """Yield the closed logs and files of these runs that this node must hold and lacks."""
        logs = [(run, *log) for run in runs for log in _closed_logs(run)]
        statuses = self._held.statuses([key for _, key, _, _ in logs]) if logs else []
        for (run, key, replicas, closed), status in zip(logs, statuses, strict=True):
            is_own = replicas[:1] == (self._name,)
            is_repairable = bool(closed.sha256) and (closed.complete or bool(closed.recovered))
            if (is_own and not is_repairable) or self._is_whole(key, status, closed):
                continue
            now = keepers(key.run_id, replicas, members)
            if self._name not in now:
                continue
            sources = tuple(dict.fromkeys((*replicas, *now)))
            if key.attempt != run.attempt and not closed.sha256:
                # Fencing: the writer was declared lost and another attempt took over. Its later
                # writes are not part of the log, so it is no longer a source.
                sources = sources[1:]
            is_deferred = bool(closed.recovered) and self._may_have_more(key, is_own=is_own)
            yield run, MissingCopy(key, sources, closed, is_deferred)

    def _may_have_more(self, key: LogKey, *, is_own: bool) -> bool:
        """Check whether the log is still being written here, or a late result may need this copy."""
        if self._held.is_written(key):
            return True
        status = self._held.status(key)
        has_end = status is not None and status.info.complete  # a worker can upload to any member
        return (is_own or has_end) and awaits_result(self._replica.state, key.run_id, key.attempt)

    def _is_whole(self, key: LogKey, status: LogStatus | None, closed: LogInfo) -> bool:
        if self._held.is_given_up(key):
            return True
        if status is None:
            return False
        if not closed.sha256:
            return key not in self._follower.wanted
        return status.complete and status.info.sha256 == closed.sha256


def _closed_logs(run: Run) -> Iterator[tuple[LogKey, tuple[str, ...], LogInfo]]:
    """Yield each log and file stream of a run that no longer grows, with its replica set."""
    for attempt in run.attempts:
        key = LogKey(run.id, attempt.number)
        yield key, attempt.replicas, attempt.log
        if attempt.files.stored.sha256:
            yield key.files, attempt.replicas, attempt.files.stored
    key = LogKey(run.id, run.attempt)
    if run.files.stored.sha256:
        yield key.files, run.replicas, run.files.stored
    if run.given is not None and run.given.files.stored.sha256:
        yield LogKey(run.given.run, 0).files, run.given.replicas, run.given.files.stored
    if run.state is not RunState.RUNNING and (run.claimed_at is not None or run.log.sha256):
        yield key, run.replicas, run.log

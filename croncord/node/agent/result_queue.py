"""Commits run results in batches, retrying until they succeed."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain.feature_level import Rule
from croncord.domain.jobs.imported_lines import crontab_line
from croncord.domain.runs.exit_codes import meaning_of
from croncord.domain.runs.gates import is_for_boot_or_join
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError
from croncord.node.agent.encrypted_outputs import sealed_messages
from croncord.protocol.ports import LogKey, ProcessEnd, Vault
from croncord.state.commands import COMMAND_BYTES_MAX
from croncord.state.port import ReplicatedState
from croncord.state.runs.results import FinishRuns, RunResult, exit_codes_of
from croncord.state.state import ClusterState
from croncord.text.exit_status.guards import NOTHING_TO_DO
from croncord.text.exit_status.work_result import can_differ

DETAIL_CHARACTERS: Final = 1000

_STATES: Final = {
    "timed_out": (RunState.TIMED_OUT, Reason.TIMEOUT),
    "killed": (RunState.KILLED, Reason.REQUESTED),
    "limit_memory": (RunState.FAILED, Reason.LIMIT_MEMORY),
    "limit_processes": (RunState.FAILED, Reason.LIMIT_PROCESSES),
    "limit_log": (RunState.FAILED, Reason.LIMIT_LOG),
    "start_failed": (RunState.FAILED, Reason.START_FAILED),
    "lost": (RunState.LOST, Reason.NODE_RESTARTED),
    "runner_killed": (RunState.LOST, Reason.RUNNER_KILLED),
    "node_stopped": (RunState.FAILED, Reason.NODE_STOPPED),
}


def result_of(
    end: ProcessEnd,
    *,
    ahead: timedelta,
    vault: Vault | None = None,
    sealed_for: tuple[str, ...] | None = None,
    restarts: bool = False,
) -> RunResult:
    """Convert a finished process to a run result.

    `ahead` is this node's clock offset from the leader. Run records use the leader's time.
    `restarts` means that the next boot repeats the run.
    """
    if end.outcome == "exited":
        state = RunState.SUCCEEDED if end.exit_code == 0 else RunState.FAILED
        reason = None
    elif end.outcome == "node_stopped" and end.is_host_shutdown and restarts:
        # As under cron, such a job is often a daemon, which only a shutdown ends.
        state = RunState.KILLED
        reason = Reason.NODE_STOPPED
    else:
        state, reason = _STATES[end.outcome]
    return RunResult(
        run_id=end.key.run_id,
        attempt=end.key.attempt,
        state=state,
        reason=reason,
        started_at=None if end.started_at is None else end.started_at - ahead,
        finished_at=end.finished_at - ahead,
        exit_code=end.exit_code,
        signal=end.signal,
        cpu_seconds=end.cpu_seconds,
        max_rss_bytes=end.max_rss_bytes,
        log=end.log,
        excerpt=end.excerpt,
        detail=end.detail[:DETAIL_CHARACTERS],
        signalled_at=None if end.signalled_at is None else end.signalled_at - ahead,
        survivors=end.survivors,
        messages=sealed_messages(end, vault, sealed_for),
        files=end.files,
        image_digest=end.image_digest,
        kill_proof=end.kill_proof,
        error=end.error,
        has_failure_text=end.has_failure_text,
        fault=end.fault,
        execution=end.execution,
    )


def with_idle_line(state: ClusterState, result: RunResult) -> RunResult:
    """Give a crontab line that a guard or a lock has stopped the result "nothing to do"."""
    if result.exit_code != NOTHING_TO_DO or result.reason is not None:
        return result
    run = state.run(result.run_id)
    if run is None:
        return result
    job = state.job_version(run.job_id, run.job_version) or state.jobs.get(run.job_id)
    line = crontab_line(job.spec) if job else None
    if line is None or not can_differ(line.command, line.shell):  # the code is the work's own
        return result
    return msgspec.structs.replace(result, state=RunState.SUCCEEDED, reason=Reason.NOTHING_TO_DO)


def is_restarted_at_boot(state: ClusterState, run: Run | None) -> bool:
    """Whether the next boot starts the job again. Its run then ends as `killed`, with no alert."""
    if run is None or not is_for_boot_or_join(run):
        return False
    job = state.jobs.get(run.job_id)
    return job is not None and job.spec.target.on_boot and not (job.spec.paused or state.paused)


def unstarted(key: LogKey, state: RunState, reason: Reason, at: datetime, detail: str) -> RunResult:
    """Return the result of an attempt that has no process. `at` is in the leader's time."""
    return RunResult(
        run_id=key.run_id,
        attempt=key.attempt,
        state=state,
        reason=reason,
        finished_at=at,
        detail=detail[:DETAIL_CHARACTERS],
    )


log = logging.getLogger(__name__)

BATCH: Final = 100
FIRST_PAUSE_SECONDS: Final = 0.2
LONGEST_PAUSE_SECONDS: Final = 5.0


class ResultQueue:
    """Holds results until they are committed. Submitting a result twice is harmless."""

    def __init__(
        self,
        *,
        name: str,
        replica: ReplicatedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        on_committed: Callable[[Sequence[RunResult]], Awaitable[None]],
    ) -> None:
        """`on_committed` is called with the results that no longer need to be stored."""
        self._name = name
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._on_committed = on_committed
        self._results: list[RunResult] = []
        self._arrived = asyncio.Event()

    @property
    def is_empty(self) -> bool:
        """Whether all submitted results are committed."""
        return not self._results

    def submit(self, result: RunResult) -> None:
        self._results.append(result)
        self._arrived.set()

    async def run(self) -> None:
        """Commit results until cancelled."""
        pause_seconds = FIRST_PAUSE_SECONDS
        while True:
            await self._arrived.wait()
            try:
                batch = await self._supported(self._next_batch())
                command = FinishRuns(
                    at=self._leader_now(), by=f"node:{self._name}", node=self._name, results=batch
                )
                outcome = await self._replica.propose(command)
            except CronCordError as error:
                # Retrying is safe: the state machine ignores duplicate results.
                log.warning("could not commit %d run results yet: %s", len(self._results), error)
                await self._clock.sleep(pause_seconds)
                pause_seconds = min(2 * pause_seconds, LONGEST_PAUSE_SECONDS)
                continue
            if outcome.refusal is not None:
                log.error(
                    "the cluster rejected %d run results: %s", len(batch), outcome.refusal.message
                )
            pause_seconds = FIRST_PAUSE_SECONDS
            await self._on_committed(batch)
            del self._results[: len(batch)]
            if not self._results:
                self._arrived.clear()

    def _next_batch(self) -> tuple[RunResult, ...]:
        """Return as many results as fit into one command; outputs can make them large."""
        size = 0
        for count, result in enumerate(self._results[:BATCH]):
            size += len(msgspec.msgpack.encode(result))
            if count and size > COMMAND_BYTES_MAX // 2:
                return tuple(self._results[:count])
        return tuple(self._results[:BATCH])

    async def _supported(self, batch: tuple[RunResult, ...]) -> tuple[RunResult, ...]:
        """Remove what the cluster's feature level does not support. Raises CronCordError."""
        if any(it.fault for it in batch) and not self._replica.state.has(Rule.RESULT_FAULTS):
            await self._replica.barrier()  # after a restart, this node may not know the level yet
        if not self._replica.state.has(Rule.RESULT_FAULTS):
            return tuple(map(self._at_level_7, batch))
        return batch

    def _at_level_7(self, result: RunResult) -> RunResult:
        """Report a fault as a failure without an exit code, which could count as a success."""
        if result.fault is None:
            return result
        error = result.fault.error
        result = msgspec.structs.replace(result, fault=None)
        state = self._replica.state
        run = state.run(result.run_id)
        if run is None or result.exit_code is None or result.reason or result.has_failure_text:
            return result
        meaning, _ = meaning_of(exit_codes_of(state, run), result.exit_code)
        if meaning is not RunState.SUCCEEDED:
            return result
        return msgspec.structs.replace(result, state=RunState.FAILED, exit_code=None, error=error)

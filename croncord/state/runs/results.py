# Replicated state: CONTRIBUTING.md says how to change it.
"""The end of an attempt, as its node reports it or the leader decides."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Annotated, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import ExitCodes, Instant
from croncord.domain.runs.exit_codes import (
    as_nothing_after_failure,
    as_nothing_after_missing_start,
    with_meaning,
)
from croncord.domain.runs.lifecycle import (
    KnownReason,
    MaybeReason,
    Reason,
    RunEvent,
    RunState,
    move,
)
from croncord.domain.runs.record import (
    NO_FILES,
    Execution,
    Fault,
    Kill,
    LogInfo,
    Messages,
    Run,
    RunFiles,
)
from croncord.domain.runs.status import HasStatus, states_where, status
from croncord.state.audit import run_audit
from croncord.state.command import AuditText, Command, LeaderCommand, Part
from croncord.state.failures.reading import is_idle
from croncord.state.failures.recording import repeated_failures
from croncord.state.groups.fan_out_data import with_checked_items
from croncord.state.groups.group import with_node_expected
from croncord.state.runs.deferral import skip_overlapped
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.runs.reconnecting import as_reconnected, is_owed_retry, reopen
from croncord.state.runs.retries import as_last_attempt, queue_retry
from croncord.state.state import ClusterState, Outcome
from croncord.state.waiting.progress import with_wait_warning

_END_EVENTS = {
    RunState.SUCCEEDED: RunEvent.SUCCEED,
    RunState.FAILED: RunEvent.FAIL,
    RunState.TIMED_OUT: RunEvent.TIME_OUT,
    RunState.KILLED: RunEvent.KILL,
    RunState.SKIPPED: RunEvent.SKIP,
    RunState.MISSED: RunEvent.MISS,
    RunState.LOST: RunEvent.LOSE,
}
_DECLARED_STATES = frozenset({RunState.SKIPPED, RunState.MISSED, RunState.LOST})
_REPORTED_STATES = frozenset(_END_EVENTS) - {RunState.SKIPPED, RunState.MISSED}
_DEFAULT_REASONS = {
    RunState.TIMED_OUT: Reason.TIMEOUT,
    RunState.KILLED: Reason.REQUESTED,
    RunState.LOST: Reason.NODE_RESTARTED,
}
"""Default reason for each state when the node reports none."""
_NATURAL_END_STATES = states_where(lambda it: it.job == "success" or it.broke == "retried")
_DAY = timedelta(days=1)


class RunResult(Part, frozen=True, kw_only=True):
    """The result of an attempt, as reported by its node."""

    run_id: str
    attempt: int
    state: RunState
    """Succeeded, failed, timed out, killed, or lost if the node cannot determine the result."""
    reason: MaybeReason = None
    started_at: Instant | None = None
    finished_at: Instant
    exit_code: int | None = None
    signal: int | None = None
    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    log: LogInfo = LogInfo()
    excerpt: str = ""
    detail: str = ""
    signalled_at: Instant | None = None
    survivors: tuple[int, ...] = ()
    messages: Messages = Messages()
    files: RunFiles = NO_FILES
    image_digest: str = ""
    kill_proof: Literal["tree", "runtime", "none"] = "tree"
    error: str = ""
    execution: Execution | None = None
    has_failure_text: bool = False
    """Whether `error` is a line with one of the job's `fail_on_text`.

    The first such line is the error even with a failing exit code, so an acknowledgment lasts while
    that line stays the same. Only a run that would have succeeded gets the reason `log_text`.
    """
    fault: Annotated[Fault | None, since(8)] = None


class FinishRuns(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="FinishRuns"):
    """Report a node's results, including those of runs that were marked lost."""

    node: str
    results: tuple[RunResult, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Record results; the value is the changed IDs. Repeated results change nothing."""
        rows: list[Run] = []
        finished = []
        for result in self.results:
            run = self._reported_run(state, result)
            if run is None or result.state not in _REPORTED_STATES:
                continue
            state_after = move(run.state, _END_EVENTS[result.state])
            if state_after is None:
                continue
            if _is_declined(run, result):
                rows += self._skip_declined(state, run, result)
            else:
                rows += self._finish(state, run, result, state_after)
            finished.append(run.id)
        return Outcome(tuple(finished), rows=tuple(rows))

    def _reported_run(self, state: ClusterState, result: RunResult) -> Run | None:
        """Return the active or lost run of a result, unless it has another node or attempt now."""
        run = state.open_runs.get(result.run_id) or state.lost.get(result.run_id)
        if run is None:
            return None
        if _is_late_result(run, result):
            run = as_last_attempt(run)
        return run if (run.node, run.attempt) == (self.node, result.attempt) else None

    def _skip_declined(self, state: ClusterState, run: Run, result: RunResult) -> list[Run]:
        unclaimed = msgspec.structs.replace(run.unassigned(), claimed_at=None)
        row = not_launched(unclaimed, RunState.SKIPPED, Reason.PAUSED, self, result.detail)
        return end_run(state, row, self)

    def _finish(
        self, state: ClusterState, run: Run, result: RunResult, state_after: RunState
    ) -> list[Run]:
        """End the attempt, and then retry or end its run. Return the records that became final."""
        by = self.by or f"node:{self.node}"
        is_from_node = by.startswith("node:")  # otherwise a user resolves a lost run
        if is_from_node and run.state is RunState.LOST:
            run = as_reconnected(state, run, self.at)
        # Only the node's word confirms a kill or earns a late retry.
        kill = _kill_after(run, result) if is_from_node else run.kill
        ended = _judged(state, _with_result(run, result, state_after, by, kill), result, self.at)
        ended = _with_added_replicas(state, ended)
        ended = msgspec.structs.replace(ended, error=_error(ended, result))
        if is_from_node and is_owed_retry(state, ended):
            reopen(state, run, self.at)  # a lost run's node reports a failure, which is retried
        rows = skip_overlapped(state, ended, self)
        # The retry delay counts from the node's time, unless that is off by a day or more.
        is_plausible = abs(result.finished_at - self.at) < _DAY
        return rows + _end(state, ended, result.finished_at if is_plausible else self.at, self)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if not self.is_requested:
            return None
        result = self.results[0] if self.results else None
        if result is None:
            return AuditText("run.resolve")
        text = run_audit(state, result.run_id, "run.resolve")
        return msgspec.structs.replace(text, detail=f"{text.detail}: {result.state}".strip(": "))

    def affected_run_ids(self) -> Iterable[str]:
        return (result.run_id for result in self.results)


def _is_declined(run: Run, result: RunResult) -> bool:
    """Whether the node has withdrawn its claim, because the job's entry was released on its host."""
    is_withdrawn = (result.state, result.reason) == (RunState.KILLED, Reason.PAUSED)
    return is_withdrawn and run.is_open and run.kill is None and result.started_at is None


def _judged(state: ClusterState, ended: Run, result: RunResult, at: datetime) -> Run:
    """Apply the job's rules to a node's result: exit code 3 may mean a warning, for example."""
    ended = with_meaning(ended, exit_codes_of(state, ended))
    # Not the node's decision, because it cannot know which exit codes mean success.
    if result.has_failure_text and ended.state is RunState.SUCCEEDED:
        ended = msgspec.structs.replace(ended, state=RunState.FAILED, reason=Reason.LOG_TEXT)
    if result.fault is not None and ended.state is RunState.SUCCEEDED:
        ended = msgspec.structs.replace(ended, state=RunState.FAILED, reason=result.fault.reason)
    ended = with_checked_items(state, ended)
    if ended.had_no_work and _follows_failure(state, ended, at):
        ended = as_nothing_after_failure(ended)
    elif is_idle(state, ended) and repeated_failures(state, ended, at):
        ended = as_nothing_after_missing_start(ended)
    return with_wait_warning(ended)


def _with_added_replicas(state: ClusterState, run: Run) -> Run:
    """Let readers and copies find a log or artifacts that none of the replicas could take."""
    named = (run.log.added_replica, run.files.stored.added_replica)
    added = [it for it in named if it in state.nodes.index.members]
    if not added:
        return run
    return msgspec.structs.replace(run, replicas=tuple(dict.fromkeys((*run.replicas, *added))))


def exit_codes_of(state: ClusterState, run: Run) -> ExitCodes:
    """Return those of the run's version, or the current ones if a lost run has outlived it."""
    job = state.job_version(run.job_id, run.job_version) or state.jobs.get(run.job_id)
    return job.spec.exit_codes if job else ExitCodes()


def _follows_failure(state: ClusterState, run: Run, at: datetime) -> bool:
    """Whether the script broke in an earlier attempt at this work, and may have taken the input."""
    failures = repeated_failures(state, run, at)
    earlier: list[HasStatus] = [*run.attempts, *(it.run for it in failures)]
    return any(status(it).broke != "no" and it.reason != Reason.START_FAILED for it in earlier)


def _error(run: Run, result: RunResult) -> str:
    """Return the error to store. A node cannot know whether the job accepts an exit code."""
    if status(run).broke != "retried":
        return ""
    if result.fault is not None and run.reason is result.fault.reason:
        return result.fault.error
    return run.detail if run.reason is Reason.START_FAILED else result.error


def _is_late_result(run: Run, result: RunResult) -> bool:
    """Check for a late result of a lost attempt whose successor has not started.

    The successor is then unnecessary: the run takes this result, and normal retry rules apply. This
    excludes an attempt that its node killed because it was marked lost.
    """
    if (
        run.state is not RunState.PENDING
        or not run.attempts
        or result.state not in _NATURAL_END_STATES
    ):
        return False
    last = run.attempts[-1]
    return last.state is RunState.LOST and last.number == result.attempt


def _kill_after(run: Run, result: RunResult) -> Kill | None:
    """Return the run's kill request with the node's evidence that the work has ended."""
    if run.kill is None:
        return None
    by_runtime = bool(run.image) and result.kill_proof == "runtime"
    # The container of a lost run may still be running, unless its runtime confirms the end.
    lost_container = bool(run.image) and result.state is RunState.LOST and not by_runtime
    is_confirmed = result.kill_proof != "none" and not lost_container
    return msgspec.structs.replace(
        run.kill,
        signalled_at=result.signalled_at or run.kill.signalled_at,
        confirmed_at=result.finished_at if is_confirmed else None,
        survivors=result.survivors,
        is_confirmed_by_runtime=by_runtime,
    )


def _with_result(
    run: Run, result: RunResult, state_after: RunState, by: str, kill: Kill | None
) -> Run:
    reason = kill.reason if kill and state_after is RunState.KILLED else result.reason
    return msgspec.structs.replace(
        run,
        state=state_after,
        reason=reason or _DEFAULT_REASONS.get(state_after),
        ended_by=by,
        ended_term=0,
        started_at=result.started_at,
        finished_at=result.finished_at,
        exit_code=result.exit_code,
        signal=result.signal,
        cpu_seconds=result.cpu_seconds,
        max_rss_bytes=result.max_rss_bytes,
        log=result.log,
        excerpt=result.excerpt,
        execution=result.execution or run.execution,
        messages=result.messages,
        files=result.files,
        image_digest=(result.image_digest or run.image_digest) if run.image else "",
        detail=result.detail,
        kill=kill,
    )


class Conclusion(Part, frozen=True, kw_only=True):
    """A final state that the leader sets for a run: skipped, missed or lost."""

    run_id: str
    attempt: int
    state: RunState
    reason: KnownReason
    detail: str = ""
    is_outdated: bool = False
    """An edit ends the run, so its failure must not pause the job that was just repaired."""


class ConcludeRuns(LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="ConcludeRuns"):
    """End runs by decision of the leader."""

    conclusions: tuple[Conclusion, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """End runs as the leader decided; the value is the changed IDs."""
        rows: list[Run] = []
        concluded = []
        for conclusion in self.conclusions:
            run = state.open_runs.get(conclusion.run_id)
            if run is None or run.attempt != conclusion.attempt:
                continue
            if conclusion.state not in _DECLARED_STATES or run.is_unreported:
                continue
            if conclusion.reason is Reason.EXPIRED and run.approval and not run.awaits_approval:
                continue  # it was approved at the last moment
            state_after = move(run.state, _END_EVENTS[conclusion.state])
            if state_after is None:
                continue
            if run.state is RunState.PENDING:
                ended = not_launched(run, state_after, conclusion.reason, self, conclusion.detail)
                ended = msgspec.structs.replace(ended, ended_term=self.term)
                ended = with_node_expected(state, ended)
                rows += end_run(state, ended, self, counts_failures=not conclusion.is_outdated)
                concluded.append(run.id)
                continue
            ended = msgspec.structs.replace(
                run,
                state=state_after,
                reason=conclusion.reason,
                finished_at=self.at,
                ended_by=self.by,
                ended_term=self.term,
                detail=conclusion.detail,
            )
            rows += _end(state, ended, self.at, self)
            concluded.append(run.id)
        return Outcome(tuple(concluded), rows=tuple(rows))

    def affected_run_ids(self) -> Iterable[str]:
        return (conclusion.run_id for conclusion in self.conclusions)


def _end(state: ClusterState, run: Run, at: datetime, command: Command) -> list[Run]:
    return [] if queue_retry(state, run, at) else end_run(state, run, command)

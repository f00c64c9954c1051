# Replicated state: CONTRIBUTING.md says how to change it.
"""Finalizes the logs of an attempt whose node was lost."""

from collections.abc import Iterable

import msgspec

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Attempt, LogInfo, Run
from croncord.state.command import Command, Part
from croncord.state.state import ClusterState, Outcome


class LogClosure(Part, frozen=True, kw_only=True):
    """The final size and digest of a lost attempt's logs."""

    run_id: str
    attempt: int
    expect_sha256: str = ""
    """The currently committed digest, initially empty. Of two concurrent updates, the first
    wins."""
    log: LogInfo


class CloseLogs(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="CloseLogs"):
    """Finalize logs whose writer was lost, or extend them if it returned with more data."""

    closures: tuple[LogClosure, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Store the logs' size and digest in their run records; the value is the changed IDs."""
        rows: list[Run] = []
        closed: list[str] = []
        for closure in self.closures:
            run_id = closure.run_id
            run = (
                state.open_runs.get(run_id) or state.lost.get(run_id) or state.unclosed.get(run_id)
            )
            changed = None if run is None or not closure.log.sha256 else _closed(run, closure)
            if changed is None:
                continue
            if changed.is_open:
                state.put_run(changed)
            else:
                state.close_run(changed)
                rows.append(changed)
            closed.append(run_id)
        return Outcome(tuple(closed), rows=tuple(rows))

    def affected_run_ids(self) -> Iterable[str]:
        return (closure.run_id for closure in self.closures)


def _closed(run: Run, closure: LogClosure) -> Run | None:
    if closure.attempt == run.attempt:
        is_lost = run.state is RunState.LOST and run.claimed_at is not None
        if not is_lost or run.log.sha256 != closure.expect_sha256:
            return None
        return msgspec.structs.replace(run, log=closure.log)
    if closure.expect_sha256:
        return None
    attempts = tuple(_with_log(attempt, closure) for attempt in run.attempts)
    return None if attempts == run.attempts else msgspec.structs.replace(run, attempts=attempts)


def _with_log(attempt: Attempt, closure: LogClosure) -> Attempt:
    if attempt.number != closure.attempt or not attempt.lacks_log:
        return attempt
    return msgspec.structs.replace(attempt, log=closure.log)


def awaits_result(state: ClusterState, run_id: str, attempt: int) -> bool:
    """Check whether the attempt is running, or is lost and no other attempt has started since."""
    run = state.open_runs.get(run_id) or state.lost.get(run_id)
    if run is not None and run.state is RunState.PENDING:
        return any((it.number, it.state) == (attempt, RunState.LOST) for it in run.attempts[-1:])
    return run is not None and run.attempt == attempt

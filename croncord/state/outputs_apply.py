# Replicated state: CONTRIBUTING.md says how to change it.
"""Handler for `CloseLogs`, which finalizes the logs of an attempt whose node was lost.

As in Apache BookKeeper, closing is a compare-and-swap on the committed record: the node that
collected the copies names the digest that it read, and the first command wins. Only the writer of a
run that is still lost may extend a closed log, by naming the committed digest. Once another attempt
has taken over or the run has another result, the log is final.
"""

import msgspec

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.state.commands import CloseLogs, LogClosure
from croncord.state.state import ClusterState, Outcome


def close_logs(state: ClusterState, command: CloseLogs) -> Outcome:
    """Store the logs' size and digest in their run records; the value is the changed IDs."""
    rows: list[Run] = []
    closed: list[str] = []
    for closure in command.closures:
        run_id = closure.run_id
        run = state.open_runs.get(run_id) or state.lost.get(run_id) or state.unclosed.get(run_id)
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


def _closed(run: Run, closure: LogClosure) -> Run | None:
    if closure.attempt == run.attempt:
        is_lost = run.state is RunState.LOST and run.claimed_at is not None
        if not is_lost or run.log.sha256 != closure.expect_sha256:
            return None
        return msgspec.structs.replace(run, log=closure.log)
    attempts = tuple(
        msgspec.structs.replace(attempt, log=closure.log)
        if attempt.number == closure.attempt and attempt.lacks_log and not closure.expect_sha256
        else attempt
        for attempt in run.attempts
    )
    return None if attempts == run.attempts else msgspec.structs.replace(run, attempts=attempts)

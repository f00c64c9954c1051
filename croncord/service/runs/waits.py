"""Views of a run's `wait_for` conditions, with the reason why each is not met."""

from collections.abc import Sequence
from datetime import date
from typing import NamedTuple

from croncord.domain.runs.explanation import wait_text, when
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import state_words
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition
from croncord.operations.runs import ConditionView, WaitView
from croncord.protocol.vitals import NodeReport
from croncord.service.runs.file_status import file_status
from croncord.state.failures.reading import failure_of_date
from croncord.state.state import ClusterState
from croncord.state.waiting.date_results import date_result
from croncord.state.waiting.job_conditions import active_run, next_time, upstream_of


class Obstacle(NamedTuple):
    text: str = ""
    run: str = ""


def wait_view(
    run: Run, state: ClusterState | None = None, node_reports: Sequence[NodeReport] = ()
) -> WaitView | None:
    """Return the view of a redacted run's wait. With `state`, it explains the open conditions."""
    wait = run.wait
    if wait is None:
        return None
    conditions = []
    for it in wait.conditions:
        found = obstacle(state, run, it, node_reports) if state is not None else Obstacle()
        view = ConditionView.of(
            it,
            date=str(it.day.date) if it.day else None,
            status=found.text,
            run=found.run or (it.met_by if it.job else ""),
        )
        conditions.append(view)
    summary = wait_text(wait) if run.is_waiting else ""
    return WaitView.of(wait, is_waiting=run.is_waiting, summary=summary, conditions=conditions)


def obstacle(
    state: ClusterState, run: Run, condition: Condition, node_reports: Sequence[NodeReport]
) -> Obstacle:
    """Explain why a waiting run's condition is not met; empty for any other condition."""
    day = condition.day
    if not run.is_waiting or condition.met_at:
        return Obstacle()
    if day is None:
        return Obstacle(file_status(state, run, condition, node_reports) if condition.file else "")
    job = upstream_of(state, run, condition)
    if job is None:
        return Obstacle("the job was deleted or moved to another team")
    if active := active_run(state, job.id, day):
        does = "is running" if active.state is RunState.RUNNING else "has not started"
        return Obstacle(f"its run {does}", active.id)
    if due := next_time(job, day):
        paused = ", but it is paused" if job.spec.paused else ""
        return Obstacle(f"its next run is scheduled for {when(due)}{paused}")
    return _of_result(state, job.id, day.date)


def _of_result(state: ClusterState, job_id: str, day: date) -> Obstacle:
    result = date_result(state, job_id, day)
    if result.successful_run and (failure := failure_of_date(state, job_id, day, result.flow)):
        text = "it has an open failure for that date; rerun or acknowledge that failure"
        return Obstacle(text, failure.run.id)
    if not result.has_history:
        return Obstacle("the leader is reading the run history")
    node, ended = min(result.problems.items(), default=("", result.ignored))
    if result.missing_shards and not result.problems:
        return Obstacle("it has not run on all nodes", result.success)
    if ended is None:
        return Obstacle("it has no run for that date, and none is scheduled")
    words = state_words(ended.state, ended.reason)
    if words == "succeeded":
        words += " on only one node"
    was = "was " if words in ("skipped", "missed", "killed", "lost") else ""
    return Obstacle(f"its last run {was}{words}{f' on {node}' if node else ''}", ended.run)

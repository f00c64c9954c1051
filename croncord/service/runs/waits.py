"""Views of a run's `wait_for` conditions, with the reason why each is not met."""

from collections.abc import Sequence
from typing import NamedTuple

from croncord.domain.model import Job
from croncord.domain.runs.explanation import wait_text, when
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import state_words
from croncord.domain.runs.wait import AwaitedDay, Condition
from croncord.operations.runs import ConditionView, WaitView
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.runs.file_status import file_status
from croncord.state.state import ClusterState
from croncord.state.waiting.completeness import Blocker, blocker_of, is_sufficient
from croncord.state.waiting.date_results import DateResult, date_result
from croncord.state.waiting.job_conditions import upstream_of


class Obstacle(NamedTuple):
    text: str = ""
    run: str = ""


def wait_view(
    run: Run,
    state: ClusterState | None = None,
    node_reports: Sequence[NodeReport] = (),
    caller: Caller | None = None,
) -> WaitView | None:
    """Return the view of a redacted run's wait. With `state`, it explains the open conditions."""
    wait = run.wait
    if wait is None:
        return None
    conditions = []
    for it in wait.conditions:
        found = Obstacle()
        if it.failed:
            found = Obstacle(f"it may be incomplete: {it.failure_text}", it.failed.run)
        elif state is not None:
            found = obstacle(state, run, it, node_reports, caller)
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
    state: ClusterState,
    run: Run,
    condition: Condition,
    node_reports: Sequence[NodeReport],
    caller: Caller | None,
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
    return _of_date(state, job, day, caller)


def _of_date(state: ClusterState, job: Job, day: AwaitedDay, caller: Caller | None) -> Obstacle:
    result = date_result(state, job.id, day.date)
    blocker = blocker_of(state, job, day)
    if blocker is not None and blocker.job.id != job.id:
        if caller is None or not sees(caller, blocker.job):
            return Obstacle("an upstream job that you cannot access has not finished that date")
        return _of_blocker(blocker, f"its upstream job {blocker.job.name}")
    if blocker is not None and (blocker.failure is None or is_sufficient(result, day)):
        return _of_blocker(blocker)
    return _of_result(result)


def _of_blocker(blocker: Blocker, upstream: str = "") -> Obstacle:
    """`upstream` names the job, unless it is the awaited one."""
    if blocker.failure is not None:
        text = "has an open failure for that date; rerun or acknowledge that failure"
        return Obstacle(f"{upstream or 'it'} {text}", blocker.failure.run.id)
    if blocker.reporting_node:
        return Obstacle(f"{blocker.reporting_node} has not reported all runs of that date yet")
    if blocker.due is not None:
        paused = ", but it is paused" if blocker.job.spec.paused else ""
        subject = upstream or "its next run"
        return Obstacle(f"{subject} is scheduled for {when(blocker.due)}{paused}")
    is_running = blocker.run is not None and blocker.run.state is RunState.RUNNING
    does = "is running" if is_running else "has not started"
    return Obstacle(f"{upstream or 'its run'} {does}", blocker.run.id if blocker.run else "")


def _of_result(result: DateResult) -> Obstacle:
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

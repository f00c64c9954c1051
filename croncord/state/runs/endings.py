# Replicated state: CONTRIBUTING.md says how to change it.
"""Finalizes runs: stores the record, auto-pauses the job and creates downstream runs.

Every handler must end runs through this module, so that no consequence is missed.
"""

from collections import Counter, deque
from collections.abc import Iterable, Sequence

import msgspec

from croncord.domain.model import AUTO_PAUSE_ACTOR, Job
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.command import Command
from croncord.state.failures.auto_pause import count_result
from croncord.state.failures.recording import record_group, record_run
from croncord.state.groups.group import restart_canaries
from croncord.state.groups.results import Ending, close_member
from croncord.state.notifications.alerts import end_run_alerts, notify_run_finished
from croncord.state.notifications.delay_alert import record_delay
from croncord.state.notifications.job_changes import pause_timer
from croncord.state.notifications.output import notify_output
from croncord.state.quiet.table import clear_pause_details
from croncord.state.runs.after_end import start_delay, update_next_due
from croncord.state.runs.holds import (
    CODE,
    EDITED,
    changed_fields,
    fields_in_conflict,
    follow_pauses,
    pause_of,
)
from croncord.state.runs.missed_times import note_missed_time
from croncord.state.runs.retries import as_last_attempt
from croncord.state.runs.starting import with_version
from croncord.state.state import ClusterState
from croncord.state.waiting.date_results import counts_alone, record_result
from croncord.state.waiting.used_files import return_unused_file
from croncord.state.workflows.dependents import rows_after
from croncord.state.workflows.joins import note_end, rows_of_join

CASCADE_MAX = 1000
"""Limits the runs that one result finalizes, in case dependencies multiply them. A run group
counts once."""


def end_run(
    state: ClusterState, row: Run, command: Command, *, counts_failures: bool = True
) -> list[Run]:
    """Store a final run record. Return it and the records that it finalized in turn."""
    rows = _Cascade(state, command, counts_failures=counts_failures).end(row)
    notify_output(state, rows, command.at)
    return rows


def workflows_at_limit(rows: Sequence[Run]) -> list[str]:
    """Return the workflow runs in which one command's final records have reached `CASCADE_MAX`."""
    if len(rows) < CASCADE_MAX:
        return []
    steps = {(it.flow_id, it.group or it.id) for it in rows if it.upstream}
    counts = Counter(flow_id for flow_id, _ in steps)
    # The run whose end began the cascade counts too, and may have no upstream run.
    return [flow_id for flow_id, count in counts.items() if count + 1 >= CASCADE_MAX]


class _Cascade:
    """The records that one end finalizes: if `extract` fails, `load` and `report` are skipped."""

    def __init__(self, state: ClusterState, command: Command, *, counts_failures: bool) -> None:
        self._state = state
        self._command = command
        self._counts_failures = counts_failures
        self._result_count = 0
        self._unstored: deque[Run] = deque()
        """Final records whose consequences are still to come."""
        self._joins: dict[tuple[str, str], Run] = {}
        """Joins to evaluate, by workflow run and job ID, with the last upstream run to finish."""

    def end(self, first: Run) -> list[Run]:
        rows: list[Run] = []
        self._unstored.append(first)
        while self._unstored or self._joins:
            if self._unstored:
                rows.append(self._unstored.popleft())
                self._end_one(rows[-1])
            else:  # all direct downstream runs exist now, so joins see which are still active
                (_, job_id), ended = self._joins.popitem()
                self._add_downstream(rows_of_join(self._state, job_id, ended, self._command))
        return rows

    def _end_one(self, row: Run) -> None:
        state = self._state
        command = self._command
        ending, closes_failure = _close(state, row, command)
        result = ending.result
        notified = ending.notified
        if result is None:  # a member has ended, but its group has not
            if notified is not None:  # its rollout has stopped
                notify_run_finished(state, notified, command.at)
            return
        # `result` is the run itself, or one record that stands for its whole group.
        record_result(state, row if counts_alone(row) else result)
        return_unused_file(state, row)
        self._result_count += 1
        is_counted = self._counts_failures and not ending.is_correction
        self._unstored += _count_failures(state, result, command, counts_failure=is_counted)
        if notified is not None:
            notify_run_finished(
                state,
                notified,
                command.at,
                is_tolerated=ending.is_tolerated,
                repairs=closes_failure,
            )
        record_delay(state, result, command.at)
        for job_id in note_end(state, result):
            self._joins[result.flow_id, job_id] = result
        if not ending.is_correction:  # the downstream runs were created when the run was lost
            self._add_downstream(rows_after(state, result, command))

    def _add_downstream(self, runs: Iterable[Run]) -> None:
        if self._result_count >= CASCADE_MAX:
            return
        for run in runs:
            if run.is_open:
                self._state.put_run(run)
            else:
                self._unstored.append(run)


def _close(state: ClusterState, row: Run, command: Command) -> tuple[Ending, bool]:
    """Store the record and its failures. The second value: whether it has closed an open failure."""
    # A late result for a lost run only corrects its record. Its consequences already happened.
    had_ended = row.reconnected is not None and row.reconnected.had_ended
    was_lost = row.id in state.lost
    is_correction = had_ended or was_lost
    if row.group:
        end_run_alerts(state, row)
        ending = close_member(state, row, command.at, is_correction=is_correction)
    else:
        state.close_run(row)
        note_missed_time(state, row)
        ending = Ending(row, row, is_correction)
    repairs = record_run(state, row, command.at, was_lost=was_lost)
    if row.group and ending.result is not None:
        repairs |= record_group(state, ending.result, command.at)
    if not was_lost:
        start_delay(state, row, command.at)
    return ending, repairs


def store_runs(state: ClusterState, runs: Iterable[Run], command: Command) -> list[Run]:
    """Store the runs that one trigger creates. Return the records that became final.

    Active runs are stored first, so that joins see them as active.
    """
    rows: list[Run] = []
    for run in sorted(runs, key=lambda run: not run.is_open):
        if run.is_open:
            state.put_run(run)
        else:
            rows += end_run(state, run, command)
    return rows


def skip_pending(
    state: ClusterState, runs: Iterable[Run], reason: Reason, command: Command, detail: str = ""
) -> list[Run]:
    """Skip those of the runs that no node has claimed."""
    rows: list[Run] = []
    for row in _skipped(state.in_order(runs), reason, command, detail):
        if row.id in state.open_runs:  # an earlier skip may have ended it
            rows += end_run(state, row, command)
    return rows


def _skipped(runs: Iterable[Run], reason: Reason, command: Command, detail: str = "") -> list[Run]:
    return [
        not_launched(run, RunState.SKIPPED, reason, command, detail)
        for run in runs
        if run.is_withdrawable
    ]


def not_launched(
    run: Run, state: RunState, reason: Reason, command: Command, detail: str = ""
) -> Run:
    """Return the final record of a queued run that will not start.

    A run that was waiting for a retry gets the result of its last attempt: it did run, so it must
    not be recorded as skipped or missed.
    """
    if not run.attempts:
        return msgspec.structs.replace(
            run,
            state=state,
            reason=reason,
            finished_at=command.at,
            ended_by=command.by,
            detail=detail,
        )
    because = str(reason).replace("_", " ") + (f", {detail}" if detail else "")
    last = as_last_attempt(run)
    return msgspec.structs.replace(
        last,
        finished_at=last.finished_at or command.at,
        ended_by=command.by,
        detail=f"no further attempt was made: {because}",
    )


def apply_job_pause(state: ClusterState, job: Job, command: Command) -> list[Run]:
    """Hold or release a job's pending runs. Return the records of those that its pause skips."""
    return skip_pending(state, _follow_pause(state, job, command), Reason.PAUSED, command)


def _follow_pause(state: ClusterState, job: Job, command: Command) -> list[Run]:
    runs = [run for run in state.runs_of_job(job.id) if gates_of(run).job_pause == "stops"]
    runs = follow_pauses(state, runs, command.at)
    return runs if job.spec.paused else []


def update_held_runs(
    state: ClusterState, job: Job, run_ids: Iterable[str], command: Command
) -> list[Run]:
    """Give the runs from `runs_to_update` the job's new version, or end them if it does not fit."""
    rows: list[Run] = []
    unproven: set[str] = set()
    for run in filter(None, map(state.open_runs.get, run_ids)):
        if names := fields_in_conflict(state, run, job.spec):
            detail = f"{', '.join(names)} {EDITED}"
            pause = pause_of(state, run) or Reason.PAUSED  # the edit may have resumed the job
            ended = not_launched(run, RunState.MISSED, pause, command, detail)
            # A failure of the replaced definition must not pause the job that was just repaired.
            rows += end_run(state, ended, command, counts_failures=False)
        else:
            if changed_fields(state, run, job.spec, CODE):
                unproven.add(run.group)
            state.put_run(with_version(run, job))
            state.prune_versions(job.id)
    for group_id in sorted(unproven):
        restart_canaries(state, group_id)
    return rows


def set_paused(state: ClusterState, job: Job, command: Command, *, paused: bool, by: str) -> Job:
    """Return the job paused or resumed. Resuming resets the failure count."""
    clear_pause_details(state, job.id)
    return msgspec.structs.replace(
        # A resume must not start an `@after-end` job on demand if a manual run needs approval.
        job.with_last_end(None) if job.spec.approver == "none" else job,
        spec=msgspec.structs.replace(job.spec, paused=paused),
        updated_at=command.at,
        updated_by=by,
        paused_at=command.at if paused else None,
        paused_by=by if paused else "",
        failures=job.failures if paused else 0,
    )


def _count_failures(
    state: ClusterState, row: Run, command: Command, *, counts_failure: bool
) -> list[Run]:
    """Count consecutive failures. Return the runs that are skipped if the job is auto-paused."""
    job = state.jobs.get(row.job_id)
    if job is None:
        return []
    failures = count_result(state, job, row, counts_failure=counts_failure)
    if failures == job.failures:
        return []
    job = msgspec.structs.replace(job, failures=failures)
    limit = job.spec.pause_after_failures
    if limit is None or failures < limit or job.spec.paused:
        state.put_job(job)
        return []
    job = set_paused(state, job, command, paused=True, by=AUTO_PAUSE_ACTOR)
    state.put_job(job)
    pause_timer(state, job, command.at)
    update_next_due(state, job, command.at)
    return _skipped(state.in_order(_follow_pause(state, job, command)), Reason.PAUSED, command)

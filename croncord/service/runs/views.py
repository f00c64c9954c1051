"""Conversion of run records to their API views."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

import msgspec

from croncord.domain.runs.business_date import date_of_run
from croncord.domain.runs.failure_cause import error_of, one_line
from croncord.domain.runs.outcome import GroupOutcome
from croncord.domain.runs.record import Execution, LogInfo, Run
from croncord.domain.runs.summary import duration_ms, ms_between
from croncord.operations.runs import (
    ApprovalView,
    AttemptView,
    ExecutionView,
    FilesView,
    KillView,
    LogView,
    Messages,
    NodeRun,
    OutcomeView,
    RunView,
    RunWithOutcome,
    WaitView,
)
from croncord.service.runs.waits import wait_view
from croncord.state.state import ClusterState
from croncord.text.script_outputs import shown_warning
from croncord.text.timestamps import iso_utc


def with_business_date(state: ClusterState, run: Run) -> Run:
    """Return the run with a business date, if its record has none and its job still exists."""
    if run.business_date is not None:
        return run
    job = state.job_version(run.job_id, run.job_version) or state.jobs.get(run.job_id)
    return msgspec.structs.replace(run, business_date=date_of_run(run, job.spec)) if job else run


def run_view(
    run: Run,
    *,
    copies: list[str] | None = None,
    earlier_copies: Sequence[list[str] | None] | None = None,
    absences: Mapping[int, str] = MappingProxyType({}),
    log: LogInfo | None = None,
    confirmed_bytes: int | None = None,
    waits_for: str = "",
    node_warning: str = "",
    hint: str = "",
    wait: WaitView | None = None,
) -> RunView:
    """Return the view of a run.

    `log` overrides the run record's log metadata while the log is still growing. `copies` lists the
    nodes with the last attempt's log, and `earlier_copies` does so for each earlier attempt.
    `absences` maps attempt numbers to the reason why a log is unavailable.
    """
    wheres = earlier_copies or [None] * len(run.attempts)
    kill = None
    if run.kill:
        kill = KillView.of(run.kill, proof=run.kill_proof, is_unconfirmed=run.is_kill_unconfirmed)
    return RunView.of(
        run,
        secrets=[secret.name for secret in run.secrets],
        given=run.given.names if run.given else {},
        approval=ApprovalView.of(run.approval) if run.approval else None,
        attempts=[
            AttemptView.of(
                attempt,
                duration_ms=duration_ms(attempt),
                log=LogView.of(
                    attempt.log,
                    copies=where,
                    unavailable=absences.get(attempt.number),
                    confirmed_bytes=None,
                ),
                files=FilesView.of(attempt.files),
                error=one_line(attempt.details.error),
                execution=_execution_view(attempt.details.execution),
            )
            for attempt, where in zip(run.attempts, wheres, strict=True)
        ],
        lost_at=iso_utc(run.reconnected.lost_at) if run.reconnected else None,
        reconnected_at=iso_utc(run.reconnected.at) if run.reconnected else None,
        business_date=run.business_date.isoformat() if run.business_date else None,
        flow=run.flow_id,
        is_later=run.is_later and run.is_open,
        lateness_ms=ms_between(run.due_at, run.started_at),
        duration_ms=duration_ms(run),
        log=LogView.of(
            log or run.log,
            copies=copies,
            unavailable=absences.get(run.attempt),
            confirmed_bytes=confirmed_bytes,
        ),
        files=FilesView.of(run.files),
        error=error_of(run),
        execution=_execution_view(run.execution),
        messages=Messages.of(
            run.messages,
            item_count=len(run.messages.items),
            warnings=[*map(shown_warning, run.messages.warnings)],
        ),
        is_canary=bool(run.turn and run.turn.is_canary),
        kill=kill,
        waits_for=waits_for,
        node_warning=node_warning,
        hint=hint,
        wait=wait or wait_view(run),
    )


def _execution_view(execution: Execution | None) -> ExecutionView | None:
    return ExecutionView.of(execution) if execution else None


def with_outcome(run: RunView, group: GroupOutcome, items: Mapping[str, str]) -> RunWithOutcome:
    """`items` has what to show for each item that is masked."""
    runs = sorted(group.runs, key=lambda it: it.shard_index)
    view = OutcomeView(
        state=group.status,
        summary=group.text,
        run=group.run.id,
        runs=[
            NodeRun.of(it, node=it.node or it.target or None, item=items.get(it.item, it.item))
            for it in runs
        ],
    )
    return RunWithOutcome.of(run, outcome=view)

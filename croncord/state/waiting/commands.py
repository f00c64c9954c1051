# Replicated state: CONTRIBUTING.md says how to change it.
"""Commands that begin a wait, supply results from the run history, and end a wait early."""

from collections.abc import Iterable
from datetime import date

from msgspec.structs import replace

from croncord.domain.model import Instant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay
from croncord.state.audit import run_audit
from croncord.state.command import AuditText, Command, LeaderCommand, Part
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.date_results import DateResult, date_result, store_result
from croncord.state.waiting.file_conditions import dated_path
from croncord.state.waiting.job_conditions import with_jobs_checked
from croncord.state.waiting.progress import with_wait_ended


class WaitPlan(Part, frozen=True, kw_only=True):
    run_id: str
    business_date: date
    days: tuple[AwaitedDay | None, ...]
    """One for each condition; None for a file."""
    until: Instant | None
    date_ends_at: Instant | None = None


class BeginWaits(LeaderCommand[None], frozen=True, kw_only=True, tag="BeginWaits"):
    """Set the dates and the end of new waits, and the next date of those whose date has ended."""

    plans: tuple[WaitPlan, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for plan in self.plans:
            run = state.open_runs.get(plan.run_id)
            if run is None or run.wait is None or len(plan.days) != len(run.wait.conditions):
                continue
            if not state.waits.needs_dates(run, self.at):
                continue
            pairs = zip(run.wait.conditions, plan.days, strict=True)
            conditions = tuple(
                replace(it, day=day, file=dated_path(it, plan.business_date)) for it, day in pairs
            )
            wait = replace(run.wait, conditions=conditions, date_ends_at=plan.date_ends_at)
            if wait.since is None:
                wait = replace(wait, since=self.at, until=plan.until)
            run = replace(run, wait=wait, business_date=plan.business_date)
            state.put_run(with_jobs_checked(state, run, self.at))
        return Outcome()

    def affected_run_ids(self) -> Iterable[str]:
        return (plan.run_id for plan in self.plans)


class FoundResult(Part, frozen=True, kw_only=True):
    job_id: str
    day: date
    replaces: DateResult
    """Ignored unless this is still the stored result: a run may have ended during the search."""
    result: DateResult


class PutDateResults(LeaderCommand[None], frozen=True, kw_only=True, tag="PutDateResults"):
    """Store the results that the leader has read from the run history."""

    found: tuple[FoundResult, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for it in self.found:
            if it.job_id in state.jobs and date_result(state, it.job_id, it.day) == it.replaces:
                store_result(state, it.job_id, it.day, replace(it.result, has_history=True))
        return Outcome()

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        return (run for it in self.found for run in state.waits.runs_for(it.job_id, it.day))


class ExpireWaits(LeaderCommand[None], frozen=True, kw_only=True, tag="ExpireWaits"):
    """Apply `wait_expired` to runs whose `wait_until` has passed."""

    run_ids: tuple[str, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        rows: list[Run] = []
        for run in map(state.open_runs.get, self.run_ids):
            if run is None or run.wait is None or not run.is_waiting:
                continue
            job = state.job_version(run.job_id, run.job_version)
            policy = job.spec.wait_expired if job else "miss"
            expired = with_wait_ended(run, "expired", self.at)
            if policy == "run":
                state.put_run(expired)
                continue
            end = RunState.SKIPPED if policy == "skip" else RunState.MISSED
            row = not_launched(expired, end, Reason.WAIT_EXPIRED, self, run.wait.expiry_detail)
            rows += end_run(state, replace(row, due_at=run.due_at), self)
        return Outcome(rows=tuple(rows))

    def affected_run_ids(self) -> Iterable[str]:
        return self.run_ids


class ReleaseRun(Command[None], frozen=True, kw_only=True, tag="ReleaseRun"):
    """End the wait of a run, and of the other runs of its trigger. Idempotent."""

    run_id: str

    def apply(self, state: ClusterState) -> Outcome[None]:
        run = state.run(self.run_id)
        waiting = [it for it in self.created_runs(state) if it.is_waiting]
        if not waiting and not (run and run.wait and run.wait.end == "released"):
            return refuse("conflict", _why_not_waiting(run))
        for each in state.in_order(waiting):
            released = with_wait_ended(each, "released", self.at, self.by)
            if each.inherited.request is None:  # later steps no longer count as scheduled
                released = as_requested(state, released, self.by)
            state.put_run(released)
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return run_audit(state, self.run_id, "run.release")

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        run = state.run(self.run_id)
        if run is None:
            return ()
        return (it for it in state.runs_of_flow(run.flow_id) if _trigger(it) == _trigger(run))


def _trigger(run: Run) -> tuple[object, ...]:
    return run.job_id, run.decided_at, run.upstream


def _why_not_waiting(run: Run | None) -> str:
    if run is None or not run.is_open:
        return "the run has already finished; rerun it, then release the new run"
    if run.awaits_approval:
        return "the run is waiting for approval, which comes first; have it approved"
    if run.is_later and run.wait is not None:
        return (
            "the run's start time has not come; release it then, or request it with --no-wait-for"
        )
    return "the run is not waiting for a job or a file; `croncord run show` prints its state"

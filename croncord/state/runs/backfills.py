# Replicated state: CONTRIBUTING.md says how to change it.
"""Backfills, which run past scheduled times a few at a time."""

from collections.abc import Iterable
from datetime import date
from typing import Never

import msgspec

from croncord.domain.model import Instant, Job
from croncord.domain.runs.gates import GATES, Source
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, backfill_key, run_id
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command
from croncord.state.failures.backfill_results import BackfillResult, add_backfill
from croncord.state.groups.members import NO_LIST
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import store_runs
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.starting import fan_out, new_run, refuse_start, size_error
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.progress import with_wait
from croncord.state.workflows.inheritance import as_first_step, with_values_from
from croncord.text.timestamps import iso_utc

TICKS_MAX = 1000
"""Maximum active backfill runs per job."""


class Backfill(Command[int], frozen=True, kw_only=True, tag="Backfill"):
    """Request runs for past scheduled times. Idempotent per `backfill_id`."""

    job_id: str
    backfill_id: str
    ticks: tuple[Instant, ...]
    environments: tuple[dict[str, str], ...] = ()
    """For each scheduled time, the parameter values that its schedule sets."""
    business_dates: tuple[date, ...] = ()
    max_parallel: int = 1
    fire_dependents: bool = False

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Queue a run with a new ID per scheduled time and target; the value is their number."""
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        if refusal := refuse_start(job.spec) or _refuse_unapproved(job):
            return refusal
        key = f"{job.id}/backfill:{self.backfill_id}"
        if key in state.keys:
            return Outcome(0)
        ticks = dict.fromkeys(self.ticks)
        if problem := NO_LIST if job.spec.for_each.from_job else size_error(state, job, len(ticks)):
            return refuse("conflict", problem)
        waiting = len({run.group or run.id for run in state.runs_of_job(job.id) if run.backfill})
        if len(ticks) + waiting > TICKS_MAX or self.max_parallel < 1:
            return refuse(
                "conflict", f"a job can have at most {TICKS_MAX} queued or running backfill runs"
            )
        given = dict(zip(self.ticks, self.environments, strict=False))
        dates = dict(zip(self.ticks, self.business_dates, strict=False))
        if ticks:
            result = BackfillResult(first=min(ticks), last=max(ticks))
            add_backfill(state, backfill_key(job.id, self.backfill_id), result)
        rows: list[Run] = []
        made = 0
        for tick in ticks:
            run = msgspec.structs.replace(
                new_run(
                    job,
                    self,
                    run_id=run_id(job.id, tick, f"backfill:{self.backfill_id}"),
                    nominal_time=tick,
                    trigger=Trigger.BACKFILL,
                ),
                by=self.by,
                backfill=self.backfill_id,
                business_date=dates.get(tick),
                max_parallel=self.max_parallel,
                fire_dependents=self.fire_dependents,
            )
            environment = run.environment | given.get(tick, {})
            run = msgspec.structs.replace(run, environment=environment)
            run = as_first_step(state, job, run, given.get(tick, {}))
            run = as_requested(state, with_values_from(state, run, self.by), self.by)
            runs = fan_out(state, job, with_wait(state, job, run))
            made += len(runs)
            rows += store_runs(state, runs, self)
        state.remember_key(key, self.backfill_id)
        return Outcome(made, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        ticks = self.ticks
        ends = f" from {iso_utc(ticks[0])} to {iso_utc(ticks[-1])}" if ticks else ""
        return job_audit(state, self.job_id, "job.backfill", f"{len(ticks)} scheduled times{ends}")

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        return (run for run in state.runs_of_job(self.job_id) if run.decided_at == self.at)


def runs_of_backfill(state: ClusterState, job_id: str, backfill_id: str) -> list[Run]:
    """Return the active runs of a backfill: those of its job, then those of downstream steps."""
    own = [run for run in state.runs_of_job(job_id) if run.backfill == backfill_id]
    key = backfill_key(job_id, backfill_id)
    steps = (it for it in state.open_runs.values() if key and it.inherited.backfill == key)
    return state.in_order(own) + [run for run in steps if not run.backfill]


def _refuse_unapproved(job: Job) -> Outcome[Never] | None:
    if job.spec.approver != "none" and GATES[Source.BACKFILL].approval == "refused":
        return refuse(
            "conflict", "a job that requires approval cannot be backfilled; start each run manually"
        )
    return None


class CancelBackfill(Command[int], frozen=True, kw_only=True, tag="CancelBackfill"):
    """Cancel a backfill's queued runs and, with `kill`, its running ones."""

    job_id: str
    backfill_id: str
    kill: bool = False
    spared_jobs: tuple[str, ...] = ()
    """IDs of the downstream jobs whose running runs continue despite `kill`."""

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Kill the backfill's queued runs, and running ones with `kill`; the value is the count."""
        rows: list[Run] = []
        ended = 0
        for run in runs_of_backfill(state, self.job_id, self.backfill_id):
            may_kill = self.kill and run.job_id not in self.spared_jobs
            if run.state is RunState.PENDING or may_kill:
                outcome = RequestKill(at=self.at, by=self.by, run_id=run.id).apply(state)
                rows += outcome.rows
                ended += 1
        return Outcome(ended, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return job_audit(state, self.job_id, "job.cancel-backfill", self.backfill_id)

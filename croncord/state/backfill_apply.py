# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for backfills, which run past scheduled times a few at a time."""

import msgspec

from croncord.domain.runs.gates import GATES, Source
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, backfill_key, run_id
from croncord.state.approval_rules import as_requested
from croncord.state.backfill_commands import Backfill, CancelBackfill
from croncord.state.commands import RequestKill
from croncord.state.endings import store_runs
from croncord.state.inheritance import as_first_step
from croncord.state.kills_apply import request_kill
from croncord.state.starting import for_each_node, new_run
from croncord.state.state import ClusterState, Outcome, refuse

TICKS_MAX = 1000
"""Maximum active backfill runs per job."""


def backfill(state: ClusterState, command: Backfill) -> Outcome:
    """Queue a run with a new ID per scheduled time and target; the value is their number."""
    job = state.jobs.get(command.job_id)
    if job is None:
        return refuse("not_found", "no such job")
    if job.spec.approver != "none" and GATES[Source.BACKFILL].approval == "refused":
        return refuse(
            "conflict",
            "a job that requires approval cannot be backfilled; start each run manually",
            before="each run of the job needs an approval: start them one by one",
        )
    key = f"{job.id}/backfill:{command.backfill_id}"
    if key in state.keys:
        return Outcome(0)
    ticks = dict.fromkeys(command.ticks)
    waiting = sum(1 for run in state.runs_of_job(job.id) if run.backfill)
    if len(ticks) + waiting > TICKS_MAX or command.max_parallel < 1:
        return refuse(
            "conflict",
            f"a job can have at most {TICKS_MAX} queued or running backfill runs",
            before=f"a job may have {TICKS_MAX} runs of backfills that wait or run",
        )
    given = dict(zip(command.ticks, command.environments, strict=False))
    rows: list[Run] = []
    made = 0
    for tick in ticks:
        run = msgspec.structs.replace(
            new_run(
                job,
                command,
                run_id=run_id(job.id, tick, f"backfill:{command.backfill_id}"),
                nominal_time=tick,
                trigger=Trigger.BACKFILL,
            ),
            by=command.by,
            backfill=command.backfill_id,
            max_parallel=command.max_parallel,
            fire_dependents=command.fire_dependents,
        )
        environment = run.environment | given.get(tick, {})
        run = msgspec.structs.replace(run, environment=environment)
        run = as_requested(state, as_first_step(state, job, run, given.get(tick, {})), command.by)
        runs = for_each_node(state, job, run)
        made += len(runs)
        rows += store_runs(state, runs, command)
    state.remember_key(key, command.backfill_id)
    return Outcome(made, rows=tuple(rows))


def runs_of_backfill(state: ClusterState, job_id: str, backfill_id: str) -> list[Run]:
    """Return the active runs of a backfill: those of its job, then those of downstream steps."""
    own = [run for run in state.runs_of_job(job_id) if run.backfill == backfill_id]
    key = backfill_key(job_id, backfill_id)
    steps = (it for it in state.open_runs.values() if key and it.inherited.backfill == key)
    return state.in_order(own) + [run for run in steps if not run.backfill]


def cancel_backfill(state: ClusterState, command: CancelBackfill) -> Outcome:
    """Kill the backfill's queued runs, and running ones with `kill`; the value is the count."""
    rows: list[Run] = []
    ended = 0
    for run in runs_of_backfill(state, command.job_id, command.backfill_id):
        if run.state is RunState.PENDING or command.kill:
            outcome = request_kill(state, RequestKill(at=command.at, by=command.by, run_id=run.id))
            rows += outcome.rows
            ended += 1
    return Outcome(ended, rows=tuple(rows))

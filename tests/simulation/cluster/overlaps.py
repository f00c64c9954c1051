"""Checks each `overlap` of a scheduled run against what the scripts really did."""

from collections import defaultdict
from collections.abc import Iterator

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.invariants import is_tick
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.queries import by_run, clocks_differ, has_own_lanes, jumped
from tests.simulation.cluster.rules import was_lost

Found = Iterator[tuple[str, str]]


def overlaps_are_real(scenario) -> Found:
    """An earlier script ran at the scheduled time and would have on time too, or its run waited on purpose."""
    # Not observable: after a clock jump, script times and due times cannot be compared.
    if jumped(scenario):
        return
    account, scripts = scenario.world.account, by_run(scenario)
    # Nodes report script times by their own clocks (reference/guarantees.md).
    margin = 4.0 if clocks_differ(scenario) else 1.0 if "chaos" in scenario.plan.faults else 0.1
    of_job: dict[str, list[Run]] = defaultdict(list)
    for run in account.seen.values():
        of_job[run.job_id].append(run)
    for verdict in account.verdicts:
        run = verdict.row
        if run.reason is not Reason.OVERLAP or not is_tick(run):
            continue
        per_node = has_own_lanes(account.definition_of(run).target)
        due = seconds(run.nominal_time)
        was_open = {other.id for other in verdict.others}
        # It was queued under another policy, so it met the other run at the time of the edit.
        before, after = account.first_definition_of(run), account.definition_of(run)
        was_edited = before.overlap != "skip" and after.overlap == "skip"
        if was_edited and any(it.id in run.detail and it.node for it in verdict.others):
            continue
        if not any(
            any(_overlaps(scenario, other, it, due, margin) for it in scripts.get(other.id, ()))
            or ((other.id in was_open or other.id in run.detail) and _may_wait(scenario, other))
            for other in of_job[run.job_id]
            if other.id != run.id and (not per_node or other.target == run.target)
        ):
            yield "false-overlap", f"no script was too long ({run.detail}): {told(run)}"


def _overlaps(scenario, run: Run, script: Witness, due: float, margin: float) -> bool:
    ended = scenario.ends_at if script.ended is None else script.ended
    on_time_end = seconds(run.nominal_time) + ended - script.began
    return script.began - margin <= due <= min(ended, on_time_end) + margin


def _may_wait(scenario, run: Run) -> bool:
    """Whether the job's own definition, or a request, lets the run start after its scheduled time."""
    account = scenario.world.account
    spec = account.definition_of(run)
    has_failed = any(it.state is not RunState.LOST for it in run.attempts)
    is_retried = has_failed or run.detail.startswith("no further attempt")
    # A wait for a retry, a lock or jitter counts as an overlap (reference/runs.md).
    waits = spec.locks or spec.jitter_seconds or is_retried or run.was_held
    return bool(waits) or not is_tick(run) or (was_lost(account, run) and bool(run.reconnected))


def deferred_runs_do_not_follow_long_scripts(scenario) -> Found:
    """A deferred run never starts after a script that would have overlapped it in any case."""
    # Not observable: the clocks differ by more than the margin below.
    if clocks_differ(scenario):
        return
    account, scripts = scenario.world.account, by_run(scenario)
    for run in account.seen.values():
        if not run.is_deferred or run.id not in scripts:
            continue
        due = seconds(run.nominal_time)
        for script in scenario.world.witnesses:
            other = account.seen[script.key.run_id]
            is_before = (other.job_id, other.target) == (run.job_id, run.target) and is_tick(other)
            # The script of a lost run can overlap with a newer run (jobs/concurrency.md).
            if not is_before or other.id == run.id or was_lost(account, other):
                continue
            if account.definition_of(other).overlap == "skip" and _overlaps(
                scenario, other, script, due, margin=-1.0
            ):
                yield "late", f"it overlapped {told(script)} and started later: {told(run)}"

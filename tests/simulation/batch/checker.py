"""Checks a batch history against the manual, without the product's code.

Each run record is first compared with what its script did. The other rules can then use both.
"""

from collections import defaultdict
from itertools import pairwise

from tests.simulation.batch.date_rules import check_backfills, check_date
from tests.simulation.batch.days import due_times
from tests.simulation.batch.group_rules import check_group
from tests.simulation.batch.history import (
    FAILURE,
    NO_RETRY,
    NOTHING,
    SKEW_SECONDS,
    SUCCESS_REASONS,
    BatchHistory,
    BatchJob,
    BatchRun,
)
from tests.simulation.batch.hold_rules import HOLDS, check_holds
from tests.simulation.batch.launches import Evidence, Launch
from tests.simulation.batch.wait_rules import (
    check_new_files,
    check_wait,
    check_warnings,
    may_lack_inputs,
)
from tests.simulation.batch.workflow_rules import check_workflow
from tests.simulation.workflow.checker import Report
from tests.simulation.workflow.history import Status

_STARTING_RESULTS = {
    "success": {"success"},
    "failure": {"failure"},
    "always": {"success", "failure", "nothing"},
}


def check(history: BatchHistory) -> Report:
    """Check the history of a simulation that has ended. The report counts each use of a rule."""
    seen = Evidence(history)
    for process in history.executions:
        seen.require(process.run_id in history.runs, "a process has a record", process)
    for job in history.jobs.values():
        _check_job(seen, job)
    workflows = defaultdict(list)
    for launch in dict.fromkeys(seen.launch_of.values()):
        workflows[launch.first.workflow].append(launch)
    for launches in workflows.values():
        check_workflow(seen, launches)
    for status in history.statuses:
        if status.state == "succeeded":
            _check_status(seen, status)
    return seen.report


def _check_job(seen: Evidence, job: BatchJob) -> None:
    for launch in seen.launches[job.name]:
        _check_launch(seen, launch)
    if job.after:
        _check_dependent(seen, job)
    elif job.after_end_seconds:
        _check_after_end(seen, job)
    elif not job.joined:
        _check_schedule(seen, job)
    check_backfills(seen, job)
    check_warnings(seen, job)
    if job.takes_new_files:
        check_new_files(seen, job)


def _check_launch(seen: Evidence, launch: Launch) -> None:
    for run in launch.runs:
        _check_exit_codes(seen, launch, run)
        check_date(seen, launch, run)
        for process in seen.processes[run.id]:
            slot = process.node if launch.job.nodes else process.item
            seen.require(slot == run.slot, "a script gets its item or node", process)
        if launch.job.awaited_job or launch.job.awaited_file:
            check_wait(seen, launch, run)
    check_holds(seen, launch)
    if launch.job.is_group:
        check_group(seen, launch)


def _check_exit_codes(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, codes = launch.job, [it.exit_code for it in seen.processes[run.id]]
    # An empty list succeeds without a script (reference/workflows.md).
    if run.state == "succeeded" and (run.slot or not job.takes_items):
        reasons = [SUCCESS_REASONS[it] for it in codes if it in SUCCESS_REASONS]
        is_repeated = run.attempt > 1 or _same_step(seen, launch)[0] is not launch
        is_repeated = is_repeated or _repeats_a_failed_date(seen, launch, run)
        # Missing work or inputs warn (jobs/retries.md, reference/workflows.md).
        may_warn = (is_repeated and NOTHING in codes) or may_lack_inputs(seen, job, run)
        is_right = run.reason in reasons or (reasons and may_warn and run.reason == "warning")
        seen.require(is_right, "a success matches its exit code", run)
        if FAILURE in codes and codes[-1] == NOTHING:
            seen.require(run.reason == "warning", "a retry that finds nothing warns", run)
    # The cluster acts on a lost run without knowing its exit code (reference/guarantees.md).
    if run.was_lost:
        return
    if run.state == "failed":
        seen.require({FAILURE, NO_RETRY} & {*codes[-1:]}, "a failure matches its exit code", run)
    if run.state == "missed" and run.reason not in ("wait_expired", *HOLDS):
        had_fault = seen.history.healthy_seconds(run.ended - 30, run.ended) < 29
        # Only an outage or a missing capability explains it (operate/troubleshooting-jobs.md).
        seen.require(had_fault or job.needs_containers, "waiting is no misfire", run)
    seen.require(not SUCCESS_REASONS.keys() & codes[:-1], "finished work is not repeated", run)
    if job.retries and NO_RETRY in codes:
        seen.require(NO_RETRY not in codes[:-1], "no_retry ends a run", run)
    seen.count("retried members", job.is_group and len(codes) > 1)


def _repeats_a_failed_date(seen: Evidence, launch: Launch, run: BatchRun) -> bool:
    """Whether a user has asked for a date again, on which the same work was left undone."""
    if run.trigger not in ("manual", "backfill", "after"):
        return False
    return any(
        (it.business_date, it.slot) == (run.business_date, run.slot)
        and it.created < run.ended
        and (it.state in ("failed", "missed", "skipped") or it.was_lost)
        for other in seen.launches[launch.job.name]
        for it in other.runs
    )


def _steps_after(seen: Evidence, job: BatchJob, upstream: Launch) -> list[Launch]:
    steps = seen.launches[job.name]
    return [it for it in steps if seen.launch_of.get(it.first.upstream) is upstream]


def _check_dependent(seen: Evidence, job: BatchJob) -> None:
    starting = _STARTING_RESULTS[job.after_on]
    for upstream in seen.launches[job.after]:
        steps = [it for it in _steps_after(seen, job, upstream) if not it.first.rerun_of]
        subject = f"{job.name} after {upstream}"
        # A loss is a failure until the real result replaces it (reference/workflows.md).
        if not upstream.has_loss or job.after_on == "success":
            seen.require(len(steps) <= 1, "a dependent starts at most once", subject)
        if upstream.has_loss:
            if upstream.result == job.after_on == "success" and not _was_superseded(seen, upstream):
                has_step = any(_steps_after(seen, job, it) for it in _same_step(seen, upstream))
                seen.require(has_step, "a dependent follows a late success", subject)
            continue
        ended = max((it.ended for it in upstream.processes), default=0)
        for process in (it for step in steps for it in step.processes):
            seen.require(process.began >= ended, "a dependent starts after the end", subject)
        if upstream.is_omitted:  # `check_workflow` knows why
            continue
        if upstream.result not in starting:
            has_run = any(it.processes for it in steps)
            seen.require(not has_run, f"no dependent after {upstream.result}", subject)
        elif upstream.previous is None or upstream.previous.result not in starting:
            seen.require(
                # An outdated run starts no further steps (reference/workflows.md).
                steps or _was_superseded(seen, upstream),
                f"a dependent follows {upstream.result}",
                subject,
            )


def _check_after_end(seen: Evidence, job: BatchJob) -> None:
    history, delay = seen.history, job.after_end_seconds
    launches = [it for it in seen.launches[job.name] if it.is_scheduled]
    # An edit replaces a waiting run, which starts no new delay.
    kept = [
        it
        for it in launches
        if not all(run.reason == "replaced" for run in it.runs) or it.processes
    ]
    for before, launch in pairwise(kept):
        # Not observable: a late result replaces the time at which the run ended as lost.
        if launch.processes and not before.has_loss:
            began = launch.processes[0].began
            was_resumed = history.was_paused(job.name, before.ended, began)
            # A resume ends the delay (reference/schedules.md).
            due = before.ended + (0 if was_resumed else delay)
            seen.require(began >= due - SKEW_SECONDS, "@after-end is not early", launch)
            seen.count("@after-end groups", job.is_group)
    dues = [history.schedules_began, *(it.ended + delay for it in launches)]
    starts = [*(it.first.created for it in launches), history.schedules_ended]
    for due, start in zip(dues, starts, strict=True):
        resumes = [
            it.ended for it in history.pauses if it.job in ("", job.name) and it.began < start
        ]
        late_report = delay - history.healthy_seconds(due - delay, due)
        is_alive = seen.is_prompt(max([due, *resumes]), start, 3 + late_report)
        seen.require(is_alive, "@after-end continues", f"{job.name}, due at {due:.1f}")


def _check_schedule(seen: Evidence, job: BatchJob) -> None:
    launches = [it for it in seen.launches[job.name] if it.is_scheduled]
    times = sorted(it.first.nominal_time for it in launches)
    due = dict(due_times(seen.history, job.day_rule)) if job.day_rule else dict.fromkeys(job.times)
    seen.count("schedules that a holiday change moved", any(due.values()))
    is_complete = times == sorted(due)
    subject = f"{job.name} {job.day_rule}: {times} instead of {sorted(due)}"
    seen.require(is_complete, "one launch for each scheduled time", subject)
    for launch in launches:
        if job.day_rule and not job.awaited_job:
            began = [
                it.began + SKEW_SECONDS >= launch.first.nominal_time for it in launch.processes
            ]
            # A lost run may never have started (reference/guarantees.md).
            seen.require(began == [True] or launch.has_loss, "a business day's run starts", launch)


def _check_status(seen: Evidence, status: Status) -> None:
    if status.of == "workflow":
        launches = _same_step(seen, seen.launch_of[seen.history.runs[status.run_id].workflow])
        is_true = any(_is_workflow_done(seen, it, status.answered) for it in launches)
    else:
        launches = _same_step(seen, seen.launch_of[status.run_id])
        is_true = any(_is_done(it, status.answered) for it in launches)
    seen.require(is_true, f"a succeeded {status.of} status is true", status)


def _same_step(seen: Evidence, launch: Launch) -> list[Launch]:
    """Return the launches of the same job in the same workflow run."""
    return [
        it for it in seen.launches[launch.job.name] if it.first.workflow == launch.first.workflow
    ]


def _was_superseded(seen: Evidence, launch: Launch) -> bool:
    """Whether this step or an earlier one was repeated before the cluster knew its result."""
    names = {it.name for it in seen.history.with_upstream(launch.job.name)}
    steps = (it for name in names for it in seen.launches[name])
    own = [it for it in steps if it.first.workflow == launch.first.workflow]
    # The launches that it follows are the newest of their jobs that it could have known.
    inputs = {it.job.name: it for it in own if it.first.created <= launch.first.created}
    step = launch
    while step is not None:
        inputs[step.job.name] = step
        step = seen.launch_of.get(step.first.upstream)
    later = (
        it.first.created
        for it in own
        if it.job.name in inputs and it.first.created > inputs[it.job.name].first.created
    )
    return any(seen.is_prompt(launch.ended, it, 0) for it in later)


def _is_done(launch: Launch, time: float) -> bool:
    # A group does not wait for the script of a lost run (reference/workflows.md).
    lost = {it.id for it in launch.runs if it.was_lost}
    ends = (it.ended for it in launch.processes if it.run_id not in lost)
    has_ended = max(ends, default=launch.first.created - SKEW_SECONDS) <= time
    return has_ended and launch.result in ("success", "nothing")


def _is_workflow_done(seen: Evidence, launch: Launch, time: float) -> bool:
    jobs = (it for it in seen.history.jobs.values() if it.after == launch.job.name)
    return _is_done(launch, time) and all(
        any(_is_workflow_done(seen, step, time) for step in _steps_after(seen, job, launch))
        for job in jobs
        if launch.result in _STARTING_RESULTS[job.after_on]
    )

"""Checks that runs wait for their jobs and files, and no longer than that."""

from collections import Counter
from datetime import date, timedelta
from fnmatch import fnmatchcase

from tests.simulation.batch.completion import has_gap, has_succeeded, is_settled
from tests.simulation.batch.days import shift
from tests.simulation.batch.history import (
    SKEW_SECONDS,
    STEADY_SECONDS,
    BatchJob,
    BatchRun,
    File,
    Process,
)
from tests.simulation.batch.jobs import DATED_FILE
from tests.simulation.batch.launches import LAUNCH_SECONDS, Evidence, Launch

_FILE_SECONDS = 13
"""Two checks that are five seconds apart, and the report."""
_LATE_WAIT_SECONDS = 30 + STEADY_SECONDS
"""A wait that begins after its limit still has the time to find what is there."""


def check_wait(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, request = launch.job, seen.manual_request(launch)
    ended = run.wait_ended or run.ended
    # A user can start a run without its wait (workflows/waiting.md).
    if ended is None or (request and not request.waits):
        return
    deadline = (run.nominal_time if launch.is_scheduled else run.created) + job.wait_seconds
    if run.reason == "wait_expired":
        state = {"miss": "missed", "skip": "skipped"}.get(job.wait_expired)
        is_right = run.state == state and ended >= deadline - SKEW_SECONDS
        seen.require(is_right, f"expiry with {job.wait_expired}", run)
    for release in seen.requests(launch, "release"):
        if release.result == "accepted" and seen.launch_of[release.subject] is launch:
            seen.require(ended <= release.answered + SKEW_SECONDS, "a release ends the wait", run)
    _check_durations(seen, launch, run)
    _check_start(seen, launch, run, deadline)


def _check_durations(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, waits = launch.job, seen.history.waits.get(run.id, {})
    for began, ended in waits.items():
        deadline = (run.nominal_time if launch.is_scheduled else began) + job.wait_seconds
        if began >= deadline - SKEW_SECONDS:
            deadline = began + _LATE_WAIT_SECONDS
        is_limited = seen.is_prompt(deadline, ended, 4)
        seen.require(is_limited, "a wait ends at its limit", run)
        # A new file goes to only one run; `check_new_files` checks that none is left.
        if not job.takes_new_files:
            _check_not_late(seen, job, run, began, ended)
    seen.count("waits for a job that began again", len(waits) > 1 and not job.awaited_file)
    seen.count("waits for a changed file", len(waits) > 1 and job.awaited_file == DATED_FILE)


def _check_start(seen: Evidence, launch: Launch, run: BatchRun, deadline: float) -> None:
    job, releases = launch.job, seen.requests(launch, "release")
    if run.state == "succeeded" and run.wait_end == "expired":
        seen.require(run.reason, "an expired wait warns", run)
    for process in seen.processes[run.id][:1]:
        if run.wait_end == "expired":
            is_due = job.wait_expired == "run" and process.began >= deadline - SKEW_SECONDS
            seen.require(is_due, "expiry with run", run)
        # A released run is not checked (reference/workflows.md).
        elif not any(it.sent < process.began for it in releases):
            _check_not_early(seen, job, run, process)


def _check_not_early(seen: Evidence, job: BatchJob, run: BatchRun, process: Process) -> None:
    """Check the conditions at the start. Only the time that a launch takes is tolerated."""
    tenths = range(int(10 * (process.began + SKEW_SECONDS)), int(10 * run.created) - 1, -1)
    times = [it / 10 for it in tenths]
    recent = [it for it in times if seen.is_prompt(it, process.began, LAUNCH_SECONDS)]
    if day := _awaited_date(seen, job, run):
        name = job.awaited_job
        done = [it for it in times if has_succeeded(seen, name, day, it) is not False]
        seen.require(done, "no start before the awaited job", run)
        complete = [it for it in done if is_settled(seen, name, day, it) is not False]
        seen.require(complete or not done, "a date is complete when all upstream is", run)
        seen.require(not complete or complete[0] in recent, "awaited jobs hold at launch", run)
        if run.state == "succeeded" and has_gap(seen, name, day, process.began):
            seen.require(run.reason, "a date with a failed time warns", run)
        seen.count("waits for the job's own previous date", name == job.name)
        seen.count("waits for upstream jobs", len(complete) < len(done))
        seen.count("waits for the previous business day", job.awaits_previous)
        seen.count("waits for a group", seen.history.jobs[name].is_group)
    if job.awaited_file:
        received = (process.node, process.file)
        steady = [
            time
            for time in times
            if any((it.node, it.path) == received for it in _steady_files(seen, job, run, time))
        ]
        seen.require(steady, "no start before the file is steady", process)
        seen.require(not steady or steady[0] in recent, "files hold at launch", process)


def _check_not_late(
    seen: Evidence, job: BatchJob, run: BatchRun, began: float, ended: float
) -> None:
    met_seconds, limit = 0.0, _FILE_SECONDS if job.awaited_file else 3
    day = _awaited_date(seen, job, run)
    for time in range(int(began) + 1, int(ended)):
        has_job = not day or all(
            it(seen, job.awaited_job, day, time) for it in (has_succeeded, is_settled)
        )
        has_file = not job.awaited_file or _steady_files(seen, job, run, time)
        healthy = seen.history.healthy_seconds(time, time + 1)
        met_seconds = met_seconds + healthy if has_job and has_file and healthy else 0
        if met_seconds > limit:
            break
    seen.require(met_seconds <= limit, "a wait ends once all is met", run)


def _steady_files(seen: Evidence, job: BatchJob, run: BatchRun, time: float) -> list[File]:
    pattern = job.awaited_file.format(date=run.business_date)
    files = (it for it in seen.history.files if not job.nodes or it.node == run.slot)
    steady = (it for it in files if it.complete + STEADY_SECONDS <= time < it.removed)
    return [it for it in steady if fnmatchcase(it.path, pattern)]


def _awaited_date(seen: Evidence, job: BatchJob, run: BatchRun) -> date | None:
    """Return None without a condition on a job, or for the first date of one on the job itself."""
    if job.awaited_job == job.name:
        known = (it.first for it in seen.launches[job.name] if it.first.created <= run.created)
        is_first = all(it.business_date >= run.business_date for it in known)
        # The first date starts without a previous one (reference/workflows.md).
        return None if is_first else run.business_date - timedelta(days=1)
    if job.awaited_job and job.awaits_previous:
        return shift(run.business_date, -1, seen.history.holidays_at(run.created))
    return run.business_date if job.awaited_job else None


def may_lack_inputs(seen: Evidence, job: BatchJob, run: BatchRun) -> bool:
    day = _awaited_date(seen, job, run)
    is_whole = not day or has_gap(seen, job.awaited_job, day, run.ended) is False
    return run.wait_end == "expired" or not is_whole


def check_warnings(seen: Evidence, job: BatchJob) -> None:
    """Saving must warn if a scheduled run's wait expires before the awaited date can be complete."""
    if not job.awaited_job or job.awaits_previous:
        return
    upstream = seen.history.with_upstream(job.awaited_job)
    if any(it.has_blackouts for it in (job, *upstream)):  # they take away scheduled times
        return
    if any(
        later > time + job.wait_seconds and it.zone.date_at(later) == job.zone.date_at(time)
        for time in job.times
        for it in upstream
        for later in it.times
    ):
        warns = any(job.awaited_job in it for it in seen.history.warnings[job.name])
        seen.require(warns, "saving warns about a hopeless wait", job.name)


def check_new_files(seen: Evidence, job: BatchJob) -> None:
    launches = [it for it in seen.launches[job.name] if not it.first.rerun_of]
    given = Counter(
        path for it in launches for path in {each.file for each in it.processes} if path
    )
    for path, number in given.items():
        seen.require(number == 1, "a new file starts one run", path)
    # Not observable unless the last run waited long enough to find every file.
    last = launches[-1].first
    if (
        last.ended is None
        or last.wait_ended
        or seen.is_prompt(last.created, last.ended, _FILE_SECONDS)
    ):
        return
    processed = {each.file for it in seen.launches[job.name] for each in it.processes}
    missing = {
        it.path for it in _steady_files(seen, job, last, last.ended - _FILE_SECONDS)
    } - processed
    unstarted = [it for it in launches if it.first.wait_ended and not it.processes]
    # A killed or lost run, or a group, keeps its file for a rerun (workflows/waiting.md).
    excused = sum(job.is_group or it.first.state not in ("skipped", "missed") for it in unstarted)
    seen.require(len(missing) <= excused, "no new file is left out", sorted(missing))

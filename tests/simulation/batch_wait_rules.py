"""Checks that runs wait for their jobs and files, and no longer than that."""

from collections import Counter
from datetime import date
from fnmatch import fnmatchcase

from tests.simulation.batch_days import shift
from tests.simulation.batch_history import (
    SKEW_SECONDS,
    STEADY_SECONDS,
    BatchJob,
    BatchRun,
    File,
    business_date,
)
from tests.simulation.batch_launches import Evidence, Launch

_FILE_SECONDS = 13
"""Two checks that are five seconds apart, and the report."""


def check_wait(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, request = launch.job, seen.manual_request(launch)
    ended = run.wait_ended or run.ended
    if ended is None or (request and not request.waits):
        return
    deadline = (run.nominal_time if launch.is_scheduled else run.created) + job.wait_seconds
    if run.reason == "wait_expired":
        state = {"miss": "missed", "skip": "skipped"}.get(job.wait_expired)
        is_right = run.state == state and ended >= deadline - SKEW_SECONDS
        seen.require(is_right, f"expiry with {job.wait_expired}", run)
    if run.wait_ended or not job.is_group:
        is_limited = seen.is_prompt(max(deadline, run.created), ended, 4)
        seen.require(is_limited, "a wait ends at its limit", run)
    releases = seen.requests(launch, "release")
    for release in releases:
        if release.result == "accepted" and seen.launch_of[release.subject] is launch:
            seen.require(ended <= release.answered + SKEW_SECONDS, "a release ends the wait", run)
    if not job.takes_new_files:
        _check_not_late(seen, job, run, ended)
    for process in seen.processes[run.id]:
        if job.wait_expired == "run" and process.began >= deadline - SKEW_SECONDS:
            seen.count("expiry with run", ended >= deadline - SKEW_SECONDS)
        elif not any(it.sent < process.began for it in releases):
            _check_not_early(seen, job, run, process)


def _check_not_early(seen: Evidence, job: BatchJob, run: BatchRun, process) -> None:
    if job.awaited_job:
        ends = (it.ended for it in seen.launches[job.awaited_job])
        times = [
            run.created,
            process.began,
            *(it for it in ends if run.created < it < process.began),
        ]
        was_met = any(
            _is_job_done(seen, job, run, it + skew) is not False
            for it in times
            for skew in (0, SKEW_SECONDS)
        )
        seen.require(was_met, "no start before the awaited job", run)
        seen.count("waits for the previous business day", job.awaits_previous)
        seen.count("waits for a group", seen.history.jobs[job.awaited_job].is_group)
    if job.awaited_file:
        files = _steady_files(seen, job, run, process.began)
        is_there = (process.node, process.file) in {(it.node, it.path) for it in files}
        seen.require(is_there, "no start before the file is steady", process)


def _check_not_late(seen: Evidence, job: BatchJob, run: BatchRun, ended: float) -> None:
    met_seconds, limit = 0.0, _FILE_SECONDS if job.awaited_file else 3
    for time in range(int(run.created) + 1, int(ended)):
        has_job = not job.awaited_job or _is_job_done(seen, job, run, time)
        has_file = not job.awaited_file or _steady_files(seen, job, run, time)
        healthy = seen.history.healthy_seconds(time, time + 1)
        met_seconds = met_seconds + healthy if has_job and has_file and healthy else 0
        if met_seconds > limit:
            break
    seen.require(met_seconds <= limit, "a wait ends once all is met", run)


def _steady_files(seen: Evidence, job: BatchJob, run: BatchRun, time: float) -> list[File]:
    pattern = job.awaited_file.format(date=run.business_date)
    files = (it for it in seen.history.files if not job.nodes or it.node == run.slot)
    return [
        it for it in files if fnmatchcase(it.path, pattern) and it.complete + STEADY_SECONDS <= time
    ]


def _is_job_done(seen: Evidence, job: BatchJob, run: BatchRun, time: float) -> bool | None:
    """Whether the awaited job has succeeded for the run's date; None if a lost run leaves it open."""
    day: date = run.business_date
    if job.awaits_previous:
        day = shift(day, -1, seen.history.holidays_at(run.created))
    upstream = seen.history.jobs[job.awaited_job]
    if any(it > time and business_date(it) == day for it in upstream.times):
        return False
    dated = (it for it in seen.launches[upstream.name] if it.first.business_date == day)
    launches = [it for it in dated if it.first.created <= time]
    if any(it.has_loss for it in launches):
        return None
    if any(it.ended > time for it in launches):
        return False
    is_done, last_scheduled = False, float("-inf")
    for launch in launches:
        is_unneeded = all(
            it.state == "skipped" and it.reason in ("overlap", "replaced", "queue_full")
            for it in launch.runs
        )
        nominal_time = launch.first.nominal_time
        if launch.result != "nothing" and not is_unneeded and nominal_time >= last_scheduled:
            is_done = launch.result == "success"
            if seen.history.runs[launch.first.workflow].trigger != "manual":
                last_scheduled = nominal_time
    return is_done


def check_new_files(seen: Evidence, job: BatchJob) -> None:
    launches = [it for it in seen.launches[job.name] if not it.first.rerun_of]
    given = Counter(
        path for it in launches for path in {each.file for each in it.processes} if path
    )
    for path, number in given.items():
        seen.require(number == 1, "a new file starts one run", path)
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
    excused = sum(job.is_group or it.first.state not in ("skipped", "missed") for it in unstarted)
    seen.require(len(missing) <= excused, "no new file is left out", sorted(missing))

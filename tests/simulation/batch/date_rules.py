"""Checks the business date that each script got, and the order of the runs for several dates."""

from collections import defaultdict
from datetime import date
from itertools import pairwise

from tests.simulation.batch.history import SKEW_SECONDS, BatchJob, BatchRun, Zone
from tests.simulation.batch.launches import Evidence, Launch


def check_date(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, request = launch.job, seen.manual_request(launch)
    if request and request.business_date:
        seen.require(
            run.reason not in ("overlap", "replaced"), "a run for a given date queues", run
        )
    rule, days = _expected_dates(seen, launch, run)
    for process in seen.processes[run.id]:
        day = process.business_date
        seen.require(day == run.business_date and day in days, rule, process)
        seen.count("runs after their business date", day < job.zone.date_at(process.began))
        seen.count("dates of another time zone", day != Zone().date_at(run.nominal_time))


def _expected_dates(seen: Evidence, launch: Launch, run: BatchRun) -> tuple[str, set[date]]:
    job, request = launch.job, seen.manual_request(launch)
    if source := run.rerun_of or run.upstream:
        return "a step or rerun keeps the date", {seen.history.runs[source].business_date}
    if request:
        return "a given date is kept", {request.business_date}
    if job.takes_new_files and run.wait_ended:
        times = (
            run.wait_ended - SKEW_SECONDS,
            max(run.wait_ended, run.nominal_time) + SKEW_SECONDS,
        )
        found = {*map(job.zone.date_at, times)}
        seen.count("files found on a later date", job.zone.date_at(run.created) not in found)
        return "the date is that of the file", found
    return "the date is that of the schedule's zone", {job.zone.date_at(run.nominal_time)}


def check_backfills(seen: Evidence, job: BatchJob) -> None:
    backfills = defaultdict(list)
    for launch in seen.launches[job.name]:
        # A lost run frees its place, whenever its script starts (jobs/concurrency.md).
        if seen.source(launch) == "backfill" and not launch.has_loss:
            backfills[launch.first.created].append(launch)
    for launches in backfills.values():
        launches.sort(key=lambda it: it.first.nominal_time)
        for earlier, later in pairwise(launches):
            began = min([earlier.ended, *(it.began for it in earlier.processes)])
            for process in later.processes[:1]:
                seen.require(began <= process.began, "a backfill keeps the order", later)
                seen.count("backfills that wait", job.awaited_job or job.awaited_file)

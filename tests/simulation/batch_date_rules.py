"""Checks the business date that each script got, and the order of the runs for several dates."""

from collections import defaultdict
from datetime import date
from itertools import pairwise

from tests.simulation.batch_history import SKEW_SECONDS, BatchJob, BatchRun, Zone
from tests.simulation.batch_launches import Evidence, Launch


def check_date(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    job, request = launch.job, seen.manual_request(launch)
    if request and request.business_date and job.overlap == "skip":
        seen.require(run.reason != "overlap", "a run for a given date queues", run)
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
    if job.takes_new_files and any(it.file for it in launch.processes):
        found = {job.zone.date_at(run.wait_ended + it) for it in (-SKEW_SECONDS, SKEW_SECONDS)}
        seen.count("files found on a later date", job.zone.date_at(run.created) not in found)
        return "the date is that of the file", found
    return "the date is that of the schedule's zone", {job.zone.date_at(run.nominal_time)}


def check_backfills(seen: Evidence, job: BatchJob) -> None:
    backfills = defaultdict(list)
    for launch in seen.launches[job.name]:
        if seen.source(launch) == "backfill" and launch.processes and not launch.has_loss:
            backfills[launch.first.created].append(launch)
    for launches in backfills.values():
        launches.sort(key=lambda it: it.first.nominal_time)
        for earlier, later in pairwise(launches):
            if not seen.requests(later, "release"):
                is_ordered = earlier.processes[0].began <= later.processes[0].began
                seen.require(is_ordered, "a backfill keeps the order", later)

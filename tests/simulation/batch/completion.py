"""Decides from the history whether an awaited job's date was complete at some time.

Each answer is True, False, or None if the history leaves it open, as after a lost run.
"""

from datetime import date

from tests.simulation.batch.history import SKEW_SECONDS, BatchJob
from tests.simulation.batch.launches import FAILED, Evidence, Launch


def has_succeeded(seen: Evidence, name: str, day: date, time: float) -> bool | None:
    """Whether the job itself has succeeded for the date, and has no run to come."""
    job = seen.history.jobs[name]
    launches = _launches(seen, job, day, time)
    if _is_due(job, day, time, launches):
        return False
    if any(it.has_loss for it in launches):
        return None
    if any(it.ended > time for it in launches):
        return False
    is_done, last_scheduled = False, float("-inf")
    for launch in launches:
        # These skips do not count for the date (reference/workflows.md).
        is_unneeded = all(
            it.state == "skipped" and it.reason in ("overlap", "replaced", "queue_full", "calendar")
            for it in launch.runs
        )
        nominal_time = launch.first.nominal_time
        if launch.result != "nothing" and not is_unneeded and nominal_time >= last_scheduled:
            is_done = launch.result == "success"
            if seen.history.runs[launch.first.workflow].trigger != "manual":
                last_scheduled = nominal_time
    return is_done


def is_settled(seen: Evidence, name: str, day: date, time: float) -> bool | None:
    """Whether neither the job nor any job upstream of it is active, due or failed for the date."""
    answers = {_is_job_settled(seen, it, day, time) for it in seen.history.with_upstream(name)}
    return next(it for it in (False, None, True) if it in answers)


def has_gap(seen: Evidence, name: str, day: date, time: float) -> bool | None:
    """Whether a scheduled time of the date had failed, and no user had done anything about it."""
    jobs = seen.history.with_upstream(name)
    launches = [it for job in jobs for it in _launches(seen, job, day, time)]
    if all(run.state == "succeeded" and not run.was_lost for it in launches for run in it.runs):
        return False
    # Not observable: when a late result or a user's repair closed the gap.
    if any(it.has_loss or seen.source(it) not in ("schedule", "step") for it in launches):
        return None
    failed = (it for it in launches if it.job.name == name and not it.job.is_group)
    return any(it.first.state in FAILED for it in failed) or None


def _is_job_settled(seen: Evidence, job: BatchJob, day: date, time: float) -> bool | None:
    launches = _launches(seen, job, day, time)
    if _is_due(job, day, time, launches):
        return False
    if any(it.has_loss for it in launches):
        return None
    if any(it.ended > time for it in launches):
        return False
    runs = [run for it in launches for run in it.runs]
    repeated = {it.rerun_of for it in runs}
    problems = [it for it in runs if it.state != "succeeded" and it.id not in repeated]
    ended = [it for it in seen.launches[job.name] if it.first.created <= time]
    for run in problems:
        later = (it for it in ended if it.ended >= run.ended - SKEW_SECONDS)
        may_be_closed = any(
            each.state == "succeeded" and (each.slot == run.slot or job.takes_items)
            for it in later
            for each in it.runs
        )
        is_tolerated = seen.launch_of[run.id].result == "success"
        # A repaired or tolerated failure does not hold the date (workflows/waiting.md).
        if run.state in FAILED and not may_be_closed and not is_tolerated:
            return False
    # Only `end_at` keeps a daily time of an earlier date from recurring on this one.
    is_early = any(it > time and job.zone.date_at(it) < day for it in job.times)
    return None if problems or is_early else True


def _is_due(job: BatchJob, day: date, time: float, launches: list[Launch]) -> bool:
    """Whether a time is still to come. The leader decides on it, and may skip it, a second early."""
    decided = {it.first.nominal_time for it in launches if it.is_scheduled}
    return any(it > time and job.zone.date_at(it) == day for it in {*job.times} - decided)


def _launches(seen: Evidence, job: BatchJob, day: date, time: float) -> list[Launch]:
    dated = (it for it in seen.launches[job.name] if it.first.business_date == day)
    return [it for it in dated if it.first.created <= time]

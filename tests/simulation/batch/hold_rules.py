"""Checks that pauses and blackouts keep scripts from starting, and discard no run that exists."""

from tests.simulation.batch.history import SKEW_SECONDS, BatchJob, BatchRun, Hold
from tests.simulation.batch.launches import LAUNCH_SECONDS, Evidence, Launch

HOLDS = ("paused", "cluster_paused", "calendar")
_PLANNED_AHEAD_SECONDS = 1 + SKEW_SECONDS


def check_holds(seen: Evidence, launch: Launch) -> None:
    for kind, holds in (("pause", pauses_of(seen, launch)), ("blackout", _blackouts(seen, launch))):
        for hold in holds:
            _check_hold(seen, launch, kind, hold)
    for run in launch.runs:
        if run.state == "skipped" and run.reason in HOLDS:
            _check_skip(seen, launch, run)
        if run.state == "missed" and run.reason == "wait_expired":
            seen.require(_is_listed_or_done(seen, launch.job, run), "an expiry stays open", run)
        if run.state == "missed" and run.reason in HOLDS:
            is_reported = _is_listed_or_done(seen, launch.job, run)
            seen.require(is_reported and _cannot_continue(seen, run), "a held run continues", run)


def pauses_of(seen: Evidence, launch: Launch) -> list[Hold]:
    subjects = {
        "schedule": ("", launch.job.name),
        "step": ("", launch.job.name),
        "backfill step": (launch.job.name,),
    }
    return [it for it in seen.history.pauses if it.job in subjects.get(seen.source(launch), ())]


def _blackouts(seen: Evidence, launch: Launch) -> list[Hold]:
    applies = launch.job.has_blackouts and seen.source(launch) in ("schedule", "step")
    return seen.history.blackouts if applies else []


def _check_hold(seen: Evidence, launch: Launch, kind: str, hold: Hold) -> None:
    for process in launch.processes:
        if launch.first.created < hold.lifted and hold.confirmed < process.began:
            # A claimed run is running, and a pause lets it continue (jobs/pausing.md).
            was_launching = seen.is_prompt(hold.confirmed, process.began, LAUNCH_SECONDS)
            is_after = process.began >= hold.lifted - SKEW_SECONDS
            seen.require(was_launching or is_after, f"no start during a {kind}", process)
            seen.count(f"runs that continued after a {kind}", is_after)
            seen.count(
                f"rollouts that a {kind} interrupted", launch.processes[0].began < hold.began
            )
    times = (launch.first.created, launch.first.nominal_time)
    is_inside = all(hold.confirmed + SKEW_SECONDS < it < hold.lifted - SKEW_SECONDS for it in times)
    # An `@after-end` run is postponed instead (reference/schedules.md).
    if launch.is_scheduled and is_inside and not launch.job.after_end_seconds:
        seen.require(not launch.processes, f"a time in a {kind} is skipped", launch)


def _check_skip(seen: Evidence, launch: Launch, run: BatchRun) -> None:
    """Only a run whose trigger came during a pause or blackout may be skipped for it."""
    if run.reason == "calendar":
        kind, holds = "blackout", _blackouts(seen, launch)
    else:
        kind = "pause"
        holds = [it for it in pauses_of(seen, launch) if launch.is_scheduled or it.job]
    times = (run.created, run.nominal_time) if launch.is_scheduled else (run.created,)
    # A command can be committed long after its time if there are faults.
    is_new = any(
        time <= it.ended + SKEW_SECONDS and seen.is_prompt(time, it.began, _PLANNED_AHEAD_SECONDS)
        for it in holds
        for time in times
    )
    seen.require(is_new and not launch.processes, f"a {kind} discards no run", run)


def _cannot_continue(seen: Evidence, run: BatchRun) -> bool:
    """Whether a user has edited the job, or has declared a blackout beyond its end date."""
    # Both end a held run as an open failure (jobs/pausing.md).
    kind = "freeze" if run.reason == "calendar" else "edit"
    requests = (it for it in seen.history.requests if it.kind == kind and it.job in ("", run.job))
    return any(it.sent <= run.ended + SKEW_SECONDS for it in requests)


def _is_listed_or_done(seen: Evidence, job: BatchJob, run: BatchRun) -> bool:
    runs = seen.history.runs
    listed = [runs[it] for it in seen.history.open_failures if runs[it].job == job.name]
    later = (it for it in seen.launches[job.name] if it.ended >= run.ended)
    done = [it for launch in later for it in launch.runs if it.state == "succeeded"]
    return any(it.business_date == run.business_date for it in (*listed, *done))

"""A cluster in use, of any size: many jobs with history, a long queue and a wide workflow."""

import random
from datetime import timedelta

from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Dependency
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.features.calendars.operations import CalendarDefinition
from croncord.features.calendars.service import CalendarService
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN
from tests.support.builders import put_finished

SCRIPT = "#!/bin/sh\n" + "pg_dump --format=custom customers | gzip > /backups/customers.gz\n" * 31
QUEUED_JOBS = 10


async def populate(backend, *, jobs, queued, steps, hours):
    """Write straight into the state and the run history; returns the workflow run's id.

    Of the jobs, 60 % run daily, 30 % hourly and 10 % every quarter of an hour. They have the run
    records of the last `hours`. The `queued` runs wait for a lock.
    """
    services, state = backend.services, backend.replica.state
    await services.get(CalendarService).put(
        ADMIN, CalendarDefinition(calendar="holidays", body={"dates": ["02-29"]})
    )
    await services.get(SecretService).put(
        ADMIN, SecretDefinition(secret="PASSWORD", body={"value": "secret"})
    )
    await backend.job("job-00000", script=SCRIPT, calendars=["holidays"], secrets=["PASSWORD"])
    first, now = state.job_named("job-00000"), backend.clock.now()
    chance, records = random.Random(34), []
    for number in range(1, jobs):
        job = _add_job(state, first, f"job-{number:05}", now, **_fields(number, chance))
        for due in Timetable(job, {}).after(now - timedelta(hours=hours)):
            if due >= now:
                break
            failed = chance.random() < 0.03
            records.append(row(job, due, RunState.FAILED if failed else RunState.SUCCEEDED, None))
            put_finished(state, records[-1])
    _queue(state, first, queued, now)
    workflow = _workflow(state, first, steps, now)
    backend.run_history.put(records + workflow)
    await backend.run_history.flush()
    return workflow[0].id


def _fields(number, chance):
    minute, hour = chance.choice([0, chance.randrange(60)]), chance.randrange(24)
    schedule = f"{minute} {hour} * * *"
    if number % 10 >= 6:
        schedule = f"{minute} * * * *" if number % 10 < 9 else "*/15 * * * *"
    fields = {"schedule": (schedule,), "tags": (f"team{number // 10 % 5}", "prod")}
    return fields | ({"calendars": ()} if number % 7 else {})


def _add_job(state, first, name, now, **fields):
    spec = replace(first.spec, name=name, script=f"{SCRIPT}# {name}\n", **fields)
    job_id = f"{len(state.jobs):016x}"
    due = Timetable.if_saved(spec, None, {}, first.anchor, job_id).first_after(now)
    job = replace(first, id=job_id, spec=spec, next_due=due)
    state.put_job(job)
    state.put_version(job)
    return job


def _queue(state, first, count, now):
    for number in range(QUEUED_JOBS):
        job = _add_job(state, first, f"queued-{number}", now, locks=("db",), overlap="allow")
        for age in range(count // QUEUED_JOBS):
            run = row(job, now - timedelta(minutes=5 + age), RunState.PENDING, None)
            unstarted = {"claimed_at": None, "started_at": None, "finished_at": None}
            run = replace(run, trigger=Trigger.MANUAL, locks=("db",), **unstarted)
            if number == age == 0:
                state.put_run(replace(run, state=RunState.RUNNING, claimed_at=now, started_at=now))
            else:
                state.put_run(replace(run, node=None, replicas=()))


def _workflow(state, first, steps, now):
    """Return the runs of a workflow in which each step has 20 downstream steps; the last one failed."""
    runs = []
    for number in range(steps):
        upstream = runs[(number - 1) // 20] if number else None
        after = (Dependency(job=upstream.job),) if upstream else ()
        job = _add_job(state, first, f"step-{number:03}", now, after=after, tags=("team0",))
        result = RunState.FAILED if number == steps - 1 else RunState.SUCCEEDED
        run = replace(row(job, now, result, None), trigger=Trigger.MANUAL)
        if upstream:
            links = {"upstream": upstream.id, "flow": runs[0].id, "trigger": Trigger.AFTER}
            run = replace(run, id=run_id(job.id, now, upstream.id), **links)
        put_finished(state, run)
        runs.append(run)
    return runs

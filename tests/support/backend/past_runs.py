"""Run records at chosen times, written directly to the run history."""

from datetime import timedelta

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, run_id


def record_run(backend, job, at, state="succeeded", *, minutes=0, **fields):
    run = Run(
        id=run_id(job.id, at, "tick", fields.get("target", "")),
        job_id=job.id,
        job=job.name,
        job_version=1,
        script_sha256="",
        nominal_time=at,
        due_at=at,
        decided_at=at,
        started_at=at,
        finished_at=at + timedelta(minutes=minutes),
        trigger=Trigger.SCHEDULE,
        state=RunState(state),
        **fields,
    )
    backend.run_history.put([run])
    return run.id

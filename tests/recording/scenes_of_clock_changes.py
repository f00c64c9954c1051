"""Edits that meet a clock that is set back."""

import msgspec

from croncord.state.cluster.clock import NextTick, RescheduleJobs
from croncord.state.jobs import PutJob
from tests.recording.scene import NOON, Scene, at, scene


@scene
def an_edit_that_was_worked_out_before_the_clock_was_set_back() -> Scene:
    """It is made anew, for it passes over ticks that come again."""
    told = Scene()
    job = told.job("report")
    told.now = at(86400)
    told.tick(job)
    seen = told.state.jobs[job.id]
    told.now = at(30)
    back = NextTick(job_id=job.id, job_version=job.version, next_due=at(60))
    told.do(RescheduleJobs, noticed_at=NOON, jobs=(back,))
    spec = msgspec.structs.replace(job.spec, schedule=("*/2 * * * *",))
    edit = {"job_id": job.id, "spec": spec}
    told.do(PutJob, **edit, next_due=at(86520), decided_until=seen.decided_until)
    told.do(PutJob, **edit, next_due=at(120), decided_until=at(30))
    return told

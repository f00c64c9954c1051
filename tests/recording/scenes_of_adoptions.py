"""Adopted crontab lines and timers."""

import msgspec
from msgspec.structs import replace

from croncord.domain.model import JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions, StartAdoptions
from croncord.state.adoptions.table import ADOPTIONS, AdoptedEntry, Adoption
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.plans.batch import JobBatch
from croncord.state.plans.new_times import NewTimes
from croncord.state.runs.scheduling import Decision
from tests.recording.scene import MINUTE, NOON, Scene, scene
from tests.recording.scenes_of_notifications import listened


def start(cluster: Scene, name: str, entry: str = "3fa9c2d1e0") -> str:
    """Request the adoption of an entry by a new job, and return the job's ID."""
    job_id, now = f"id-{name}", cluster.now
    spec = JobSpec(name=name, script="true\n", schedule=("* * * * *",), paused=True)
    batch = JobBatch(
        data=msgspec.msgpack.encode([PutJob(at=now, job_id=job_id, spec=spec, next_due=None)]),
        times=(NewTimes(job_id=job_id, upcoming=(now + MINUTE, now + 2 * MINUTE)),),
    )
    adoption = Adoption(
        node="n2",
        entry=AdoptedEntry(id=entry, kind="crontab", file="/etc/cron.d/shop"),
        job_id=job_id,
        phase="adopting",
        request=f"adopt {name}",
        requested_at=now,
        requested_by="user:ada",
        is_stopped=True,
    )
    cluster.do(StartAdoptions, batch=batch, changes=(AdoptionChange(adoption=adoption),))
    return job_id


def change(cluster: Scene, job_id: str, record: dict, **fields) -> None:
    adoption = replace(ADOPTIONS.of(cluster.state)[job_id], **record)
    changes = (AdoptionChange(adoption=adoption, **fields),)
    cluster.do(ChangeAdoptions, by="node:n2", changes=changes)


def decision(job_id: str, minute: int, state: RunState, **fields) -> Decision:
    due = NOON + minute * MINUTE
    return Decision(
        run_id=run_id(job_id, due, "handover"),
        nominal_time=due,
        due_at=due,
        trigger=Trigger.CATCH_UP if state is RunState.PENDING else Trigger.SCHEDULE,
        state=state,
        **fields,
    )


@scene
def an_entry_is_adopted_late_and_released() -> Scene:
    """Both moves are interrupted, so each ends with a run for a time that has passed."""
    cluster = listened("chat")
    job_id = start(cluster, "dump")
    cluster.wait(150)
    missed = decision(job_id, 1, RunState.MISSED, reason=Reason.LATE, detail="interrupted")
    late = decision(job_id, 2, RunState.PENDING)
    change(
        cluster,
        job_id,
        {"phase": "adopted", "is_stopped": False, "handed_over_at": NOON},
        paused=False,
        decisions=(missed, late),
        next_due=NOON + 3 * MINUTE,
        anchor=NOON,
    )
    cluster.finish(cluster.start(cluster.look(late.run_id)))
    releasing = replace(ADOPTIONS.of(cluster.state)[job_id], phase="releasing", request="release")
    cluster.do(ChangeAdoptions, changes=(AdoptionChange(adoption=releasing),))
    change(cluster, job_id, {"phase": "returning", "is_stopped": True})
    cluster.wait(40)
    last = decision(job_id, 3, RunState.PENDING)
    change(cluster, job_id, {"phase": "draining", "handed_over_at": cluster.now}, decisions=(last,))
    cluster.finish(cluster.start(cluster.look(last.run_id)))
    released = {"phase": "released", "is_stopped": False}
    change(cluster, job_id, released, paused=True, next_due=NOON + 4 * MINUTE)
    return cluster


@scene
def a_job_cannot_be_changed_during_its_handover() -> Scene:
    """A second job for the entry, an outdated change and a repeated one are rejected too."""
    cluster = Scene()
    job_id = start(cluster, "dump")
    cluster.do(PauseJob, job_id=job_id, paused=False)
    cluster.do(PutJob, job_id=job_id, spec=cluster.state.jobs[job_id].spec, next_due=None)
    cluster.do(DeleteJob, job_id=job_id)
    start(cluster, "second")
    change(cluster, job_id, {"step": 0})
    twice = (AdoptionChange(adoption=ADOPTIONS.of(cluster.state)[job_id]),) * 2
    cluster.do(ChangeAdoptions, changes=twice)
    failed = {"phase": "failed", "is_stopped": False, "problem": "the entry has changed"}
    change(cluster, job_id, failed, next_due=NOON + MINUTE)
    cluster.do(DeleteJob, job_id=job_id)
    change(cluster, job_id, {}, forgets=True)
    return cluster


@scene
def an_adoption_has_one_alert_at_a_time() -> Scene:
    """The second alert ends after its job was deleted."""
    cluster = listened("chat")
    job_id = start(cluster, "dump")
    cluster.wait(300)
    change(cluster, job_id, {"alert": "the adoption has not finished"})
    cluster.wait(10)
    adopted = {"phase": "adopted", "is_stopped": False, "alert": ""}
    change(cluster, job_id, adopted, paused=False, next_due=NOON + 6 * MINUTE)
    for text in ("cron runs the entry again", "cron runs the entry in another file"):
        cluster.wait(10)
        change(cluster, job_id, {"has_conflict": True, "alert": text})
    cluster.do(DeleteJob, job_id=job_id)
    change(cluster, job_id, {"has_conflict": False, "alert": ""})
    return cluster

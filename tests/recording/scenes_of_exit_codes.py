"""Exit codes and `@after-end`."""

from croncord.domain.model import Dependency, ExitCodes, Notify, Retries
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Messages, run_id
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import PauseJob
from croncord.state.runs.scheduling import Decision
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def exit_codes_decide_what_follows() -> Scene:
    """Nothing to do skips a join, `no_retry` ends the run, and warnings notify."""
    cluster = listened("chat")
    codes = ExitCodes(warning=(24,), nothing=(99,), no_retry=(64,))
    job = cluster.job(
        "check", exit_codes=codes, retries=Retries(count=1), notify=Notify(on=("warning",))
    )
    cluster.job("load", after=(Dependency(job="check"),))
    cluster.job("join", after=(Dependency(job="load"),), after_mode="all")
    for code in (99, 64, 24):
        cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED, exit_code=code)
        cluster.wait(1)
    cluster.finish(cluster.start(cluster.run(job)), messages=Messages(warnings=("low disk",)))
    return cluster


@scene
def after_end_follows_ends_and_pauses() -> Scene:
    """The next time is set by the end of a run, an edit and a resume."""
    cluster = listened("chat")
    job, now = cluster.job("poll", schedule=("@after-end 10m",)), cluster.now
    first = Decision(
        run_id=run_id(job.id, now),
        nominal_time=now,
        due_at=now,
        trigger=Trigger.SCHEDULE,
        state=RunState.PENDING,
    )
    cluster.decide(job, first, next_due=None)
    run = cluster.start(cluster.look(first.run_id))
    cluster.wait(5)
    cluster.finish(run)
    cluster.job("poll", schedule=("@after-end 5m",))
    for paused in (True, False):
        cluster.do(PauseCluster, paused=paused)
    for paused in (True, False):
        cluster.do(PauseJob, job_id=job.id, paused=paused)
    return cluster

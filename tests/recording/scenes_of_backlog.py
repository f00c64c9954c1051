"""The backlog of run records."""

from croncord.domain.model import Dependency
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.runs.backlog import RecordBacklog, as_ranges
from croncord.state.runs.scheduling import Decision
from tests.recording.scene import MINUTE, Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def missed_times_are_recorded_after_a_newer_run() -> Scene:
    """One decision stands for ten times. The last of them occur again after a clock correction."""
    cluster = listened("chat")
    job = cluster.job("load", jitter_seconds=20)
    cluster.job("report", after=(Dependency(job="load"),))
    *earlier, last = (job.next_due + number * MINUTE for number in range(10))
    cluster.now = last + MINUTE
    missed = Decision(
        run_id=run_id(job.id, last),
        nominal_time=last,
        due_at=last,
        trigger=Trigger.SCHEDULE,
        state=RunState.MISSED,
        reason=Reason.NO_QUORUM,
        earlier=as_ranges(earlier),
    )
    cluster.decide(job, missed, next_due=last + MINUTE)
    cluster.finish(cluster.start(cluster.tick(job)))
    cluster.do(RecordBacklog, limit=5)
    cluster.now = earlier[6]
    cluster.do(RescheduleJobs, noticed_at=cluster.now)
    cluster.do(RecordBacklog, limit=100)
    return cluster


@scene
def the_missed_times_of_a_muted_job_send_nothing() -> Scene:
    cluster = listened("chat")
    job = cluster.job("load", notify=Notify(muted=True))
    cluster.now = last = job.next_due + MINUTE
    missed = Decision(
        run_id=run_id(job.id, last),
        nominal_time=last,
        due_at=last,
        trigger=Trigger.SCHEDULE,
        state=RunState.MISSED,
        reason=Reason.NO_QUORUM,
        earlier=as_ranges([job.next_due]),
    )
    cluster.decide(job, missed, next_due=last + MINUTE)
    assert [it.count for it in cluster.state.failures.values()] == [2]
    assert not cluster.state.deliveries
    return cluster

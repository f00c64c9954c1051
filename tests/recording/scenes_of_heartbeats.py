"""Heartbeat jobs."""

from croncord.domain.model import JobSpec
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.heartbeats import MissedPing, RecordMissedPings, RecordPing
from croncord.state.jobs import PutJob
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_pings import _ping_url


@scene
def heartbeat_job_is_late_and_never_runs() -> Scene:
    """A conversion waits for active runs. A ping or a new schedule ends the late alert."""
    cluster = listened("chat")
    job = cluster.job("dump")

    def save(schedule: str) -> None:
        spec = JobSpec(name="dump", script="", heartbeat=True, schedule=(schedule,))
        cluster.do(PutJob, job_id=job.id, spec=spec, next_due=None)

    def become_late() -> None:
        for _ in range(2):
            cluster.wait(3600)
            cluster.do(RaiseAlarms, late=(job.id,))

    run = cluster.run(job)
    save("5 * * * *")
    cluster.finish(cluster.start(run))
    save("5 * * * *")
    cluster.run(job, "refused")
    become_late()
    cluster.do(RecordPing, **_ping_url(cluster, job), event="success")
    become_late()
    save("6 * * * *")
    return cluster


@scene
def missed_pings_are_recorded_once_and_only_while_late() -> Scene:
    """A reported failure is not also a missed ping."""
    cluster = listened("chat")
    spec = JobSpec(name="dump", script="", heartbeat=True, expect_within_seconds=60)
    cluster.do(PutJob, job_id="id-dump", spec=spec, next_due=None)
    job = cluster.state.jobs["id-dump"]

    def miss() -> None:
        ping = MissedPing(job_id=job.id, job_version=job.version, due_at=cluster.now, detail="none")
        cluster.do(RecordMissedPings, pings=(ping, ping))

    cluster.wait(61)
    miss()
    cluster.do(RaiseAlarms, late=(job.id,))
    miss()
    cluster.wait(60)
    cluster.do(RecordPing, **_ping_url(cluster, job), event="failure")
    miss()
    return cluster


@scene
def a_timer_continues_when_the_clock_returns_from_the_past() -> Scene:
    cluster = listened("chat")
    job = cluster.job("a", expect_within_seconds=60)
    cluster.now = at(-86400)
    cluster.do(RescheduleJobs, noticed_at=cluster.now)
    for seconds in (30, 90):
        cluster.now = at(seconds)
        cluster.do(RaiseAlarms, late=(job.id,))
    return cluster

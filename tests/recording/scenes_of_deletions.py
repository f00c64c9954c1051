"""Deleted jobs, former names and moves between sources."""

from msgspec.structs import replace

from croncord.domain.deleted_job import KEPT_FOR
from croncord.domain.model import Dependency
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.source_model import ManagedJob, SourceSpec
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import PutSource
from croncord.state.sources.managed_jobs import RecordChange
from croncord.state.sources.table import SOURCES
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_pings import _ping_url


def restore(cluster: Scene, job, **fields) -> None:
    spec = replace(job.spec, **fields)
    cluster.do(PutJob, job_id=job.id, spec=spec, next_due=None, expect_version=0, restores=True)


@scene
def a_restored_job_has_its_failures_and_downstream_jobs() -> Scene:
    """One run fails before the deletion and one during it. A second restore is refused."""
    cluster = listened("chat")
    job = cluster.job("a")
    downstream = cluster.job("b", after=(Dependency(job="a"),))
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    running = cluster.start(cluster.run(job, "again"))
    cluster.do(DeleteJob, job_id=job.id, suspends=(downstream.id,))
    cluster.finish(running, RunState.FAILED)
    restore(cluster, job)
    restore(cluster, job)
    return cluster


@scene
def a_deleted_job_is_purged_on_request_or_when_it_expires() -> Scene:
    cluster = Scene()
    jobs = [cluster.job(name) for name in "abc"]
    for job in jobs:
        cluster.do(DeleteJob, job_id=job.id, deletion="bulk")
    restore(cluster, jobs[0], name="renamed", paused=True)
    cluster.do(PurgeJobs, job_ids=(jobs[0].id, jobs[1].id))
    for _ in range(2):
        cluster.do(PurgeJobs, job_ids=(jobs[2].id,), only_expired=True)
        cluster.wait(KEPT_FOR.total_seconds())
    return cluster


@scene
def the_pause_action_takes_over_only_a_saved_pause() -> Scene:
    cluster = Scene()
    job = cluster.job("a", paused=True)
    for by in ("user:first", "user:second"):
        cluster.wait(1)
        cluster.do(PauseJob, by=by, job_id=job.id, paused=True)
    return cluster


@scene
def another_source_adopts_a_job_only_by_naming_its_source() -> Scene:
    """Pruned and then restored by a user, it is an orphan of its new source."""
    cluster = Scene()
    job = cluster.job("a")
    for name in ("east", "west"):
        cluster.do(PutSource, name=name, new_id=name, spec=SourceSpec(repository="file:///jobs"))
    for name, taken_from in (("east", ""), ("west", ""), ("west", "east")):
        record = ManagedJob(source=name, file="a.toml", commit="c")
        cluster.do(
            ApplySource,
            by=f"source:{name}",
            name=name,
            seen=SOURCES.of(cluster.state)[name].stamp,
            commit="c",
            records=(replace(RecordChange.of(job.id, job, record), taken_from=taken_from),),
        )
    cluster.do(DeleteJob, by="source:west", job_id=job.id)
    restore(cluster, job)
    return cluster


@scene
def only_a_restore_brings_back_the_ping_urls_of_a_deleted_job() -> Scene:
    """A new job with the same ID starts without them."""
    cluster = Scene()
    job = cluster.job("a")
    _ping_url(cluster, job)
    cluster.do(DeleteJob, job_id=job.id)
    restore(cluster, job)
    assert cluster.state.addresses[job.id]
    cluster.do(DeleteJob, job_id=job.id)
    cluster.job("a")
    assert not cluster.state.addresses
    assert not cluster.state.deleted_jobs
    return cluster

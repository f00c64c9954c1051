"""Managed jobs: rejected edits, overrides and drift."""

from msgspec.structs import replace

from croncord.domain.model import Dependency
from croncord.domain.source_model import ManagedJob, SourceSpec
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import PutSource
from croncord.state.sources.managed_jobs import RecordChange
from croncord.state.sources.table import SOURCES
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def managed_jobs_drift_only_with_an_override() -> Scene:
    """A rename makes the downstream job drift too, and an orphaned job can be deleted."""
    cluster = listened("chat")
    cluster.do(PutSource, name="shop", new_id="s1", spec=SourceSpec(repository="file:///shop"))
    load, orphan = cluster.job("load"), cluster.job("orphan")
    report = cluster.job("report", after=(Dependency(job="load"),))
    record = ManagedJob(source="shop", file="jobs.toml", commit="a")
    records = tuple(
        RecordChange.of(job.id, job, replace(record, is_orphaned=job is orphan))
        for job in (load, orphan, report)
    )
    seen = SOURCES.of(cluster.state)["shop"].stamp
    cluster.do(ApplySource, by="source:shop", name="shop", seen=seen, commit="a", records=records)
    for fields, reason in (
        ({"paused": True}, ""),
        ({"name": "fetch"}, ""),
        ({"name": "fetch"}, "incident"),
        ({}, "resolved"),
    ):
        spec = replace(load.spec, **fields)
        cluster.do(PutJob, job_id=load.id, spec=spec, next_due=load.next_due, override=reason)
    for job, reason in ((orphan, ""), (report, ""), (report, "incident")):
        cluster.do(DeleteJob, job_id=job.id, override=reason)
    return cluster

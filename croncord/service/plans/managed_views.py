"""The API form of what the cluster records about managed jobs."""

from collections.abc import Collection

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.operations.jobs import ManagedBy, OverrideView
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.jobs.edits import field_changes
from croncord.service.source_status import sync_state
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState


def managed_by(
    state: ClusterState, caller: Caller, job: Job, *, with_diff: bool
) -> ManagedBy | None:
    record = MANAGED_JOBS.of(state).get(job.id)
    if record is None:
        return None
    diff = []
    if with_diff and record.definition:
        in_file = replace(job, spec=replace(record.definition, paused=job.spec.paused))
        diff = field_changes(*(redact_job(state, caller, it).spec for it in (in_file, job)))
    override = record.override and OverrideView.of(record.override)
    source = SOURCES.of(state).get(record.source)
    source_state, message = sync_state(source, caller) if source else ("synced", "")
    return ManagedBy.of(
        record, override=override, diff=diff, source_state=source_state, source_message=message
    )


def job_ids_of_sources(state: ClusterState, sources: Collection[str]) -> frozenset[str]:
    """Return the IDs of the jobs that one of the sources manages."""
    records = MANAGED_JOBS.of(state).items()
    return frozenset(key for key, it in records if it.source in sources and key in state.jobs)

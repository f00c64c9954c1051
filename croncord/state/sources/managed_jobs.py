# Replicated state: CONTRIBUTING.md says how to change it.
"""The jobs that sources manage: protection from edits, drift, and the commits of their versions."""

from collections.abc import Iterable
from typing import Final, Never

from msgspec.structs import replace

from croncord.domain.deleted_job import DeletedJob
from croncord.domain.model import Job, JobSpec
from croncord.domain.source_model import (
    SOURCE_ACTOR,
    ManagedJob,
    Override,
    VersionCommit,
    is_same_definition,
    managed_message,
)
from croncord.state.command import Command, Part
from croncord.state.quiet.table import clear_pause_end
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse
from croncord.state.tables.job_versions import VERSIONS_KEPT

MANAGED_JOBS = FeatureTable("managed_jobs", ManagedJob)
"""By job ID. The record of a job that was deleted with an override remains, as drift."""
VERSION_COMMITS = FeatureTable("version_commits", tuple[VersionCommit, ...])
"""By job ID, oldest first. Outlasts the source."""
FORMER_NAMES = FeatureTable("former_names", tuple[str, ...])
"""By job ID, oldest first. With them, a source recognizes a job in an earlier commit."""
_FORMER_NAMES_KEPT: Final = 20


class RecordChange(Part, frozen=True, kw_only=True):
    """A record that a sync writes, or removes if `record` is None."""

    job_id: str
    expect_version: int
    """Of the job before the sync; 0 if it did not exist."""
    expect_paused: bool = False
    """Pausing creates no version, and a sync must not undo it."""
    record: ManagedJob | None
    restored_version: int = 0
    """The last version of a deleted job that the sync restores."""
    taken_from: str = ""
    """The source that has managed the job so far."""

    @classmethod
    def of(cls, job_id: str, job: Job | None, record: ManagedJob | None) -> "RecordChange":
        version, paused = (job.version, job.spec.paused) if job else (0, False)
        return cls(job_id=job_id, expect_version=version, expect_paused=paused, record=record)


def records_of(state: ClusterState, source: str) -> dict[str, ManagedJob]:
    """Return a source's records by job ID, including those of jobs deleted with an override."""
    return {key: it for key, it in MANAGED_JOBS.of(state).items() if it.source == source}


def check_records(
    state: ClusterState, source: str, changes: Iterable[RecordChange]
) -> Outcome[Never] | None:
    """Reject records that were planned from an earlier state. Call before the jobs change."""
    for change in changes:
        job = state.jobs.get(change.job_id)
        record = MANAGED_JOBS.of(state).get(change.job_id)
        is_taken = record is not None and record.source not in (source, change.taken_from)
        now = RecordChange.of(change.job_id, job, change.record)
        if is_taken or now != replace(change, restored_version=0, taken_from=""):
            return refuse("version", "a job was changed during the sync")
    return None


def write_records(state: ClusterState, commit: str, changes: Iterable[RecordChange]) -> None:
    """Store the records of a sync, and the commit of its versions. Call after the jobs changed."""
    records = MANAGED_JOBS.of(state)
    commits = VERSION_COMMITS.of(state)
    for change in changes:
        job = state.jobs.get(change.job_id)
        record = change.record
        if record is None or (job is None and record.definition is None):
            records.pop(change.job_id, None)
            continue
        if job and record.definition and is_same_definition(job.spec, record.definition):
            record = replace(record, definition=None, override=None)  # through an upstream rename
        earlier = records.get(change.job_id)
        if record.paused and not (earlier and earlier.paused):
            clear_pause_end(state, change.job_id)
        records[change.job_id] = record
        before = change.expect_version or change.restored_version
        if job is not None and job.version > before:
            versions = range(before + 1, job.version + 1)[-VERSIONS_KEPT:]
            new = (VersionCommit(version=it, commit=commit) for it in versions)
            commits[job.id] = (*commits.get(job.id, ()), *new)[-VERSIONS_KEPT:]


def release_jobs(state: ClusterState, source: str) -> None:
    """Make the jobs of a deleted source unmanaged."""
    for job_id in records_of(state, source):
        del MANAGED_JOBS.of(state)[job_id]


def refuse_managed(
    state: ClusterState, job: Job | None, spec: JobSpec | None, by: str, override: str
) -> Outcome[Never] | None:
    """Reject an edit of a managed job, or without `spec` its deletion, unless it is overridden."""
    record = MANAGED_JOBS.of(state).get(job.id) if job else None
    if job is None or record is None or override:
        return None
    # A sync that takes the job from another source says so in its `RecordChange`.
    if by.startswith(SOURCE_ACTOR):
        return None
    if record.is_orphaned if spec is None else is_same_definition(job.spec, spec):
        return None
    return refuse("managed", managed_message(job.name, record.source, record.file))


def track_edit(
    state: ClusterState, old: Job | None, spec: JobSpec, command: Command, reason: str
) -> None:
    """Start, continue or end the drift of a job whose definition was replaced by `spec`."""
    records = MANAGED_JOBS.of(state)
    record = records.get(old.id) if old else None
    if old is None or record is None or is_same_definition(old.spec, spec):
        return
    if record.definition is not None and is_same_definition(record.definition, spec):
        records[old.id] = replace(record, definition=None, override=None)
    else:
        records[old.id] = _drifted(record, old, command, reason)


def track_deletion(state: ClusterState, job: Job, command: Command, reason: str) -> None:
    """Drop a deleted job's record, or record the deletion as drift if the repository still has the job."""
    records = MANAGED_JOBS.of(state)
    record = records.pop(job.id, None)
    if record is not None and reason and not record.is_orphaned:
        records[job.id] = _drifted(record, job, command, reason)


def track_restore(state: ClusterState, deleted: DeletedJob, job: Job, command: Command) -> None:
    """Return a restored job to its source: as an orphan, unless the repository still has it."""
    records = MANAGED_JOBS.of(state)
    before = deleted.managed
    if record := records.get(job.id):
        if record.definition is not None and is_same_definition(record.definition, job.spec):
            records[job.id] = replace(record, definition=None, override=None)
        else:
            records[job.id] = _drifted(record, job, command, "the job was restored")
    elif before is not None and before.source in SOURCES.of(state):
        records[job.id] = replace(
            before, definition=None, override=None, is_orphaned=True, is_restored=True
        )


def track_name(state: ClusterState, old: Job, job: Job) -> None:
    """Keep the former name of a renamed job."""
    if old.name != job.name:
        table = FORMER_NAMES.of(state)
        earlier = (it for it in table.get(job.id, ()) if it not in (old.name, job.name))
        table[job.id] = (*earlier, old.name)[-_FORMER_NAMES_KEPT:]


def _drifted(record: ManagedJob, old: Job, command: Command, reason: str) -> ManagedJob:
    override = Override(at=command.at, by=command.by, reason=reason)
    return replace(record, definition=record.definition or old.spec, override=override)

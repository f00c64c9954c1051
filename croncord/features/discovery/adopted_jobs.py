"""The job that adopts an entry: a new one, or the one that was imported from it. Pure."""

from itertools import chain, count
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec, Origin, Target, script_sha256
from croncord.errors import Conflict
from croncord.features.discovery.messages import Draft, Entry
from croncord.features.imports.crontab.origin import field_digests, updated
from croncord.features.imports.source_job import NAME_MAX, plain_name
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_FROM_HOST: Final[tuple[str, ...]] = (
    *("script", "schedule", "description", "timezone", "dst", "jitter_seconds", "user"),
    *("working_directory", "environment", "overlap", "misfire", "timeout_seconds"),
    *("kill_grace_seconds", "limits", "umask", "nice", "ionice", "exit_codes", "run_like"),
)
"""All that a host may decide. The other fields could reach secrets, other nodes or other jobs."""


class ExistingJob(NamedTuple):
    spec: JobSpec
    changed: list[str]
    """The fields in which the entry has changed since its import."""
    kept: list[str]
    """The fields that were edited in CronCord and differ from the entry."""


def trusted_spec(draft: Draft, entry: Entry, node: str) -> JobSpec:
    """Return the draft's job, pinned to its node."""
    given = draft.spec
    return JobSpec(
        name=plain_name(given.name),
        target=Target(nodes=(node,), on_boot=given.target.on_boot),
        origin=Origin(
            crontab=f"{entry.place} on {node}",
            line=given.origin.line,
            imported=given.origin.imported,
        ),
        **{name: getattr(given, name) for name in _FROM_HOST},
    )


def free_name(
    state: ClusterState, wanted: str, node: str, taken: set[str], *, needs_node: bool
) -> str:
    """Return a name that no job has, depends on or left with an adopted entry, and add it to `taken`."""
    suffix = plain_name(node)[: NAME_MAX // 2]
    ends = [f"-{suffix}"] if needs_node else ["", f"-{suffix}"]
    for end in chain(ends, (f"-{suffix}-{number}" for number in count(2))):
        name = composed(wanted)[: NAME_MAX - len(end)] + end
        is_used = state.job_named(name) or state.downstream_jobs(name, with_suspended=True)
        has_entry = any(it in ADOPTIONS.of(state) for it in state.deleted.get(name, ()))
        if name not in taken and not is_used and not has_entry:
            break
    taken.add(name)
    return name


def has_same_command(job: Job, wanted: JobSpec) -> bool:
    """Whether an imported job came from this entry before the entry's schedule was changed."""
    digests = field_digests(wanted, ("script", "user"))
    return digests.items() <= job.spec.origin.imported.items()


def for_existing(state: ClusterState, job: Job, wanted: JobSpec) -> ExistingJob:
    """Apply the entry's changes to the job, as a repeated import would. Raises Conflict."""
    if managed := MANAGED_JOBS.of(state).get(job.id):
        raise Conflict(f"the source {managed.source} manages its job {job.name}")
    if job.spec.has_groups or job.spec.target.every_node:
        raise Conflict(f"its job {job.name} now starts several runs for each scheduled time")
    imported = job.spec.origin.imported
    fields = [name for name in _FROM_HOST if name in imported]
    listed = replace(job.spec, script=script_sha256(job.spec.script))
    spec, kept = updated(wanted, listed, fields) if fields else (listed, [])
    if spec.script == listed.script:
        spec = replace(spec, script=job.spec.script)
    changed = [name for name in fields if getattr(spec, name) != getattr(job.spec, name)]
    if set(changed) <= {"description"}:  # it also names the options of the import
        return ExistingJob(job.spec, [], kept)
    if job.spec.secrets or job.spec.target.nodes != wanted.target.nodes:
        raise Conflict(
            f"the entry has changed since its job {job.name} was imported, and that job has secrets "
            "or can run on other nodes; import the entry again on its host first"
        )
    digests = imported | field_digests(wanted, fields)
    origin = replace(job.spec.origin, line=wanted.origin.line, imported=digests)
    return ExistingJob(replace(spec, origin=origin), changed, kept)


def without_imported_pause(spec: JobSpec) -> JobSpec:
    """Forget `import --paused`, or the next import would resume the job after its release."""
    if "paused" not in spec.origin.imported:
        return spec
    imported = spec.origin.imported | field_digests(replace(spec, paused=False), ["paused"])
    return replace(spec, origin=replace(spec.origin, imported=imported))

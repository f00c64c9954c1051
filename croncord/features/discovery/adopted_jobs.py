"""The job that adopts an entry: a new one, or the one that was imported from it. Pure."""

from collections.abc import Iterable
from itertools import chain, count
from typing import Final, NamedTuple

from msgspec.structs import asdict, replace

from croncord.domain.delegation import cluster_fields
from croncord.domain.jobs.imported_lines import digest_of, recorded_lines
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec, Origin, Target
from croncord.errors import Conflict
from croncord.features.discovery.changes.comparison import (
    NOT_COPIED,
    has_same_variables,
    is_translated,
)
from croncord.features.discovery.messages import (
    TRANSLATED,
    Draft,
    Entry,
)
from croncord.features.imports.crontab.origin import field_digests
from croncord.features.imports.crontab.pam.settings import copied_variables, with_limits
from croncord.features.imports.source_job import NAME_MAX, plain_name
from croncord.features.imports.systemd.service_job import EXECUTION_FIELDS
from croncord.state.adoptions.table import ADOPTIONS, Baseline
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState
from croncord.text.crontab_line import line_in

_FROM_HOST: Final[tuple[str, ...]] = (
    *("script", "schedule", "description", "timezone", "dst", "jitter_seconds", "user"),
    *("working_directory", "environment", "overlap", "misfire", "timeout_seconds"),
    *("kill_grace_seconds", "limits", "umask", "nice", "ionice", "exit_codes", "run_like"),
)
"""All that a host may decide. The other fields could reach secrets, other nodes or other jobs."""
_OF_ENTRY: Final = ("schedule", "timezone", "script", "user", "environment", "working_directory")
_EXECUTION: Final = (*EXECUTION_FIELDS, "run_like")
_HARMLESS: Final = frozenset(
    {"description", "misfire", "run_like", "nice", "limits", "environment"}
)
"""What may change in a job that has secrets or can run on other nodes."""
_DEFAULTS: Final = JobSpec(name="", script="")


class ExistingJob(NamedTuple):
    spec: JobSpec
    changed: list[str]
    """The fields in which the entry has changed since its import."""
    kept: list[str]
    """The fields that were edited in CronCord and differ from the entry."""
    held: list[str]
    """The other fields that differ, because edits, secrets or other nodes depend on them."""


def trusted_spec(draft: Draft, entry: Entry, node: str) -> JobSpec:
    """Return the draft's job, pinned to its node."""
    given = draft.spec
    return JobSpec(
        name=plain_name(given.name),
        target=Target(nodes=(node,), on_boot=given.target.on_boot),
        origin=Origin(
            crontab=f"{entry.place} on {node}",
            line=given.origin.line,
            imported=given.origin.imported | field_digests(given, differing(given, _DEFAULTS)),
        ),
        **{name: getattr(given, name) for name in _FROM_HOST},
    )


def why_not_autonomous(state: ClusterState, spec: JobSpec) -> str:
    """Return why an adopted job cannot start without the cluster; empty if it can."""
    if fields := cluster_fields(spec):
        return f"it cannot be autonomous with its {', '.join(fields)}"
    if state.jobs_after(spec.name):
        return "it cannot be autonomous while other jobs depend on it"
    if set(spec.schedule) <= {"@manual"}:
        return "it has no scheduled times"
    return ""


def free_name(
    state: ClusterState, wanted: str, node: str, taken: set[str], *, needs_node: bool
) -> str:
    """Return a name that no job has, depends on or left with an adopted entry, and add it to `taken`.

    The node's name is appended if the name is taken, or if several hosts adopt the line at once.
    """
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
    imported = job.spec.origin.imported
    if imported.get("user") != digests["user"]:
        return False
    return imported.get("script") == digests["script"] or _records_line(job.spec, wanted)


def _records_line(spec: JobSpec, wanted: JobSpec) -> bool:
    """Whether the job came from the same command, although it stores that in another form."""
    line = line_in(wanted.script)
    return line is not None and line in recorded_lines(spec, line.shell)


def for_existing(state: ClusterState, job: Job, wanted: JobSpec, entry: Entry) -> ExistingJob:
    """Make the job follow the entry, except where it was edited. Raises Conflict."""
    _require_adoptable(state, job)
    now = job.spec
    if not now.origin.imported:  # nothing distinguishes its edits from the entry's changes
        return ExistingJob(now, [], differing(now, wanted, _OF_ENTRY), [])
    held_fields = _held_fields(now, wanted, entry)
    fields = [name for name in _FROM_HOST if name not in held_fields]
    spec = _followed(state, job, wanted, entry, fields)
    changed = differing(now, spec)
    kept = differing(spec, wanted, (it for it in _FROM_HOST if is_edited(now, it)))
    held = [it for it in differing(spec, wanted, held_fields) if it not in kept]
    is_same_entry = now.origin.line == wanted.origin.line and has_same_variables(now, entry)
    # A new description alone is no change, because it also names the options of an import.
    if is_same_entry and set(changed) <= {"description"}:
        return ExistingJob(now, [], kept, held)
    is_harmless = is_same_entry and set(changed) <= _HARMLESS
    if _reaches_beyond_host(now, wanted) and not is_harmless:
        raise Conflict(
            f"the entry has changed, and a host may not change its job {job.name}, which has secrets "
            "or can run on other nodes; edit the job, or import the entry again on its host first"
        )
    origin = _updated_origin(now.origin, wanted, entry, fields)
    return ExistingJob(replace(spec, origin=origin), changed, kept, held)


def _require_adoptable(state: ClusterState, job: Job) -> None:
    if managed := MANAGED_JOBS.of(state).get(job.id):
        raise Conflict(f"the source {managed.source} manages its job {job.name}")
    if job.spec.has_groups or job.spec.target.every_node:
        raise Conflict(f"its job {job.name} now starts several runs for each scheduled time")


def _updated_origin(old: Origin, wanted: JobSpec, entry: Entry, fields: list[str]) -> Origin:
    """Return the origin of a job whose `fields` now follow the entry.

    The other fields keep their digests, so that an edit of one is still recognized later.
    """
    recorded = [it for it in fields if it in old.imported or it in wanted.origin.imported]
    digests = old.imported | field_digests(wanted, recorded)
    if "environment" in fields:  # the records of what was copied from PAM follow the entry too
        digests = {name: it for name, it in digests.items() if not name.startswith("pam.")}
        digests = wanted.origin.imported | digests
    # The old name of the same crontab is kept, because it may include the prefix of an import.
    place = old.crontab if old.crontab.startswith(entry.place) else None
    return Origin(crontab=place or wanted.origin.crontab, line=wanted.origin.line, imported=digests)


def _followed(
    state: ClusterState, job: Job, wanted: JobSpec, entry: Entry, fields: list[str]
) -> JobSpec:
    """Return the job's definition with the entry's values in `fields`, and with its own edits."""
    now = job.spec
    edited = [name for name in fields if is_edited(now, name)]
    spec = replace(now, **{name: getattr(wanted, name) for name in fields if name not in edited})
    if "environment" in edited:
        adoption = ADOPTIONS.of(state).get(job.id)
        baseline = (adoption and adoption.entry.baseline) or Baseline()
        settings = dict(baseline.settings or entry.source.settings)
        spec = replace(spec, environment=_merged_variables(now, wanted, settings))
    if now.secrets:  # the host may only take variables away
        variables = {name: it for name, it in now.environment.items() if name in spec.environment}
        spec = replace(spec, environment=variables)
    if entry.kind == "crontab" and "limits" in fields:
        spec, _ = with_limits(spec, wanted, now)
    if spec.schedule != now.schedule:
        spec = replace(spec, target=replace(now.target, on_boot=wanted.target.on_boot))
    return spec


def overridden_edits(before: JobSpec, after: JobSpec, wanted: JobSpec) -> list[str]:
    """Return the fields that have changed on the host, but in which an edit prevails."""
    digests = field_digests(wanted, differing(after, wanted, _OF_ENTRY))
    if wanted.environment.items() <= after.environment.items():
        digests.pop("environment", None)
    if _records_line(before, wanted):
        digests.pop("script", None)
    return [name for name, it in digests.items() if before.origin.imported.get(name) != it]


def differing(one: JobSpec, other: JobSpec, fields: Iterable[str] = _FROM_HOST) -> list[str]:
    return [name for name in fields if getattr(one, name) != getattr(other, name)]


def is_edited(spec: JobSpec, name: str) -> bool:
    if name not in spec.origin.imported:
        return bool(differing(spec, _DEFAULTS, [name]))
    digests = {field_digests(spec, [name])[name]}
    if name == "exit_codes":  # an import of a timer encodes the default, which storing drops
        digests.add(digest_of({key: it for key, it in asdict(spec.exit_codes).items() if it}))
    return spec.origin.imported[name] not in digests


def _reaches_beyond_host(now: JobSpec, wanted: JobSpec) -> bool:
    """Whether a host that changed the job could read secrets, or run code on other nodes."""
    return bool(now.secrets) or now.target.nodes != wanted.target.nodes


def _held_fields(now: JobSpec, wanted: JobSpec, entry: Entry) -> tuple[str, ...]:
    """Return the fields that only work together, if the job has to keep one of them.

    The imported job of a timer keeps running the service's commands itself if it has secrets or
    parameters, can run on other nodes, or has an edited script, user, variables or limits.
    """
    if now.target.nodes != wanted.target.nodes or now.container.image:
        return _EXECUTION
    if entry.kind == "timer":
        # The job keeps its translated script: the service would get no secrets, parameters or edits.
        is_own = now.secrets or now.parameters or any(is_edited(now, it) for it in TRANSLATED)
        return _EXECUTION if is_own and is_translated(now) else ()
    if now.secrets:
        return "script", "exit_codes", "working_directory"
    return ("script", "exit_codes") if is_edited(now, "script") else ()


def _merged_variables(now: JobSpec, wanted: JobSpec, settings: dict[str, str]) -> dict[str, str]:
    """Apply the host's changes to edited variables. `settings` are those at the adoption.

    A stored job can have copies of the host's variables. They are dropped, unless one was edited.
    """
    merged = dict(now.environment)
    copied = copied_variables(now)
    own = {name: it for name, it in merged.items() if name in {*settings, "SHELL", "PATH"}}
    # Only one digest of all values is stored. It shows that no copied one was edited.
    on_host = {name: it for name, it in wanted.environment.items() if name in own}
    originals = (own | copied, own | on_host | copied)
    if now.origin.imported.get("environment", "") in map(digest_of, originals):
        merged = {name: it for name, it in merged.items() if name not in copied}
        merged |= {name: it for name, it in wanted.environment.items() if name in copied}
    merged = {name: it for name, it in merged.items() if settings.get(name) != digest_of(it)}
    removed = settings.keys() - now.environment.keys() - NOT_COPIED
    provided = {*removed, *now.secrets, *(it.name for it in now.parameters)}
    return {name: it for name, it in wanted.environment.items() if name not in provided} | merged


def without_imported_pause(spec: JobSpec) -> JobSpec:
    """Forget `import --paused`, or the next import would resume the job after its release."""
    if "paused" not in spec.origin.imported:
        return spec
    imported = spec.origin.imported | field_digests(replace(spec, paused=False), ["paused"])
    return replace(spec, origin=replace(spec.origin, imported=imported))

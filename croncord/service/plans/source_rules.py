"""Planning rules for a commit of a source: ownership, drift, pausing and pruning.

`PlanService.prepare_source` applies them, for a sync and for `job plan --source`.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec
from croncord.domain.source_model import ManagedJob, Source, is_same_definition, managed_message
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, NotFound
from croncord.operations import Json
from croncord.operations.job_plans import DesiredJobs, Location, Plan
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import with_hidden_upstream
from croncord.service.auth.visibility import sees
from croncord.service.plans.comparison import Comparison, Step
from croncord.state.sources.managed_jobs import MANAGED_JOBS, RecordChange, records_of
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState


class SyncOptions(NamedTuple):
    manual: bool = False
    """A user requested the sync, so it may take over jobs that no source manages."""
    reset: bool = False
    allow_deletes: bool = False
    take_over: bool = False
    """Also replace the jobs of other teams and sources that have the name of a definition."""
    by_admin: bool = False
    """An admin requested the sync, so it may change jobs whose runs admins approve."""


class SourcePlan(NamedTuple):
    """What a commit changes. Apply none of it if the plan has errors or it is `held`."""

    plan: Plan
    changes: Sequence[Step]
    """To commit in this order, as `source_caller`."""
    records: Sequence[RecordChange]
    held: str
    """Why the commit needs `allow_deletes`; empty if it does not."""
    steps: Sequence[Step] = ()
    """All steps, including unchanged and rejected jobs."""


class _Owned(NamedTuple):
    """A job of the source, as it was when planning began."""

    job_id: str
    record: ManagedJob
    job: Job | None
    """None if it was deleted with an override."""
    spec: JobSpec
    """The definition that the source last read."""


def source_caller(source: Source, *, by_admin: bool = False) -> Caller:
    return Caller(source.actor, "viewer", "", grants=(source.spec.grant,), is_admin_sync=by_admin)


def find_plannable(state: ClusterState, caller: Caller, name: str) -> Source:
    """Return a source if the caller may plan all jobs that it can see, which its plan can show."""
    source = SOURCES.of(state).get(name)
    if not caller.may_plan_source(source.spec.tags if source else ()):
        raise Forbidden(
            f"source {name[:128]!r} does not exist, or it can manage jobs that {caller.name} cannot plan",
            hint="Use a token with the operator role for all tags of the source, or for all jobs if "
            "the source has no tags.",
        )
    if source is None:
        hint = "List sources with `croncord source list`."
        raise NotFound(f"source {name[:128]!r} not found", hint=hint)
    return source


class SourceRules:
    """Plans one commit: pass the result of `read` to the planner, with `apply` as its rules."""

    def __init__(
        self, state: ClusterState, source: Source, commit: str, options: SyncOptions
    ) -> None:
        self.caller = source_caller(source, by_admin=options.by_admin)
        self.records: list[RecordChange] = []
        self.held = ""
        self._state = state
        self._source = source
        self._commit = commit
        self._options = options
        self._unmatched: dict[str, _Owned] = {}
        """By job ID."""
        self._matches: list[_Owned | None] = []
        """One for each definition."""
        self._overridden_names: dict[str, str] = {}
        """The names that jobs keep in the cluster, by their names in the repository."""

    async def read(self, desired: DesiredJobs) -> DesiredJobs:
        """Match definitions by the names that jobs have in the repository, which no override changes."""
        if desired.prune or desired.keep or desired.delete or desired.versions:
            message = "cannot be combined with prune, keep, delete or versions"
            hint = "The source's settings decide which jobs are deleted."
            raise Invalid([FieldError("source", message)], hint=hint)
        async for job_id in paced(records_of(self._state, self._source.name)):
            record, job = MANAGED_JOBS.of(self._state).get(job_id), self._state.jobs.get(job_id)
            if record and (spec := record.definition or (job and job.spec)):
                self._unmatched[job_id] = _Owned(job_id, record, job, spec)
        named = {composed(it.spec.name): it async for it in paced(self._unmatched.values())}
        same_name = [named.pop(_name(it, "name"), None) async for it in paced(desired.jobs)]
        jobs = []
        async for fields, same in paced(zip(desired.jobs, same_name, strict=True)):
            former = named.pop(_name(fields, "renamed_from"), None)
            # Once a rename is applied, another job may have the old name.
            is_applied = same and not former and _name(fields, "renamed_from")
            jobs.append(fields | {"renamed_from": ""} if is_applied else fields)
            owned = same if same and same.job else former or same
            self._matches.append(owned)
            if owned:
                del self._unmatched[owned.job_id]
        return DesiredJobs(jobs=tuple(jobs), locations=desired.locations)

    async def apply(self, comparison: Comparison) -> None:
        steps, applied = comparison.steps, []
        async for step, owned in paced(zip(steps, self._matches, strict=True)):
            if step.spec is None or step.errors:
                continue
            if owned and self._stays_drifted(owned, step.spec):
                self._keep_drift(step, owned)
            else:
                applied.append((step, step.spec, owned))
        async for step, spec, owned in paced(applied):
            try:
                self._define(step, spec, self._claim(step, spec, owned))
            except (Conflict, Forbidden) as error:
                step.reject(error, "name")
        if all(step.name for step in steps):  # a definition without a name could be any job's
            removed = [self._remove(it) async for it in paced(self._unmatched.values())]
            removals = sorted(filter(None, removed), key=lambda step: step.name)
            self.held = self._hold_reason(removals, is_empty=not steps)
            steps += removals
        if self.held:
            comparison.notes.append(
                f"The commit is held because {self.held}. To apply it, run "
                f"{self._sync_command('--allow-deletes')}."
            )

    def _stays_drifted(self, owned: _Owned, spec: JobSpec) -> bool:
        is_same = is_same_definition(owned.spec, spec) and owned.record.paused == spec.paused
        return is_same and owned.record.definition is not None and not self._options.reset

    def _keep_drift(self, step: Step, owned: _Owned) -> None:
        step.change, step.spec, step.old = "unchanged", None, self._visible(owned)
        if step.old and step.old.name != step.name:
            self._overridden_names[step.name] = step.old.name
            step.name = step.old.name
        what = "has drifted from the repository" if owned.job else "was deleted with an override"
        step.warnings = [f"The job {what}. To restore it, run {self._sync_command('--reset')}."]
        self._update(owned, replace(owned.record, file=step.location.file, is_orphaned=False))

    def _claim(self, step: Step, spec: JobSpec, owned: _Owned | None) -> ManagedJob | None:
        """Select the job that the step changes, and return its record. Raises Conflict, Forbidden."""
        if owned and owned.job is None:
            self._update(owned, None)
            owned = None
        if owned is None and step.old:  # the repository may have adopted an overridden name
            owned = self._unmatched.pop(step.old.id, None)
        if owned is None:
            if step.old:
                self._take_over(step, spec, step.old)
            return None
        step.old, step.warnings = self._visible(owned), []
        if step.old is None:
            raise Forbidden(
                f"job {step.name!r} no longer has one of the tags of source {self._source.name}",
                hint="Add such a tag to the job with `croncord job edit --override REASON`.",
            )
        # The planner checks one step for each name, and the other job may have a step too.
        if (other := self._state.job_named(step.name)) and other.id != owned.job_id:
            raise Conflict(
                f"cannot rename {step.old.name!r} to {step.name!r}, because both jobs exist",
                hint=f"Rename or delete job {step.name!r} first.",
            )
        return owned.record

    def _take_over(self, step: Step, spec: JobSpec, job: Job) -> None:
        if other := MANAGED_JOBS.of(self._state).get(job.id):
            raise Conflict(
                managed_message(job.name, other.source, other.file),
                hint="Choose another name, or delete that job first.",
            )
        self.caller.require_define(spec)  # the planner does not check an unchanged job
        if not self._options.manual:
            raise Conflict(
                f"job {job.name!r} already exists, and no source manages it",
                hint=f"To take it over, run {self._sync_command()}. Otherwise, choose another name.",
            )
        step.warnings.append(
            f"The source takes over the existing job {job.name!r}. Only {self._sync_command()} does this."
        )

    def _define(self, step: Step, in_file: JobSpec, before: ManagedJob | None) -> None:
        """Give the job the repository's definition."""
        old, spec = step.old, in_file
        if old and in_file.paused == (before is not None and before.paused):
            spec = replace(spec, paused=old.spec.paused)
        step.spec = stored = spec = spec.with_upstream_renamed(self._overridden_names)
        if old and spec != old.spec:
            stored = with_hidden_upstream(self._state, self.caller, spec, old)
        if old:
            step.change = "unchanged" if stored == old.spec else "update"
        record = ManagedJob(
            source=self._source.name,
            file=step.location.file,
            commit=self._commit,
            paused=in_file.paused,
        )
        if not is_same_definition(stored, in_file):
            record = replace(record, definition=in_file, override=before and before.override)
            step.warnings.append(
                "The job remains drifted: one of its upstream jobs was renamed with an override, "
                "or the source cannot access it."
            )
        elif before and before.override and step.change == "update":
            step.warnings.append("This replaces the changes that were made with an override.")
        if before and step.change == "unchanged" and before.definition == record.definition:
            record = replace(record, commit=before.commit)
        if record != before or step.change != "unchanged":
            self.records.append(RecordChange.of(step.job_id, old, record))

    def _remove(self, owned: _Owned) -> Step | None:
        """Delete or orphan a job that the repository no longer defines."""
        job, location = self._visible(owned), Location(file=owned.record.file)
        if owned.job is None or (job and self._source.spec.prune):
            self._update(owned, None)
            return Step(job.name, "delete", job, location=location) if job else None
        if owned.record.is_orphaned:
            return None
        self._update(owned, replace(owned.record, is_orphaned=True))
        return Step(job.name if job else owned.spec.name, "orphan", job, location=location)

    def _hold_reason(self, removals: Sequence[Step], *, is_empty: bool) -> str:
        if self._options.allow_deletes or not removals:
            return ""
        if is_empty:
            return "no job is left in the source's path"
        count = sum(step.change == "delete" for step in removals)
        limit, noun = self._source.spec.prune_limit, "job" if count == 1 else "jobs"
        if count <= limit:
            return ""
        return f"{count:,} {noun} would be deleted, and the prune limit is {limit:,}"

    def _update(self, owned: _Owned, record: ManagedJob | None) -> None:
        if record != owned.record:
            self.records.append(RecordChange.of(owned.job_id, owned.job, record))

    def _visible(self, owned: _Owned) -> Job | None:
        return owned.job if sees(self.caller, owned.job) else None

    def _sync_command(self, *options: str) -> str:
        return f"`croncord source sync {' '.join((self._source.name, *options))}`"


def _name(fields: Json, key: str) -> str:
    value = fields.get(key)
    return composed(value) if isinstance(value, str) else ""

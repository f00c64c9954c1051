"""Planning rules for a commit of a source: ownership, drift, pausing and pruning.

`PlanService.prepare_source` applies them, for a sync and for `job plan --source`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec
from croncord.domain.source_model import (
    SOURCE_ACTOR,
    ManagedJob,
    Source,
    is_same_definition,
    managed_message,
)
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, NotFound
from croncord.operations import Json
from croncord.operations.job_plans import DesiredJobs, Location, Plan
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import with_hidden_upstream
from croncord.service.auth.visibility import sees
from croncord.service.lookup import seen_jobs
from croncord.service.plans.comparison import Comparison, Step
from croncord.service.plans.source_doubts import Doubt, DoubtFinder
from croncord.service.plans.source_identity import (
    Definition,
    JobIdentities,
    KnownJob,
    belongs_to_same_team,
)
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.auth.accounts import is_at_level_7
from croncord.state.sources.managed_jobs import MANAGED_JOBS, RecordChange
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


def source_caller(state: ClusterState, source: Source, *, by_admin: bool = False) -> Caller:
    return Caller(
        source.actor,
        "viewer",
        "",
        grants=(source.spec.grant,),
        is_admin_sync=by_admin,
        is_at_level_7=is_at_level_7(state),
    )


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
        self.caller = source_caller(state, source, by_admin=options.by_admin)
        self.records: list[RecordChange] = []
        self.held = ""
        self._state = state
        self._source = source
        self._commit = commit
        self._options = options
        self._identities = JobIdentities(state, source, self.caller, ())
        self._overridden_names: dict[str, str] = {}
        """The names that jobs keep in the cluster, by their names in the repository."""

    async def read(self, desired: DesiredJobs) -> DesiredJobs:
        """Return the definitions to plan, without the renames that are already applied."""
        if desired.prune or desired.keep or desired.delete or desired.versions:
            message = "cannot be combined with prune, keep, delete or versions"
            hint = "The source's settings decide which jobs are deleted."
            raise Invalid([FieldError("source", message)], hint=hint)
        definitions = [
            Definition(_name(it, "name"), _name(it, "renamed_from"))
            async for it in paced(desired.jobs)
        ]
        self._identities = JobIdentities(self._state, self._source, self.caller, definitions)
        await self._identities.match_names()
        jobs = [
            fields | {"renamed_from": ""} if definition.is_rename_applied else fields
            async for fields, definition in paced(zip(desired.jobs, definitions, strict=True))
        ]
        return DesiredJobs(jobs=tuple(jobs), locations=desired.locations)

    async def apply(self, comparison: Comparison) -> None:
        steps = comparison.steps
        identities = self._identities
        valid: dict[Definition, Step] = {}
        async for step, definition in paced(zip(steps, identities.definitions, strict=True)):
            if step.spec is None or step.errors:
                continue
            if definition.known and self._stays_drifted(definition.known, step.spec):
                self._keep_drift(step, definition.known)
            else:
                definition.spec = step.spec
                valid[definition] = step
        new = [it for it, step in valid.items() if it.known is None and step.old is None]
        await identities.recognize(new, take_over=self._options.take_over)
        async for definition, step in paced(valid.items()):
            try:
                self._define(step, definition)
            except (Conflict, Forbidden) as error:
                step.reject(error, "name")
        if all(step.name for step in steps):  # a definition without a name could be any job's
            removed = [self._remove(it) async for it in paced(identities.removed())]
            removals = sorted(filter(None, removed), key=lambda step: step.name)
            doubts = await self._doubts(valid, comparison)
            if self._options.allow_deletes:
                _warn_of_twins(doubts, valid, steps + removals)
            else:
                reasons = self._deletion_hold(removals, is_empty=not steps), _ambiguity(doubts)
                self.held = ", and ".join(filter(None, reasons))
                _warn_of_doubts(doubts, valid)
            steps += removals
        if self.held:
            comparison.notes.append(
                f"The commit is held because {self.held}. To apply it as planned, an admin can run "
                f"{self._sync_command('--allow-deletes')}."
            )

    def _stays_drifted(self, owned: KnownJob, spec: JobSpec) -> bool:
        """Keep an override, even a deletion, until the job changes in git or a sync has `--reset`."""
        if owned.job_id in ADOPTIONS.of(self._state):  # the override itself may have changed it
            spec = replace(spec, autonomous=owned.spec.autonomous)
        is_same = is_same_definition(owned.spec, spec) and owned.record.paused == spec.paused
        return is_same and owned.record.definition is not None and not self._options.reset

    def _keep_drift(self, step: Step, owned: KnownJob) -> None:
        step.change = "unchanged"
        step.spec = None
        step.old = self._visible(owned)
        if step.old and step.old.name != step.name:
            self._overridden_names[step.name] = step.old.name
            step.name = step.old.name
        what = "has drifted from the repository" if owned.job else "was deleted with an override"
        step.warnings = [
            f"The job {what}. To restore it, an admin can run {self._sync_command('--reset')}."
        ]
        self._update(owned, replace(owned.record, file=step.location.file, is_orphaned=False))

    def _claim(self, step: Step, definition: Definition, spec: JobSpec) -> KnownJob | None:
        """Select the managed or deleted job that the step changes. Raises Conflict, Forbidden."""
        identities = self._identities
        known = definition.known
        if known and known.job is None and (step.old or known.deleted is None):
            self._update(known, None)  # its name is taken, or it was purged
            identities.match(definition, known := None)
        if known is None and step.old:  # an overridden name, or a job of another source
            known = identities.unmatched(step.old.id)
            if known is None:
                self._take_over(step, spec, step.old)
                return None
            if not identities.may_continue(known, definition, take_over=self._options.take_over):
                raise self._managed_elsewhere(known)
            identities.match(definition, known)
        if known is not None:
            self._continue(step, known)
        return known

    def _continue(self, step: Step, known: KnownJob) -> None:
        """Make the step an edit, an adoption or a restore of the job."""
        step.warnings = []
        if not self._identities.is_own(known):
            is_released = self._options.take_over or not known.is_defined
            if not is_released:
                raise self._managed_elsewhere(known)
            step.warnings.append(f"The job moves here from source {known.record.source}.")
        if known.deleted is not None:
            step.new_id = known.job_id
            step.warnings.append(
                f"This restores the deleted job {known.deleted.job.name!r}, with its ID, run "
                "history, webhooks and pause."
            )
            return
        step.old = self._visible(known)
        if step.old is None:
            raise Forbidden(
                f"job {step.name!r} no longer has one of the tags of source {self._source.name}",
                hint="Add such a tag to the job with `croncord job edit --override REASON`.",
            )
        # The planner checks one step for each name, and the other job may have a step too.
        if (other := self._state.job_named(step.name)) and other.id != known.job_id:
            raise Conflict(
                f"cannot rename {step.old.name!r} to {step.name!r}, because both jobs exist",
                hint=f"Rename or delete job {step.name!r} first.",
            )

    def _managed_elsewhere(self, known: KnownJob) -> Conflict:
        record = known.record
        take_over = f"an admin can run {self._sync_command('--take-over')}"
        if known.is_defined:
            step = (
                f"To move it here, remove it from source {record.source}. If that source cannot "
                f"apply its commit, {take_over}."
            )
        else:
            step = f"To replace it, {take_over}."
        name = known.job.name if known.job else known.name
        return Conflict(
            managed_message(name, record.source, record.file),
            hint=f"{step} Otherwise, choose another name.",
        )

    def _take_over(self, step: Step, spec: JobSpec, job: Job) -> None:
        if other := MANAGED_JOBS.of(self._state).get(job.id):  # another definition is that job
            raise Conflict(
                managed_message(job.name, other.source, other.file),
                hint="Choose another name, or delete that job first.",
            )
        self.caller.require_define(spec)  # a takeover would not help, so do not suggest it
        if belongs_to_same_team(self._source, job.spec, spec):
            is_allowed = self._options.manual
            detail = ""
            command = self._sync_command()
        else:
            is_allowed = self._options.take_over
            command = self._sync_command("--take-over")
            detail = "; its tags, owner or Unix user suggest that it is another team's"
        if not is_allowed:
            raise Conflict(
                f"job {job.name!r} already exists, and no source manages it{detail}",
                hint=f"To take it over, an admin can run {command}. Otherwise, choose another name.",
            )
        step.warnings.append(
            f"The source takes over the existing job {job.name!r}. Only {command} does this."
        )

    def _define(self, step: Step, definition: Definition) -> None:
        """Give the job the repository's definition. Raises Conflict, Forbidden."""
        in_file = definition.spec
        assert in_file is not None
        known = self._claim(step, definition, in_file)
        before, deleted = (known.record, known.deleted) if known else (None, None)
        old = step.old
        spec = in_file
        if earlier := deleted.job if deleted else old:
            spec = replace(spec, paused=_decide_pause(step, earlier, in_file, before))
        step.spec = spec = spec.with_upstream_renamed(self._overridden_names)
        # A save keeps the dependencies that the source cannot see, such as on another team's job.
        stored = spec
        if old and spec != old.spec:
            stored = with_hidden_upstream(self._state, self.caller, spec, old)
        if old:
            step.change = "unchanged" if stored == old.spec else "update"
        is_drifted = not is_same_definition(stored, in_file)
        if is_drifted:
            step.warnings.append(
                "The job remains drifted: one of its upstream jobs was renamed with an override, "
                "or the source cannot access it."
            )
        elif before and before.override and step.change == "update":
            step.warnings.append("This replaces the changes that were made with an override.")
        record = self._record_after(step, in_file, before, is_drifted=is_drifted)
        if record != before or step.change != "unchanged":
            change = replace(
                RecordChange.of(step.job_id, old, record),
                restored_version=deleted.job.version if deleted else 0,
                taken_from=before.source if before and before.source != record.source else "",
            )
            self.records.append(change)

    def _record_after(
        self, step: Step, in_file: JobSpec, before: ManagedJob | None, *, is_drifted: bool
    ) -> ManagedJob:
        """Return the job's record after the step. That of a drifted job holds the file's definition."""
        record = ManagedJob(
            source=self._source.name,
            file=step.location.file,
            commit=self._commit,
            paused=in_file.paused,
        )
        if is_drifted:
            record = replace(record, definition=in_file, override=before and before.override)
        if before and step.change == "unchanged" and before.definition == record.definition:
            record = replace(record, commit=before.commit)  # the one that last changed the job
        return record

    def _remove(self, owned: KnownJob) -> Step | None:
        """Delete or orphan a job that the repository no longer defines."""
        job = self._visible(owned)
        location = Location(file=owned.record.file)
        is_pruned = self._source.spec.prune and not owned.record.is_restored
        if owned.job is None or (job and is_pruned):
            self._update(owned, None)
            if job is None:
                return None
            return Step(job.name, "delete", job, location=location)
        if owned.record.is_orphaned:
            return None
        self._update(owned, replace(owned.record, is_orphaned=True))
        return Step(job.name if job else owned.spec.name, "orphan", job, location=location)

    async def _doubts(
        self, steps: Mapping[Definition, Step], comparison: Comparison
    ) -> list[Doubt]:
        # A takeover names its job.
        unsure = [
            it for it, step in steps.items() if not step.errors and (it.known or not step.old)
        ]
        unmanaged = (
            job
            for job in seen_jobs(self._state, self.caller)
            if job.id not in MANAGED_JOBS.of(self._state) and not comparison.mentions(job)
        )
        finder = DoubtFinder(self._identities, self._sync_command("--take-over"))
        return await finder.find(unsure, unmanaged)

    def _deletion_hold(self, removals: Sequence[Step], *, is_empty: bool) -> str:
        if not removals:
            return ""
        if is_empty:
            return "no job is left in the source's path"
        deleted = [step.old for step in removals if step.change == "delete" and step.old]
        count = len(deleted)
        limit = self._source.spec.prune_limit
        noun = "job" if count == 1 else "jobs"
        if count <= limit:
            return ""
        return f"{count:,} {noun} would be deleted, and the prune limit is {limit:,}"

    def _update(self, owned: KnownJob, record: ManagedJob | None) -> None:
        if record != owned.record:
            self.records.append(RecordChange.of(owned.job_id, owned.job, record))

    def _visible(self, owned: KnownJob) -> Job | None:
        return owned.job if sees(self.caller, owned.job) else None

    def _sync_command(self, *options: str) -> str:
        return f"`croncord source sync {' '.join((self._source.name, *options))}`"


def _ambiguity(doubts: Sequence[Doubt]) -> str:
    if not doubts:
        return ""
    first = doubts[0]
    more = f" ({len(doubts):,} jobs are ambiguous)" if doubts[1:] else ""
    return f"job {first.definition.name!r} {first.suspicion}{more}. {first.remedy}"


def _warn_of_doubts(doubts: Sequence[Doubt], steps: Mapping[Definition, Step]) -> None:
    for it in doubts:
        steps[it.definition].warnings.append(
            f"This job {it.suspicion}. {it.remedy}. If you confirm the commit instead, it does "
            "not get the other job's pause, and both run unless the other one is deleted."
        )


def _warn_of_twins(
    doubts: Sequence[Doubt], steps: Mapping[Definition, Step], all_steps: Sequence[Step]
) -> None:
    """After a confirmation, say which jobs now do the same work."""
    replaced = {it.job_id for it in all_steps if it.change in ("delete", "update")}
    for it in doubts:
        if it.twin is not None and it.twin.id not in replaced:
            steps[it.definition].warnings.append(
                f"Job {it.twin.name!r} does the same work. Delete it if only one should run."
            )


def _decide_pause(step: Step, job: Job, in_file: JobSpec, before: ManagedJob | None) -> bool:
    """Return whether the job is paused after the step, and warn if a user's pause remains.

    `paused` applies only when it changes in the file. A revert must not end a user's pause.
    """
    if in_file.paused == (before is not None and before.paused):
        return job.spec.paused
    if in_file.paused or not job.spec.paused or job.paused_by.startswith(SOURCE_ACTOR):
        return in_file.paused
    step.warnings.append(
        f"The job stays paused, because {job.paused_by} paused it. Resume it with "
        "`croncord job resume`."
    )
    return True


def _name(fields: Json, key: str) -> str:
    value = fields.get(key)
    return composed(value) if isinstance(value, str) else ""

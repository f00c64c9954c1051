"""First phase of a plan: parse the desired jobs and match them with the existing ones."""

import secrets
from collections.abc import Container
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.fields import write_fields
from croncord.domain.jobs.validation import composed, read_job_fields
from croncord.domain.model import Job, JobSpec
from croncord.errors import Conflict, CronCordError, FieldError, Forbidden, Invalid, TooLarge
from croncord.operations import Json
from croncord.operations.job_plans import DesiredJobs, Location, PlanError
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import with_hidden_upstream, without_hidden_upstream
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.definitions import as_saved
from croncord.service.jobs import pauses
from croncord.service.jobs.past_times import require_future_times
from croncord.service.jobs.saving import with_omitted
from croncord.service.lookup import normalize_names, seen_jobs
from croncord.service.patterns import PatternChecker
from croncord.state.delegations.qualifying import dependents
from croncord.state.quiet.table import pause_details
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_ERRORS_MAX: Final = 50_000
_NAME_MAX: Final = 128
_NOT_STORED: Final = frozenset({"renamed_from", "created_at"})


@dataclass(eq=False)
class Step:
    """The planned change to one job."""

    name: str
    change: Literal["create", "update", "delete", "orphan", "unchanged"]
    old: Job | None = None
    """The existing job, which has another name if it is renamed."""
    spec: JobSpec | None = None
    """The desired definition; None if it is invalid or the job has none."""
    location: Location = field(default_factory=Location)
    errors: list[PlanError] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    keeps_paused: bool = False
    """The job stays paused or active, even if that changes before the commit."""
    checked_at: datetime | None = None
    """When its `@at` times were checked."""
    new_id: str = field(default_factory=lambda: secrets.token_hex(8))

    @property
    def job_id(self) -> str:
        return self.old.id if self.old else self.new_id

    @property
    def renamed_from(self) -> str:
        return self.old.name if self.old and self.old.name != self.name else ""

    def reject(self, error: CronCordError, field_name: str = "") -> None:
        """Record an error. An `Invalid` names its own fields."""
        found = (
            error.errors if isinstance(error, Invalid) else [FieldError(field_name, error.message)]
        )
        self.errors += [
            PlanError.of(
                self.location,
                job=self.name,
                field=it.field,
                message=it.message,
                hint=error.hint,
                status=error.status,
            )
            for it in found
        ]


class Comparison:
    """The steps from the jobs that a caller sees to the desired jobs. Permissions are not checked."""

    def __init__(
        self, state: ClusterState, patterns: PatternChecker, caller: Caller, now: datetime
    ) -> None:
        self.state = state
        self._now = now
        self.caller = caller
        self.steps: list[Step] = []
        """One for each definition, in their order, and then the deletions."""
        self.notes: list[str] = []
        self.errors: list[PlanError] = []
        """Those that concern no single job."""
        self._error_count = 0
        self._patterns = patterns
        self._defined: dict[str, Step] = {}
        self._renamed: dict[str, Step] = {}
        """By the value of `renamed_from`."""

    async def add(self, desired: DesiredJobs, *, is_validated: bool = False) -> None:
        """Add the steps. The definitions of a source's commit keep `paused` as in their files."""
        locations = desired.locations or [Location()] * len(desired.jobs)
        async for fields, location in paced(zip(desired.jobs, locations, strict=True)):
            self.steps.append(self._match(fields.get("name"), location))
        upstream: set[str] = set()
        async for step, fields in paced(zip(self.steps, desired.jobs, strict=True)):
            if fields.get("renamed_from") not in (None, ""):
                self._rename(step, fields["renamed_from"])
            await self._parse(step, fields, is_validated=is_validated)
            self._check_times(step, fields, is_file=True)
            if not self.caller.source_name:
                self._decide_pause(step, fields, keep_paused=desired.keep_paused)
            if step.spec:
                step.spec = with_omitted(self.state, step.spec, fields, step.old)
                upstream.update(it.job for it in step.spec.after)
            self._count_errors(step)
        await self._add_deletions(desired)
        replaced = {step.job_id for step in self.steps}
        async for step in paced(self.steps):
            self._compare(step, upstream, replaced)

    def _compare(
        self, step: Step, upstream: Container[str] = (), replaced: Container[str] = ()
    ) -> None:
        """`upstream` has the names in the new `after` lists of the jobs with the IDs `replaced`."""
        if step.spec is None or step.old is None:
            return
        if step.spec.autonomous:
            others = dependents(self.state, step.spec, step.old)
            is_upstream = step.name in upstream or any(it.id not in replaced for it in others)
            step.spec = as_saved(self.state, step.job_id, step.spec, has_dependents=is_upstream)
            if not (step.spec.autonomous or step.old.spec.autonomous):
                step.warnings.append("autonomous stays off, because this job needs the cluster.")
        if self.is_unchanged(step.spec, step.old) and not self.removed_pause_end(step):
            step.change = "unchanged"

    async def add_edit(self, job: Job, fields: Json) -> Step:
        """Add a patched definition of this version of a job, with `paused` only if it is patched."""
        step = self._defined[job.name] = Step(job.name, "update", job)
        self.steps.append(step)
        await self._parse(step, fields)
        self._check_times(step, fields, is_file=False)
        if step.spec:
            try:
                step.spec, step.keeps_paused, _ = pauses.patched(
                    self.caller, step.spec, fields, job
                )
            except Forbidden as error:
                step.reject(error, "paused")
        self._compare(step)
        self._count_errors(step)
        return step

    def removed_pause_end(self, step: Step) -> datetime | None:
        """Return the end time of the job's pause if the definition pauses it without one."""
        if not (step.spec and step.spec.paused) or step.keeps_paused or self.caller.source_name:
            return None
        return pause_details(self.state, step.job_id).until

    def mentions(self, job: Job) -> bool:
        """Whether a definition, even an invalid one, has the job's name or is renamed from it."""
        return job.name in self._defined or job.name in self._renamed

    def visible_spec(self, job: Job) -> JobSpec:
        return without_hidden_upstream(self.state, self.caller, job).spec

    def is_unchanged(self, spec: JobSpec, old: Job) -> bool:
        visible = self.visible_spec(old)
        if spec == visible or with_hidden_upstream(self.state, self.caller, spec, old) == old.spec:
            return True
        try:  # an earlier release may have stored the job in another notation
            return spec == read_job_fields(write_fields(visible))
        except Invalid:
            return False

    def _count_errors(self, step: Step) -> None:
        self._error_count += len(step.errors)
        if self._error_count > _ERRORS_MAX:
            raise TooLarge(
                f"the jobs have more than {_ERRORS_MAX:,} errors",
                hint="Plan a few of the jobs to see their errors.",
            )

    def _find(self, name: str) -> tuple[str, Job | None]:
        """Return the name as it is or would be stored, and the visible job of that name."""
        for job in map(self.state.job_named, (name, composed(name))):
            if job is not None and sees(self.caller, job):
                return job.name, job
        return composed(name)[:_NAME_MAX], None

    def _match(self, given: object, location: Location) -> Step:
        name, old = self._find(given if isinstance(given, str) else "")
        step = Step(name, "update" if old else "create", old, location=location)
        if name and (first := self._defined.setdefault(name, step)) is not step:
            also = f", also in {first.location.text}" if first.location.file else ""
            step.reject(_invalid("name", f"{name} is defined twice{also}", "Remove or rename one."))
        return step

    def _rename(self, step: Step, given: object) -> None:
        def reject(message: str, hint: str) -> None:
            step.reject(_invalid("renamed_from", message, hint))

        if not isinstance(given, str):
            reject("must be a string", "Set it to the job's previous name.")
            return
        name, former = self._find(given)
        first = self._renamed.setdefault(name, step)
        if name == step.name:
            reject("is the job's own name", "Set it to the job's previous name, or remove it.")
        elif first.name != step.name:
            message = f"both {first.name!r} and {step.name!r} are renamed from {name!r}"
            reject(message, "Remove renamed_from from one of them.")
        elif name in self._defined:
            hint = "Remove that definition. To reuse the name, first apply the rename and remove renamed_from."
            reject(f"job {name!r} is still defined", hint)
        elif former and step.old:
            message = f"cannot rename {name!r} to {step.name!r}, because both jobs exist"
            hint = "Delete one of the two jobs, or remove renamed_from."
            step.reject(Conflict(message, hint=hint), "renamed_from")
        elif former:
            step.old = former
            step.change = "update"
        elif step.old is None:
            step.warnings.append(f"There is no job {name!r} to rename, so this is a new job.")

    async def _parse(self, step: Step, fields: Json, *, is_validated: bool = False) -> None:
        old = step.old
        fields = {name: value for name, value in fields.items() if name not in _NOT_STORED}
        if is_validated and old:
            spec = msgspec.convert(fields, JobSpec)
            if replace(spec, paused=old.spec.paused) == old.spec:  # so its patterns are checked too
                step.spec = spec
                return
        try:
            spec = await self._patterns.read_job(self.caller, fields, old.spec if old else None)
        except Invalid as error:
            step.reject(error)
            return
        step.spec = normalize_names(spec, old)

    def _check_times(self, step: Step, fields: Json, *, is_file: bool) -> None:
        if step.spec is None:
            return
        step.checked_at = self._now
        try:
            require_future_times(
                self.state, step.spec, step.old, fields, self._now, is_file=is_file
            )
        except Invalid as error:
            step.reject(error)

    def _decide_pause(self, step: Step, fields: Json, *, keep_paused: bool) -> None:
        if step.spec is None or step.old is None:
            return
        try:
            if keep_paused and "paused" not in fields:
                decided = pauses.keeping_pause(step.spec, step.old)
            else:
                decided = pauses.replaced(self.state, self.caller, step.spec, fields, step.old)
        except Forbidden as error:
            step.reject(error, "paused")
            return
        step.spec = decided.spec
        step.keeps_paused = decided.keeps_paused
        step.warnings += decided.warnings

    async def _add_deletions(self, desired: DesiredJobs) -> None:
        deleted: dict[str, Job] = {}
        async for name, job in paced(map(self._find, dict.fromkeys(desired.delete))):
            if step := self._defined.get(name) or self._renamed.get(name):
                message = f"job {name!r} is both defined and deleted"
                step.reject(_invalid("name", message, "Remove it from `delete` or from `jobs`."))
            elif job is not None:
                deleted[name] = job
        # A definition without a name could be that of any job.
        if desired.prune and all(step.name for step in self.steps):
            deleted |= await self._pruned(desired, deleted)
        self.steps += [Step(name, "delete", deleted[name]) async for name in paced(sorted(deleted))]

    async def _pruned(self, desired: DesiredJobs, deleted: Container[str]) -> dict[str, Job]:
        """Return the jobs that `prune` deletes in addition. Deleting all of them is an error."""
        kept = {name async for name, _ in paced(map(self._find, desired.keep))}
        others = [
            job
            async for job in paced(seen_jobs(self.state, self.caller))
            if job.name not in deleted and self._is_prunable(job)
        ]
        pruned = {job.name: job for job in others if job.name not in kept}
        if pruned and len(pruned) == len(others) and not desired.jobs:
            error = Conflict(
                f"no job is defined, so this would delete all jobs that you may edit ({len(pruned):,})",
                hint="To delete all jobs, add --allow-deletes. In the API, name the jobs in `delete`.",
            )
            self.errors.append(PlanError.of(error, job="", file="", line=0, field="prune"))
        return pruned

    def _is_prunable(self, job: Job) -> bool:
        # A team's job that runs as another user or on other nodes cannot be in the team's files.
        is_managed = job.id in MANAGED_JOBS.of(self.state)
        return not (is_managed or self.mentions(job)) and self.caller.may_define(job.spec)


def _invalid(field_name: str, message: str, hint: str) -> Invalid:
    return Invalid([FieldError(field_name, message)], hint=hint)

"""Second phase of a plan: try the steps on a draft of the state, in an order that can be saved."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.model import Job, JobSpec
from croncord.errors import Conflict, CronCordError, FieldError, Forbidden, Invalid, VersionChanged
from croncord.operations.job_plans import PlanError
from croncord.service.auth.approval_permissions import reserved_changes
from croncord.service.jobs.check import REJECTIONS, field_errors
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.plans.comparison import Comparison, Step


class StepCheck:
    """Records in each step why saving would reject it.

    A placeholder takes the place of a rejected job, so that other steps do not fail because of it.
    """

    def __init__(
        self, comparison: Comparison, draft: JobDraft, versions: Mapping[str, int]
    ) -> None:
        self._comparison = comparison
        self._draft = draft
        self._versions = versions
        self._steps = {step.name: step for step in comparison.steps if step.name}
        self._steps |= {step.name: step for step in comparison.steps if not step.errors}
        self._new_names = {it.renamed_from: it.name for it in comparison.steps if it.renamed_from}

    async def run(self) -> list[Step]:
        """Return the steps that need a command, in the order of saving."""
        needed = []
        async for step in paced(self._in_saving_order()):
            if step.change != "unchanged" or (step.old and step.old.spec.upstream_jobs):
                self._draft.find(step.job_id)  # warnings look up upstream jobs in the draft
            self._check_upstream_names(step)
            if self._comparison.caller.source_name and not step.errors:
                self._check_for_source(step)
            if step.change in ("create", "update", "delete") and not step.errors:
                try:
                    if await self._try(step):
                        needed.append(step)
                except REJECTIONS as error:
                    self._reject(step, error)
                    await self._find_further_errors(step)
            if step.errors:
                self._draft.put_placeholder(step.job_id, step.name)
        return needed

    def _check_for_source(self, step: Step) -> None:
        caller = self._comparison.caller
        if step.change == "unchanged" and step.spec:
            try:  # the source's grant may have changed since it saved the job
                self._draft.require_grant(step.spec)
            except Forbidden as error:
                self._reject(step, error)
        elif caller.is_admin_sync and _needs_admin(step):
            step.warnings.append(
                "Admins approve the runs of this job, so only an admin's "
                f"`croncord source sync {caller.source_name}` applies this change."
            )

    def _reject(self, step: Step, error: CronCordError) -> None:
        if step.spec is None or isinstance(error, Conflict):
            step.reject(error)
        else:
            step.reject(
                error, field_errors(error, self._comparison.caller, step.spec.tags)[0].field
            )

    async def _find_further_errors(self, step: Step) -> None:
        """Try again without a bad reference, because saving reports only the first one."""
        spec = step.spec
        while spec and (spec := _without_reference(spec, step.errors[-1])):
            try:
                await self._draft.save(spec, self._draft.find(step.job_id), step.job_id)
            except Invalid as error:
                step.reject(error)
            except REJECTIONS:
                return  # possibly caused by the removed reference
            else:
                return

    def _in_saving_order(self) -> list[Step]:
        """Upstream jobs are saved first. Deletions follow, downstream jobs first."""
        names = upstream_first(self._steps, self._upstream)
        steps = [self._steps[name] for name in names if name in self._steps]
        deletions = [step for step in reversed(steps) if step.change == "delete"]
        last = dict.fromkeys(filter(self._must_lose_dependents, steps))
        return [
            *(it for it in steps if it.change != "delete" and it not in last),
            *deletions,
            *last,
        ]

    def _must_lose_dependents(self, step: Step) -> bool:
        is_autonomous = step.old and step.spec and step.spec.autonomous
        return bool(is_autonomous and self._comparison.state.jobs_after(step.name))

    def _upstream(self, name: str) -> Sequence[str]:
        step = self._steps.get(name)
        job = self._comparison.state.job_named(name)
        spec = step.spec if step and step.spec else job and job.spec
        return [self._new_names.get(it, it) for it in spec.upstream_jobs] if spec else ()

    def _check_upstream_names(self, step: Step) -> None:
        if step.spec is None:
            return
        for name in dict.fromkeys(step.spec.upstream_jobs):
            if new_name := self._new_names.get(name):
                field = "wait_for" if name in step.spec.awaited_jobs else "after"
                message = f"job {name!r} is renamed to {new_name!r}"
                step.reject(Invalid([FieldError(field, message)], hint="Use the new name."))

    async def _try(self, step: Step) -> bool:
        """Apply the step to the draft, and return whether it changes anything there."""
        self._check_version(step)
        if step.spec is None:
            await self._draft.delete(step.job_id)
            return True
        for upstream in map(self._steps.get, step.spec.upstream_jobs):
            if upstream and upstream is not step and not self._draft.find(upstream.name):
                # Only in a cycle, which is reported when that job is saved.
                self._draft.put_placeholder(upstream.job_id, upstream.name)
        old = self._draft.find(step.job_id)
        if old and _follows_rename(step, step.spec, old):
            return False
        await self._draft.save(step.spec, old, step.job_id)
        return True

    def _check_version(self, step: Step) -> None:
        version = step.old.version if step.old else 0
        expected = self._versions.get(step.name, self._versions.get(step.renamed_from, version))
        if expected != version:
            now = f"is at version {version}" if version else "does not exist"
            then = f"is based on version {expected}" if expected else "creates it"
            raise VersionChanged(
                f"the job {now}, but your change {then}", hint="Review a new plan, then apply it."
            )


def _needs_admin(step: Step) -> bool:
    if step.old is None or step.old.spec.approver != "admin":
        return False
    return bool(reserved_changes(step.old, step.spec)) if step.spec else step.change == "delete"


def _without_reference(spec: JobSpec, error: PlanError) -> JobSpec | None:
    """Remove the secret, calendar or channel that an error names; None for other errors."""
    if error.field not in ("secrets", "calendars", "business_days.calendars", "notify.channels"):
        return None
    parent, _, field = error.field.rpartition(".")
    holder = getattr(spec, parent) if parent else spec
    names = getattr(holder, field)
    rest = tuple(name for name in names if repr(name) not in error.message)
    if rest == names:
        return None
    shortened = replace(holder, **{field: rest})
    return replace(spec, **{parent: shortened}) if parent else shortened


def _follows_rename(step: Step, spec: JobSpec, drafted: Job) -> bool:
    """Whether renaming upstream jobs has already made all the changes of this step."""
    old = step.old
    if old is None or drafted.spec.upstream_jobs == old.spec.upstream_jobs:
        return False
    return drafted.spec == spec

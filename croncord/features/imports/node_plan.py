"""Plans and applies the changes of an import through the API or the web UI."""

from collections.abc import Sequence
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.fields import write_fields
from croncord.domain.jobs.validation import composed
from croncord.domain.model import JobSpec
from croncord.errors import TooLarge
from croncord.features.imports.changes import Change, ChangeSet, nothing_imported
from croncord.jobfiles.reader import with_history
from croncord.operations import Json
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.check import REJECTIONS
from croncord.service.plans.comparison import Step
from croncord.service.plans.service import Planned

_DEFAULTS: Final = {
    name: it
    for name, it in write_fields(JobSpec(name="", script="")).items()
    if name not in ("name", "script")
}


class NodePlan:
    """One caller's changes. `refused` has the reason for each one that is left out."""

    def __init__(self, services: Services, caller: Caller, changes: ChangeSet) -> None:
        self._services = services
        self._caller = caller
        self._changes = changes
        self.refused: dict[str, str] = {}

    async def check(self) -> Planned:
        """Return the plan of the changes that the cluster accepts."""
        changes = self._changes
        while True:
            jobs = [_fields(it) async for it in paced(changes.accepted.values()) if it.spec]
            planned = await self._services.plans.prepare(
                self._caller.for_dry_run(),
                DesiredJobs(jobs=tuple(jobs), delete=changes.deletions),
                brief=True,
            )
            if not changes.leave_out(planned.plan.errors):
                break
        self.refused = {name: it.message for name, it in changes.refused.items()}
        return planned

    async def apply(self, planned: Planned) -> None:
        if errors := planned.plan.errors:  # only a size limit concerns no single job
            raise TooLarge(errors[0].message, hint="Import fewer jobs at a time, or use the CLI.")
        if planned.changes:
            await self._all_at_once([it for it in planned.steps if it.change != "unchanged"])

    async def _all_at_once(self, steps: Sequence[Step]) -> None:
        jobs = []
        async for step in paced(steps):
            if step.spec:
                jobs.append(fields := _fields(self._change(step)) | {"paused": step.spec.paused})
                if step.old and step.old.spec.paused == step.spec.paused:
                    del fields["paused"]  # a pause does not change the job's version
        body = DesiredJobs(
            jobs=tuple(jobs),
            delete=self._changes.deletions,
            versions={it.name: self._change(it).version for it in steps},
            keep_paused=True,
        )
        try:
            await self._services.plans.apply(self._caller, PlanRequest(body=body, brief=True))
        except REJECTIONS as error:
            self.refused |= {self._change(it).name: nothing_imported(error.message) for it in steps}

    def _change(self, step: Step) -> Change:
        return self._changes.accepted[composed(step.name)]


def _definition(change: Change) -> Json:
    """Omit defaults: they take long to validate, and `paused = false` would resume the job."""
    fields: Json = write_fields(change.spec)
    return {name: it for name, it in fields.items() if (name, it) not in _DEFAULTS.items()}


def _fields(change: Change) -> Json:
    return with_history(_definition(change), change.renamed_from, change.created_at)

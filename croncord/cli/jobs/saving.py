"""Planning and saving for `job apply` and the imports: as one change, or else job by job."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.jobs.batch_save import BatchSave
from croncord.cli.jobs.local_plan import jobs_by_name, local_plan
from croncord.cli.jobs.plan import plan_error
from croncord.cli.jobs.plan_output import note_errors
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.domain.fields import write_sparse
from croncord.domain.jobs.validation import composed
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.jobfiles.reader import JobFiles
from croncord.operations import job_plans as plans
from croncord.operations import jobs as ops


async def plan_to_apply(
    client: Transport, files: JobFiles, request: plans.PlanRequest
) -> tuple[plans.Plan, bool]:
    """Return the plan, and whether it can be applied as one change."""
    try:
        plan = (await client.call(plans.PLAN_JOBS, request)).value
    except (Forbidden, TooLarge):
        plan = await local_plan(client, files, request)
    if cause := _why_not_atomic(plan):
        plan = _job_by_job(plan, cause)
    return plan, not cause


def _why_not_atomic(plan: plans.Plan) -> str:
    changes = sum(it.change != "unchanged" for it in plan.items)
    if changes > plans.CHANGES_MAX:
        return f"more than {plans.CHANGES_MAX:,} jobs change"
    return next((it.message for it in plan.errors if _is_over_limit(it)), "")


def _is_over_limit(error: plans.PlanError) -> bool:
    return error.status == TooLarge.status and not error.job


def _job_by_job(plan: plans.Plan, cause: str) -> plans.Plan:
    """Adapt a plan to saving one job at a time, where a rename would outdate other versions."""
    refusal = Conflict(
        "a rename needs an atomic change",
        hint="Rename the job with `croncord job edit OLD --name NEW`, then apply the files.",
    )
    errors = [it for it in plan.errors if not _is_over_limit(it)]
    errors += [plan_error(refusal, it.job, "renamed_from") for it in plan.items if it.renamed_from]
    return replace(
        plan, can_apply=not errors, errors=errors, notes=[*plan.notes, not_atomic(cause)]
    )


def not_atomic(cause: str) -> str:
    return f"This change is not atomic: the jobs are saved one at a time, because {cause}."


class Saving:
    """Applies only the changes that a plan has shown, to the versions that it compared."""

    def __init__(
        self,
        client: Transport,
        files: JobFiles,
        items: Sequence[plans.PlannedChange],
        *,
        override: str = "",
    ) -> None:
        self._client = client
        self._override = override
        self._changes = [it for it in items if it.change != "unchanged"]
        by_name = {composed(it.spec.name): it for it in files.definitions}
        self._saves = [
            (it, by_name[composed(it.job)]) for it in self._changes if it.change != "delete"
        ]
        self._deletions = [it for it in self._changes if it.change == "delete"]
        self._pause_changes = {it.job for it in self._changes if _changes_pause(it)}
        self._turned_off = {
            it.job for it, job in self._saves if job.fields.get("autonomous") is False
        }
        self._created_at = {it.job: job.created_at for it, job in self._saves if job.created_at}
        self.done: list[str] = []
        self.errors: list[plans.PlanError] = []

    async def run(self, *, is_atomic: bool) -> None:
        if self._changes:
            await (self._all_at_once() if is_atomic else self._one_at_a_time())

    async def _all_at_once(self) -> None:
        body = plans.DesiredJobs(
            jobs=tuple(_as_shown(item, job.fields) for item, job in self._saves),
            locations=tuple(job.location for _, job in self._saves),
            delete=tuple(it.job for it in self._deletions),
            versions={it.job: it.version for it in self._changes},
            keep_paused=True,
        )
        request = plans.PlanRequest(body=body, override=self._override, brief=True)
        try:
            await self._client.call(plans.APPLY_JOBS, request)
        except TooLarge as error:
            if any(it.renamed_from for it in self._changes):
                raise
            note(f"note: {not_atomic(fmt.printable(error.message))}")
            await self._one_at_a_time()
        except (Invalid, Conflict, NotFound) as error:
            note_errors([plan_error(error)])
            self.errors = [plan_error(error, it.job) for it in self._changes]
        else:
            self.done = [it.job for it in self._changes]

    async def _one_at_a_time(self) -> None:
        changes = [
            JobChange("update", it.job, replace(job.spec, name=it.job), it.version)
            for it, job in self._saves
        ] + [JobChange("delete", it.job, version=it.version) for it in self._deletions]
        ordered = in_saving_order(changes, await jobs_by_name(self._client))
        saving = BatchSave([(it.name, partial(self._save, it)) for it in ordered])
        try:
            await saving.run("applying")
        finally:
            self.done = saving.done
            self.errors = [plan_error(error, name) for name, error in saving.refused.items()]
            note_errors(self.errors)
        if self.errors:
            note("Only the rejected changes were not applied.")

    async def _save(self, change: JobChange) -> None:
        if change.spec is None:
            deletion = ops.JobDeletion(job=change.name, override=self._override)
            await self._client.call(ops.DELETE_JOB, deletion, if_match=change.version)
        else:
            body = write_sparse(change.spec)
            if not (change.spec.paused or change.name in self._pause_changes):
                del body["paused"]
            if change.name in self._turned_off:
                body["autonomous"] = False
            if change.name in self._created_at:
                body["created_at"] = self._created_at[change.name]
            update = ops.JobUpdate(job=change.name, body=body, override=self._override)
            await self._client.call(ops.PUT_JOB, update, if_match=change.version)


def _as_shown(item: plans.PlannedChange, fields: dict[str, Any]) -> dict[str, Any]:
    """Set `paused` only if the plan changes it, because a pause does not change a job's version."""
    paused = fields.pop("paused", False)
    return fields | ({"paused": paused} if _changes_pause(item) else {})


def _changes_pause(item: plans.PlannedChange) -> bool:
    return item.change == "create" or any(it.field == "paused" for it in item.differences)

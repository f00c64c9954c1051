"""Bulk edit: changes to the fields of many jobs, planned and committed like any other plan."""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import Job, JobSpec
from croncord.errors import (
    CronCordError,
    FieldError,
    Invalid,
    NotFound,
    OutcomeUnknown,
    VersionChanged,
)
from croncord.operations import bulk_edit as ops
from croncord.operations.job_plans import (
    CHANGE_BYTES_MAX,
    CHANGES_MAX,
    DesiredJobs,
    PlanError,
    PlannedChange,
)
from croncord.operations.jobs import FieldChange
from croncord.service import Services
from croncord.service.alert_routing import inherited_as_seen
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import without_hidden_upstream
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs.check import REJECTIONS
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.lookup import find_job
from croncord.service.plans.bulk_patch import check_request, edited_fields
from croncord.service.plans.commit import definition_bytes, in_parts
from croncord.service.plans.comparison import Comparison, Step
from croncord.service.script_checker import ScriptWarnings

_Results = dict[Step, ops.EditedJob]


class BulkEditService:
    """Previews and applies bulk edits."""

    def __init__(self, services: Services) -> None:
        self._scripts = services.scripts
        self._state_client = services.state_client
        self._patterns = services.patterns
        self._plans = services.plans

    @implements(ops.EDIT_JOBS)
    async def edit(self, caller: Caller, request: ops.BulkEdit) -> ops.BulkEditReport:
        body = request.body
        # Without a patch, a rejected job does not stop the others.
        has_patch = body.patch is not None or any(it.patch is not None for it in body.jobs)
        return await self.run(
            caller.overriding(request.override), body, skips_rejected=not has_patch
        )

    async def run(
        self, caller: Caller, body: ops.BulkEditBody, *, skips_rejected: bool
    ) -> ops.BulkEditReport:
        """Check all jobs, then save the accepted ones. An exception means all of them or none."""
        caller.require_some_job("edit")
        check_request(body)
        if not body.dry_run:
            # Without a quorum, outdated jobs could look unchanged.
            await self._state_client.replica.barrier()
        steps: list[Step] = []
        rules = partial(_add_steps, body, steps)
        planned = await self._plans.prepare(caller, DesiredJobs(), brief=True, rules=rules)
        items = {it.job: it for it in planned.plan.items}
        results = {it: _result(it, items.get(it.name)) async for it in paced(steps)}
        parts, notes = await self._split(planned.accepted)
        rejected = next((it for it in steps if it.errors), None)
        await self._add_new_warnings(caller, planned.accepted, items, results)
        if body.dry_run:
            return ops.BulkEditReport(items=[results[it] for it in steps], notes=notes)
        if rejected and not skips_rejected:
            _leave_out(results, f"job {rejected.name!r} was rejected")
            notes = []
        else:
            with handling_repetition():  # a repeated edit finds the saved jobs unchanged
                await self._save(caller, parts, results, skips_rejected=skips_rejected)
        return ops.BulkEditReport(items=[results[it] for it in steps], notes=notes)

    async def _split(self, steps: Sequence[Step]) -> tuple[list[list[Step]], list[str]]:
        """Return the steps of each command, and a note if there are several commands."""
        parts = in_parts(steps, [definition_bytes(_spec(it)) async for it in paced(steps)])
        how = (
            f"in {len(parts)} parts, because one change is limited to {CHANGES_MAX:,} jobs and "
            f"{CHANGE_BYTES_MAX // 2**20} MiB"
        )
        if len(parts) <= 1:
            return parts, []
        return parts, [f"This change is not atomic: the jobs are saved {how}."]

    async def _add_new_warnings(
        self,
        caller: Caller,
        steps: Sequence[Step],
        items: dict[str, PlannedChange],
        results: _Results,
    ) -> None:
        client = self._state_client
        scripts = ScriptWarnings(self._scripts, caller.quota_name)
        await scripts.prepare(it.old.spec for it in steps if it.old and items[it.name].warnings)
        current = JobWarnings(
            client.state, caller, client.now(), client.node_reports(), scripts=scripts
        )
        async for step in paced(steps):
            if step.old and (warnings := items[step.name].warnings):
                known = await current.of(
                    without_hidden_upstream(client.state, caller, step.old).spec, step.old
                )
                results[step].warnings.extend(it for it in warnings if it not in known)

    async def _save(
        self, caller: Caller, parts: list[list[Step]], results: _Results, *, skips_rejected: bool
    ) -> None:
        async for part in paced(parts):
            try:
                await self._plans.commit(caller, part)
            except CronCordError as error:
                is_rejection = isinstance(error, REJECTIONS)
                if part is parts[0] and not is_rejection:
                    raise
                for step in part:
                    results[step] = _failed(results[step], error)
                if not (is_rejection and skips_rejected):
                    _leave_out(results, f"the edit stopped at job {part[0].name!r}")
                    return
            else:
                results |= {it: replace(results[it], result="updated") for it in part}


async def _add_steps(body: ops.BulkEditBody, steps: list[Step], comparison: Comparison) -> None:
    """Append the step of each requested job. A job that is named twice has one step."""
    known: dict[str, tuple[Step, ops.BulkTarget]] = {}
    async for target in paced(body.jobs):
        try:
            # The usual error has suggestions, which are too slow for thousands of names.
            job = find_job(comparison.state, comparison.caller, target.job, missing_ok=True)
            if job is None:
                raise NotFound(f"job {target.job!r} not found")
        except REJECTIONS as error:
            steps.append(Step(target.job, "unchanged"))
            steps[-1].reject(error)
            continue
        if job.id not in known:
            known[job.id] = await _step(comparison, job, body, target), target
        step, first = known[job.id]
        steps.append(step)
        if step.errors:
            continue
        if target.patch != first.patch:
            step.reject(Invalid([FieldError("patch", "differs between two entries for this job")]))
        elif step.change == "update" and target.version not in (None, job.version):
            step.reject(VersionChanged("the job was edited after the preview"))


async def _step(
    comparison: Comparison, job: Job, body: ops.BulkEditBody, target: ops.BulkTarget
) -> Step:
    inherited = inherited_as_seen(comparison.state, comparison.caller, job)
    try:
        fields = edited_fields(comparison.visible_spec(job), inherited, body, target)
    except Invalid as error:
        step = Step(job.name, "unchanged", job)
        step.reject(error)
        return step
    return await comparison.add_edit(job, fields)


def _spec(step: Step) -> JobSpec:
    assert step.spec is not None
    return step.spec


def _result(step: Step, item: PlannedChange | None) -> ops.EditedJob:
    """Return a job's result before anything is saved."""
    result = ops.EditedJob(
        job=step.name,
        id=step.old.id if step.old else None,
        version=step.old.version if step.old else None,
        result="planned" if step.change == "update" else "unchanged",
        diff=[],
        error=None,
        status=None,
        warnings=[],
    )
    if step.errors:
        error = "; ".join(map(_error_text, step.errors))
        return replace(result, result="rejected", error=error, status=step.errors[0].status)
    assert item is not None
    diff = [FieldChange.of(it, lines=None) for it in item.differences]
    return replace(result, diff=diff, schedule_summary=item.schedule_summary)


def _error_text(error: PlanError) -> str:
    is_about_field = error.field and error.status == Invalid.status
    text = f"{error.field}: {error.message}" if is_about_field else error.message
    return f"{text}. {error.hint}" if error.hint else text


def _failed(result: ops.EditedJob, error: CronCordError) -> ops.EditedJob:
    name = "unknown" if isinstance(error, OutcomeUnknown) else "rejected"
    return replace(result, result=name, error=error.message, status=error.status)


def _leave_out(results: _Results, cause: str) -> None:
    """Give the unsaved jobs an error, because a diff without one means that a job was saved."""
    for step, result in results.items():
        if result.result == "planned":
            results[step] = replace(result, error=f"not attempted, because {cause}")

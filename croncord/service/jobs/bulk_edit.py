"""Bulk edit: the same changes to many jobs, each checked and saved like a single edit."""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.fields import merge_patch
from croncord.domain.jobs.container_rules import image_error
from croncord.domain.model import JobSpec
from croncord.errors import CronCordError, FieldError, Invalid, NoLeader, ScheduleError
from croncord.operations import Json
from croncord.operations import bulk_edit as ops
from croncord.operations.jobs import ChangesCheck, CheckedChange, FieldChange, JobChanges
from croncord.schedule import zone_info
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs.check import REJECTIONS
from croncord.service.jobs.service import JobService
from croncord.service.jobs.views import spec_json
from croncord.service.lookup import find_job
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState


class _Edit(NamedTuple):
    """An edit that remains to be checked or saved."""

    spec: JobSpec
    result: ops.EditedJob

    @property
    def patch(self) -> Json:
        patch: Json = {}
        for change in self.result.diff:
            name, _, inner = change.field.partition(".")
            patch[name] = {inner: change.after} if inner else change.after
        return patch


class BulkEditService:
    """Previews and applies bulk edits."""

    def __init__(self, state_client: StateClient, jobs: JobService) -> None:
        self._state_client = state_client
        self._jobs = jobs

    @implements(ops.EDIT_JOBS)
    async def edit(self, caller: Caller, request: ops.BulkEdit) -> ops.BulkEditReport:
        caller.require_some_job("edit")
        caller, body = caller.overriding(request.override), request.body
        if errors := list(change_errors(body.changes)):
            raise Invalid([FieldError(f"changes.{it.field}", it.message) for it in errors])
        state = await self._state_client.read()
        plan = [_plan(state, caller, it, body.changes) async for it in paced(body.jobs)]
        edits = list({it.result.id: it for it in plan if isinstance(it, _Edit)}.values())
        perform = self._check if body.dry_run else self._save
        with handling_repetition():  # a repeated edit skips the jobs that are already saved
            results = {it.id: it for it in await perform(caller, edits)}
        return ops.BulkEditReport(
            items=[results[it.result.id] if isinstance(it, _Edit) else it for it in plan]
        )

    async def _check(self, caller: Caller, edits: Sequence[_Edit]) -> list[ops.EditedJob]:
        async def check(changes: JobChanges) -> list[CheckedChange]:
            request = ChangesCheck(body=changes, override=caller.override)
            return (await self._jobs.checks.changes(caller, request)).items

        edited = [merge_patch(spec_json(it.spec), it.patch) async for it in paced(edits)]
        after = await check(JobChanges(save=tuple(edited)))
        warned = tuple(it.job for it in after if it.warnings)
        before = {it.job: it.warnings for it in await check(JobChanges(unchanged=warned))}
        return [
            replace(
                edit.result,
                error=checked.error,
                warnings=[it for it in checked.warnings if it not in before[checked.job]],
            )
            for edit, checked in zip(edits, after, strict=True)
        ]

    async def _save(self, caller: Caller, edits: Sequence[_Edit]) -> list[ops.EditedJob]:
        """Save in the order of the dry run: a job's tags can decide whether the next is accepted."""
        results: list[ops.EditedJob] = []
        async for edit in paced(edits):
            result = edit.result
            try:
                await self._jobs.patch(caller, str(result.id), edit.patch, if_match=result.version)
            except CronCordError as error:
                if isinstance(error, NoLeader) and not results:
                    raise
                results.append(replace(result, error=error.message))
                if not isinstance(error, REJECTIONS):  # each further job would wait for a leader
                    stopped = f"not attempted, because the edit stopped at job {result.job!r}"
                    results += [replace(it.result, error=stopped) for it in edits[len(results) :]]
                    break
            else:
                results.append(result)
        return results


def change_errors(changes: ops.BulkChanges) -> Iterator[FieldError]:
    """Yield the errors that do not depend on a job."""
    if changes.timezone is not None:
        try:
            zone_info(changes.timezone)
        except ScheduleError as error:
            yield from error.errors
    if changes.image is not None and (message := image_error(changes.image)):
        yield FieldError("image", message)
    for field, added, removed in (
        ("remove_tags", changes.add_tags, changes.remove_tags),
        ("remove_calendars", changes.add_calendars, changes.remove_calendars),
        ("remove_channels", changes.add_channels, changes.remove_channels),
    ):
        for name in sorted({*added} & {*removed}):
            yield FieldError(field, f"{name!r} is both added and removed; choose one")


def _plan(
    state: ClusterState, caller: Caller, target: ops.BulkTarget, changes: ops.BulkChanges
) -> _Edit | ops.EditedJob:
    """Return the edit for a job, or the final result if there is nothing to save."""
    result = ops.EditedJob(job=target.job, id=None, version=None, diff=[], error=None, warnings=[])
    try:
        job = find_job(state, caller, target.job)
    except REJECTIONS as error:
        return replace(result, error=error.message)
    diff = _diff(job.spec, changes)
    result = replace(result, job=job.name, id=job.id, version=job.version, diff=diff)
    if not diff:
        return result
    if target.version not in (None, job.version):
        return replace(result, error="the job was edited after the preview")
    return _Edit(redact_job(state, caller, job).spec, result)


def _diff(spec: JobSpec, changes: ops.BulkChanges) -> list[FieldChange]:
    values: dict[str, tuple[Any, Any]] = {
        field: ([*old], [it for it in dict.fromkeys((*old, *added)) if it not in removed])
        for field, old, added, removed in (
            ("tags", spec.tags, changes.add_tags, changes.remove_tags),
            ("calendars", spec.calendars, changes.add_calendars, changes.remove_calendars),
            (
                "notify.channels",
                spec.notify.channels,
                changes.add_channels,
                changes.remove_channels,
            ),
        )
        if added or removed
    }
    if changes.owner is not None:
        values["owner"] = spec.owner, changes.owner
    if changes.timezone is not None:
        values["timezone"] = spec.timezone, changes.timezone
    if changes.timeout_seconds is not None:
        values["timeout_seconds"] = spec.timeout_seconds, changes.timeout_seconds or None
    if changes.retries is not None:
        values["retries.count"] = spec.retries.count, changes.retries
    if changes.image is not None and spec.container.image:
        values["container.image"] = spec.container.image, changes.image
    return [
        FieldChange(field=field, before=before, after=after, lines=None)
        for field, (before, after) in values.items()
        if before != after
    ]

"""A plan that the CLI computes itself: for read-only tokens and very large files."""

import dataclasses
from typing import Any

from msgspec.structs import replace

from croncord.cli.jobs.checks import Verdict, check_changes, get_job
from croncord.cli.jobs.selection import listed_jobs
from croncord.client.http import Transport
from croncord.errors import Invalid
from croncord.jobfiles.plan import JobChange, in_saving_order, plan
from croncord.jobfiles.reader import JobFiles
from croncord.operations import job_plans as ops
from croncord.text.diff import unified_diff


async def local_plan(client: Transport, files: JobFiles, request: ops.PlanRequest) -> ops.Plan:
    current = await jobs_by_name(client)
    changes = compare(files, request.body, current)
    ordered = in_saving_order(changes, current)
    verdicts = await check_changes(
        client,
        [change.spec for change in ordered if change.spec],
        delete=[change.name for change in ordered if not change.spec],
        unchanged=[change.name for change in changes if change.kind == "unchanged"],
        override=request.override,
        created_at={it.spec.name: it.created_at for it in files.definitions if it.created_at},
    )
    for index, change in enumerate(changes):
        if change.name in verdicts and ops.pause_warnings(verdicts[change.name].warnings):
            changes[index] = _still_paused(change)
    items = [as_item(it) if request.brief else await with_script_diff(client, it) for it in changes]
    items = [_with_verdict(it, verdicts.get(it.job, Verdict())) for it in items]
    errors = [
        ops.PlanError.of(
            ops.Location(),
            job=name,
            field="",
            message=it.error,
            hint="",
            status=it.status or Invalid.status,
        )
        for name, it in verdicts.items()
        if it.error
    ]
    return ops.Plan(can_apply=not errors, applied=False, items=items, errors=errors, notes=[])


def _with_verdict(item: ops.PlannedChange, verdict: Verdict) -> ops.PlannedChange:
    return replace(item, warnings=[*verdict.warnings], schedule_summary=verdict.schedule_summary)


def _still_paused(change: JobChange) -> JobChange:
    rest = tuple(it for it in change.differences if it.field != "paused")
    return dataclasses.replace(change, kind="update" if rest else "unchanged", differences=rest)


async def jobs_by_name(client: Transport) -> dict[str, dict[str, Any]]:
    return {job["name"]: job for job in await listed_jobs(client)}


def compare(
    files: JobFiles, desired: ops.DesiredJobs, current: dict[str, dict[str, Any]]
) -> list[JobChange]:
    current = {name: current[name] for name in current.keys() - desired.keep}
    defined = {it.spec.name for it in files.definitions}
    for it in files.definitions:
        if it.renamed_from in current and it.renamed_from not in defined:
            current.setdefault(it.spec.name, current.pop(it.renamed_from))
    changes = plan([it.spec for it in files.definitions], current, prune=desired.prune)
    deleted = {name: current[name] for name in desired.delete if name in current}
    return changes + plan([], deleted, prune=True)


def as_item(change: JobChange) -> ops.PlannedChange:
    return ops.PlannedChange.of(
        ops.Location(),
        job=change.name,
        change=change.kind,
        renamed_from=next((it.before for it in change.differences if it.field == "name"), ""),
        version=change.version or 0,
        differences=[ops.FieldDifference.of(it) for it in change.differences],
        script_diff="",
        runs=None,
        warnings=[],
        schedule_summary=None,
    )


async def with_script_diff(client: Transport, change: JobChange) -> ops.PlannedChange:
    item = as_item(change)
    if change.spec is None or all(it.field != "script" for it in change.differences):
        return item
    before = (await get_job(client, item.renamed_from or item.job)).value.script
    diff = "\n".join(unified_diff(before.splitlines(), change.spec.script.splitlines()))
    return replace(item, script_diff=diff or "only line endings differ")

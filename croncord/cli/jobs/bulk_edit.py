"""`croncord job edit` for several jobs, or as a dry run."""

import argparse
import copy
from collections.abc import Sequence

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import note_unconfirmed
from croncord.cli.jobs.batch_save import NOT_APPLIED
from croncord.cli.jobs.bulk import Item, run_bulk, take_verdicts
from croncord.cli.jobs.changes import (
    Inherited,
    apply_list_changes,
    describe_changes,
    inherited_lists,
    list_changes,
)
from croncord.cli.jobs.checks import Verdict, check_changes
from croncord.cli.jobs.options import fields_of, replace_code, uses_container
from croncord.cli.jobs.saving import not_atomic
from croncord.cli.jobs.selection import Job, selected_jobs
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.domain.fields import write_fields
from croncord.domain.jobs.input_fields import merge_job_patch
from croncord.domain.jobs.validation import read_job_without_patterns
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, Forbidden, Invalid, TooLarge, Unreachable
from croncord.operations import Json
from croncord.operations import bulk_edit as ops
from croncord.operations.job_plans import JOBS_MAX
from croncord.operations.jobs import PATCH_JOB, JobUpdate


async def edit_jobs(client: Transport, args: argparse.Namespace) -> int:
    """Check the change against every selected job, and then save the jobs that it affects."""
    fields = fields_of(args)
    changes = list_changes(args)
    items = [Item(job) for job in await selected_jobs(client, args, scripts=True)]
    if args.new_name is not None or not (fields or changes or args.command is not None):
        what = "the editor" if args.new_name is None else "--name"
        raise ConfigError(
            f"{what} works only with one job name and without --dry-run",
            hint="To change several jobs, pass options such as --timeout 1h or --add-tag prod.",
        )
    if args.command and len({uses_container(fields, it.job) for it in items}) > 1:
        raise ConfigError(
            "--command would be a container's program in some of these jobs, and a shell script in others",
            hint="Edit the jobs with a container and those without one separately.",
        )
    inherited = await inherited_lists(client, args, [it.job for it in items])
    edit = _Edit(client, fields, args.override)
    for item in items:
        edit.add(item, args, inherited[item.job["id"]])
    at_once = edit.save_all if await edit.check() else None
    status = await run_bulk(args, items, edit.save_one, confirm="on a terminal", at_once=at_once)
    await note_unconfirmed(client, jobs={it.name for it in items})
    return status


class _Edit:
    """The patches of the jobs that change. `common` is the part that does not depend on the job."""

    def __init__(self, client: Transport, common: Json, override: str) -> None:
        self._client = client
        self._common = common
        self._override = override
        self._items: list[Item] = []
        self._specs: list[JobSpec] = []
        self._patches: dict[str, Json] = {}

    def add(self, item: Item, args: argparse.Namespace, inherited: Inherited) -> None:
        patch = copy.deepcopy(self._common)
        try:
            apply_list_changes(patch, item.job, list_changes(args), inherited)
            replace_code(patch, item.job, args.command)
            before = read_job_without_patterns(item.job)
            after = read_job_without_patterns(merge_job_patch(item.job, patch))
        except Invalid as error:
            item.reject("; ".join(f"{it.field}: {it.message}" for it in error.errors))
            return
        if after == before:
            item.result = "unchanged"
            return
        item.detail = "; ".join(describe_changes(_as_json(before), _as_json(after), inherited))
        self._items.append(item)
        self._specs.append(after)
        self._patches[item.name] = patch

    async def check(self) -> bool:
        """Mark the jobs that the node rejects, and return whether one request can save them all."""
        try:
            report = await self._send(self._items, dry_run=True)
        except (Forbidden, Invalid, TooLarge) as error:
            if isinstance(error, Invalid) and len(self._items) <= JOBS_MAX:
                raise
            verdicts = await check_changes(self._client, self._specs, override=self._override)
            take_verdicts(self._items, verdicts)
            # A read-only token can do a dry run, but it will save nothing.
            if len(self._items) > 1 and not isinstance(error, Forbidden):
                note(f"note: {not_atomic('the request is too large')}")
            return False
        verdicts = {
            item.name: Verdict(it.error or "", it.status, it.warnings, it.schedule_summary)
            for item, it in zip(self._items, report.items, strict=True)
        }
        take_verdicts(self._items, verdicts)
        for text in report.notes:
            note(f"note: {fmt.printable(text)}")
        return True

    async def save_all(self, items: Sequence[Item]) -> None:
        try:
            report = await self._send(items, dry_run=False)
        except (*NOT_APPLIED, Unreachable):
            raise
        except BaseException:
            for item in items:
                item.result = "unknown"
            raise
        for item, edited in zip(items, report.items, strict=True):
            if edited.error is None:  # the job is `unchanged` if the request had to be repeated
                item.result = "updated"
            elif edited.result != "planned":
                item.reject(edited.error, is_forbidden=edited.status == Forbidden.status)
                item.result = edited.result
        if all(it.result in ("planned", "rejected") for it in items):
            note("Nothing was changed.")

    async def save_one(self, item: Item) -> str:
        patch = self._patches[item.name]
        update = JobUpdate(job=item.job["id"], body=patch, override=self._override)
        await self._client.call(PATCH_JOB, update, if_match=item.job["version"])
        return "updated"

    async def _send(self, items: Sequence[Item], *, dry_run: bool) -> ops.BulkEditReport:
        targets = tuple(map(self._target, items))
        body = ops.BulkEditBody(jobs=targets, patch=self._common, dry_run=dry_run)
        request = ops.BulkEdit(body=body, override=self._override)
        return (await self._client.call(ops.EDIT_JOBS, request)).value

    def _target(self, item: Item) -> ops.BulkTarget:
        patch = self._patches[item.name]
        own = {name: value for name, value in patch.items() if value != self._common.get(name)}
        return ops.BulkTarget(job=item.job["id"], version=item.job["version"], patch=own)


def _as_json(spec: JobSpec) -> Job:
    """Return the fields with lists instead of tuples, as in a response."""
    return msgspec.json.decode(msgspec.json.encode(write_fields(spec)), type=Job)

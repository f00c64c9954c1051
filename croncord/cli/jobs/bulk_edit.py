"""`croncord job edit` for several jobs, or as a dry run."""

import argparse
import copy

import msgspec

from croncord.cli.jobs.bulk import Item, run_bulk, take_verdicts
from croncord.cli.jobs.changes import apply_list_changes, describe_changes, list_changes
from croncord.cli.jobs.checks import check_changes
from croncord.cli.jobs.options import fields_of, replace_code
from croncord.cli.jobs.selection import Job, selected_jobs
from croncord.client.http import Transport
from croncord.domain.fields import merge_patch, write_fields
from croncord.domain.jobs.validation import read_job_without_patterns
from croncord.domain.model import JobSpec
from croncord.errors import ConfigError, Invalid
from croncord.operations import jobs as ops


async def edit_jobs(client: Transport, args: argparse.Namespace) -> int:
    """Check the change against every selected job, and then save the jobs that it affects."""
    fields, changes = fields_of(args), list_changes(args)
    items = [Item(job) for job in await selected_jobs(client, args, scripts=True)]
    if args.new_name is not None or not (fields or changes):
        what = "the editor" if args.new_name is None else "--name"
        raise ConfigError(
            f"{what} works only with one job name and without --dry-run",
            hint="To change several jobs, pass options such as --timeout 1h or --add-tag prod.",
        )
    patches = {item.name: copy.deepcopy(fields) for item in items}
    specs = []
    for item in items:
        apply_list_changes(patches[item.name], item.job, changes)
        try:
            replace_code(patches[item.name], item.job)
            before = read_job_without_patterns(item.job)
            after = read_job_without_patterns(merge_patch(item.job, patches[item.name]))
        except Invalid as error:
            item.reject("; ".join(f"{it.field}: {it.message}" for it in error.errors))
            continue
        if after == before:
            item.result = "unchanged"
        else:
            item.detail = "; ".join(describe_changes(_as_json(before), _as_json(after)))
            specs.append(after)
    take_verdicts(items, await check_changes(client, specs, override=args.override))

    async def perform(item: Item) -> str:
        update = ops.JobUpdate(job=item.job["id"], body=patches[item.name], override=args.override)
        await client.call(ops.PATCH_JOB, update, if_match=item.job["version"])
        return "updated"

    return await run_bulk(args, items, perform, confirm="on a terminal")


def _as_json(spec: JobSpec) -> Job:
    """Return the fields with lists instead of tuples, as in a response."""
    return msgspec.json.decode(msgspec.json.encode(write_fields(spec)), type=Job)

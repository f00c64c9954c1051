"""`croncord job export`, `job apply` and `job schema`: jobs as code."""

import argparse
from collections.abc import Sequence
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, note_unconfirmed
from croncord.cli.jobs.files import read_jobs
from croncord.cli.jobs.local_plan import as_item, compare, jobs_by_name
from croncord.cli.jobs.plan import add_file_options, add_plan_verb, plan_request
from croncord.cli.jobs.plan_output import note_remarks, print_plan
from croncord.cli.jobs.saving import Saving, plan_to_apply
from croncord.cli.jobs.selection import add_selection, listed_jobs, selected_jobs
from croncord.cli.output import ask, can_ask, echo, note, print_bytes, print_json
from croncord.cli.parser import Verbs, add_verb, existing_path
from croncord.client.http import Transport
from croncord.domain.jobs.schema import file_schema, job_schema
from croncord.errors import Forbidden
from croncord.jobfiles.export import write_jobs
from croncord.operations import job_plans as plans


def add_verbs(verbs: Verbs[Any]) -> None:
    export = add_verb(
        verbs,
        "export",
        connected(export_jobs),
        "print job definitions as a job file for `job apply`",
        example="croncord job export > jobs.toml\ncroncord job export backup report --json",
    )
    add_selection(export, about="job names; default: all")
    add_plan_verb(verbs)
    apply = add_verb(
        verbs,
        "apply",
        connected(apply_jobs),
        "create or update jobs from TOML, JSON or YAML files (jobs as code); prints the diff first",
        example="croncord job apply -f jobs.toml --dry-run\ncroncord job apply -f jobs/ --prune",
    )
    add_file_options(apply, existing_path)
    apply.add_argument(
        "--dry-run",
        action="store_true",
        help="print the diff, errors and warnings without changing anything",
    )
    apply.add_argument("--yes", action="store_true", help="do not ask before deleting")

    schema = add_verb(
        verbs,
        "schema",
        show_schema,
        "print the JSON Schema of job files, for validation and completion in editors",
        example="croncord job schema > jobs.schema.json\ncroncord job schema --one",
        prints_data=False,
    )
    schema.add_argument(
        "--one",
        action="store_true",
        help="print the schema of a single job, as the HTTP API accepts it",
    )


def show_schema(args: argparse.Namespace) -> int:
    """Print the schema without contacting a node."""
    print_json(job_schema() if args.one else file_schema())
    return 0


async def export_jobs(client: Transport, args: argparse.Namespace) -> None:
    """Print job definitions in the format that `apply` reads."""
    if args.jobs or args.with_tag:
        jobs = await selected_jobs(client, args, scripts=True)
    else:
        jobs = await listed_jobs(client, scripts=True)
    print_bytes(write_jobs(jobs, as_json=args.json).encode())


async def apply_jobs(client: Transport, args: argparse.Namespace) -> int:
    """Print the diff between the files and the cluster, and apply it unless `--dry-run`.

    If another user edits one of the jobs meanwhile, nothing is applied.
    """
    local = read_jobs(args.file, recursive=args.recursive)
    files = local.files
    request = await plan_request(client, local, args)
    plan, is_atomic = await plan_to_apply(client, files, request)
    plan = files.located(plan)
    if args.json:
        note_remarks(plan)
    else:
        print_plan(plan, brief=True)
    if plan.errors:
        _note_rejection(plan, is_dry_run=args.dry_run)
        if args.json:  # a node's plan omits the rejected jobs
            shown = {it.job: it for it in plan.items}
            changes = compare(files, request.body, await jobs_by_name(client))
            _print_rows([shown.get(it.name) or as_item(it) for it in changes], plan.errors, set())
        is_forbidden = any(it.status == Forbidden.status for it in plan.errors)
        return Forbidden.exit_code if is_forbidden else 1
    if args.dry_run:
        if args.json:
            _print_rows(plan.items, [], set())
        return 0
    if not (args.yes or _confirm_deletion(sum(it.change == "delete" for it in plan.items))):
        note("Nothing was changed.")
        return 1
    saving = Saving(client, files, plan.items, override=args.override)
    await _save_and_report(saving, plan, is_atomic=is_atomic, as_json=args.json)
    if saving.done:
        await note_unconfirmed(client, jobs={*saving.done})
    return 1 if saving.errors else 0


def _note_rejection(plan: plans.Plan, *, is_dry_run: bool) -> None:
    count = fmt.plural(len({it.job for it in plan.errors}), "rejected change")
    note(f"Nothing {'would be' if is_dry_run else 'was'} changed, because of {count}.")


async def _save_and_report(
    saving: Saving, plan: plans.Plan, *, is_atomic: bool, as_json: bool
) -> None:
    """Save the changes, and print the result. JSON is also printed if saving is interrupted."""
    unchanged = [it.job for it in plan.items if it.change == "unchanged"]
    try:
        await saving.run(is_atomic=is_atomic)
    finally:
        if as_json:
            _print_rows(plan.items, saving.errors, {*saving.done, *unchanged})
    total = len(plan.items) - len(unchanged)
    if total and not as_json:
        echo(f"Applied {len(saving.done)} of {fmt.plural(total, 'change')}.")


def _confirm_deletion(jobs: int) -> bool:
    """Ask for confirmation. Without a terminal, the options count as consent."""
    return not jobs or not can_ask() or ask(f"Delete {fmt.plural(jobs, 'job')}?")


def _print_rows(
    items: Sequence[plans.PlannedChange], errors: Sequence[plans.PlanError], done: set[str]
) -> None:
    messages: dict[str, list[str]] = {}
    for it in errors:
        messages.setdefault(it.job, []).append(": ".join(filter(None, (it.field, it.message))))
    print_json(
        [
            {
                "job": item.job,
                "change": item.change,
                "differences": item.differences if item.change == "update" else [],
                "done": item.job in done,
                "error": "; ".join(messages.get(item.job, ())) or None,
                "warnings": item.warnings,
            }
            | ({"schedule_summary": item.schedule_summary} if item.schedule_summary else {})
            for item in items
        ]
    )

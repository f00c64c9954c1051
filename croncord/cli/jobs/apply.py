"""`croncord job export`, `job apply` and `job schema`: jobs as code."""

import argparse
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.batch_save import BatchSave
from croncord.cli.jobs.files import read_jobs
from croncord.cli.jobs.local_plan import as_item, compare, jobs_by_name, local_plan
from croncord.cli.jobs.plan import add_file_options, add_plan_verb, plan_error, plan_request
from croncord.cli.jobs.plan_output import note_errors, note_remarks, print_plan
from croncord.cli.jobs.selection import add_selection, listed_jobs, selected_jobs
from croncord.cli.output import ask, can_ask, echo, note, print_bytes, print_json
from croncord.cli.parser import Verbs, add_verb, existing_path
from croncord.client.http import Transport
from croncord.domain.fields import write_compatible
from croncord.domain.jobs.schema import file_schema, job_schema
from croncord.domain.jobs.validation import composed
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge
from croncord.jobfiles.export import write_jobs
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.jobfiles.reader import JobFiles
from croncord.operations import ReadInput
from croncord.operations import job_plans as plans
from croncord.operations import jobs as ops
from croncord.operations.cluster import GET_CLUSTER

_ATOMIC_LEVEL: Final = 4


def add_verbs_export_and_apply(verbs: Verbs[Any]) -> None:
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
    """Print the diff between the files and the cluster, and apply it unless `--dry-run`."""
    local = read_jobs(args.file, recursive=args.recursive)
    files, request = local.files, await plan_request(client, local, args)
    try:
        plan = (await client.call(plans.PLAN_JOBS, request)).value
    except (NotFound, Forbidden, TooLarge):
        plan = await local_plan(client, files, request)
    if cause := await _why_not_atomic(client, plan):
        plan = _job_by_job(plan, cause)
    plan = files.located(plan)
    if args.json:
        note_remarks(plan)
    else:
        print_plan(plan, brief=True)
    if plan.errors:
        count = fmt.plural(len({it.job for it in plan.errors}), "rejected change")
        note(f"Nothing {'would be' if args.dry_run else 'was'} changed, because of {count}.")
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
    return await _Saving(client, files, plan, args).run(is_atomic=not cause)


async def _why_not_atomic(client: Transport, plan: plans.Plan) -> str:
    changes = sum(it.change != "unchanged" for it in plan.items)
    if changes > plans.CHANGES_MAX:
        return f"more than {plans.CHANGES_MAX:,} jobs change"
    if changes and (await client.call(GET_CLUSTER, ReadInput())).value.level.agreed < _ATOMIC_LEVEL:
        return f"the cluster has not been upgraded to feature level {_ATOMIC_LEVEL}"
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
        plan, can_apply=not errors, errors=errors, notes=[*plan.notes, _not_atomic(cause)]
    )


def _not_atomic(cause: str) -> str:
    return f"This change is not atomic: the jobs are saved one at a time, because {cause}."


def _confirm_deletion(jobs: int) -> bool:
    """Ask for confirmation. Without a terminal, the options count as consent."""
    return not jobs or not can_ask() or ask(f"Delete {fmt.plural(jobs, 'job')}?")


class _Saving:
    """Applies only the changes that a plan has shown, to the versions that it compared."""

    def __init__(
        self, client: Transport, files: JobFiles, plan: plans.Plan, args: argparse.Namespace
    ) -> None:
        self._client, self._plan, self._args = client, plan, args
        self._changes = [it for it in plan.items if it.change != "unchanged"]
        by_name = {composed(it.spec.name): it for it in files.definitions}
        self._saves = [
            (it, by_name[composed(it.job)]) for it in self._changes if it.change != "delete"
        ]
        self._deletions = [it for it in self._changes if it.change == "delete"]
        self._done: list[str] = []
        self._errors: list[plans.PlanError] = []

    async def run(self, *, is_atomic: bool) -> int:
        try:
            if self._changes:
                await (self._all_at_once() if is_atomic else self._one_at_a_time())
        finally:
            if self._args.json:
                unchanged = (it.job for it in self._plan.items if it.change == "unchanged")
                _print_rows(self._plan.items, self._errors, {*self._done, *unchanged})
        if self._changes and not self._args.json:
            echo(f"Applied {len(self._done)} of {fmt.plural(len(self._changes), 'change')}.")
        return 1 if self._errors else 0

    async def _all_at_once(self) -> None:
        body = plans.DesiredJobs(
            jobs=tuple(_as_shown(item, job.fields) for item, job in self._saves),
            locations=tuple(job.location for _, job in self._saves),
            delete=tuple(it.job for it in self._deletions),
            versions={it.job: it.version for it in self._changes},
            keep_paused=True,
        )
        request = plans.PlanRequest(body=body, override=self._args.override, brief=True)
        try:
            await self._client.call(plans.APPLY_JOBS, request)
        except TooLarge as error:
            if any(it.renamed_from for it in self._changes):
                raise
            note(f"note: {_not_atomic(fmt.printable(error.message))}")
            await self._one_at_a_time()
        except (Invalid, Conflict, NotFound) as error:
            note_errors([plan_error(error)])
            self._errors = [plan_error(error, it.job) for it in self._changes]
        else:
            self._done = [it.job for it in self._changes]

    async def _one_at_a_time(self) -> None:
        changes = [
            JobChange("update", it.job, replace(job.spec, name=it.job), it.version or None)
            for it, job in self._saves
        ] + [JobChange("delete", it.job, version=it.version) for it in self._deletions]
        ordered = in_saving_order(changes, await jobs_by_name(self._client))
        saving = BatchSave([(it.name, partial(self._save, it)) for it in ordered])
        try:
            await saving.run("applying")
        finally:
            self._done = saving.done
            self._errors = [plan_error(error, name) for name, error in saving.refused.items()]
            note_errors(self._errors)
        if self._errors:
            note("Only the rejected changes were not applied.")

    async def _save(self, change: JobChange) -> None:
        if change.spec is None:
            deletion = ops.JobDeletion(job=change.name, override=self._args.override)
            await self._client.call(ops.DELETE_JOB, deletion, if_match=change.version)
        else:
            update = ops.JobUpdate(
                job=change.name, body=write_compatible(change.spec), override=self._args.override
            )
            await self._client.call(ops.PUT_JOB, update, if_match=change.version)


def _as_shown(item: plans.PlannedChange, fields: dict[str, Any]) -> dict[str, Any]:
    """Set `paused` only if the plan changes it, because a pause does not change a job's version."""
    paused = fields.pop("paused", False)
    is_shown = item.change == "create" or any(it.field == "paused" for it in item.differences)
    return fields | ({"paused": paused} if is_shown else {})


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
            for item in items
        ]
    )

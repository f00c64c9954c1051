"""`croncord job plan`, and the options and request that `job apply` shares with it."""

import argparse
from collections.abc import Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from croncord.cli.auth.permissions import may_edit
from croncord.cli.calling import connected
from croncord.cli.jobs.checkout import Checkout, excluded_patterns
from croncord.cli.jobs.files import LocalFiles, names_left_out, read_local
from croncord.cli.jobs.managed import add_override_option
from croncord.cli.jobs.plan_output import print_plan
from croncord.cli.jobs.selection import listed_jobs
from croncord.cli.output import note, print_bytes, print_json
from croncord.cli.parser import SingleValue, Verbs, add_verb
from croncord.client.http import Transport
from croncord.domain.jobs.validation import composed
from croncord.errors import ConfigError, CronCordError
from croncord.jobfiles.markdown import plan_markdown
from croncord.jobfiles.tree import no_jobs_error
from croncord.operations import Input
from croncord.operations.auth import GET_ME
from croncord.operations.job_plans import PLAN_JOBS, Plan, PlanError, PlanRequest
from croncord.text.printable import printable

_FILES_SHOWN = 8


def add_plan_verb(verbs: Verbs[Any]) -> None:
    plan = add_verb(
        verbs,
        "plan",
        _run,
        "check job files and show what they would change; exits with 1 if they cannot be applied",
        example="croncord job plan -f jobs/ --prune\n"
        "croncord job plan -f jobs/ --source shop --markdown > plan.md",
    )
    add_file_options(plan, Path)  # a commit can remove the path, which is an error in the plan
    plan.add_argument(
        "--source", metavar="NAME", help="check the files as the next commit of this git source"
    )
    plan.add_argument(
        "--markdown", action="store_true", help="print the plan as a pull request comment"
    )


def add_file_options(parser: argparse.ArgumentParser, path_type: Callable[[str], Path]) -> None:
    parser.add_argument(
        "-f",
        "--file",
        required=True,
        action=SingleValue,
        type=path_type,
        metavar="FILE|DIR",
        help="a job file, or a directory of .toml, .json and .yaml files",
    )
    parser.add_argument("--recursive", action="store_true", help="also read subdirectories")
    parser.add_argument(
        "--prune", action="store_true", help="delete jobs that are not defined in the files"
    )
    parser.add_argument(
        "--allow-deletes",
        action="store_true",
        help="let --prune delete all jobs if the files define none",
    )
    add_override_option(parser)


def _run(args: argparse.Namespace) -> int:
    if args.markdown and args.json:
        raise ConfigError("--markdown cannot be combined with --json", hint="Omit one of them.")
    if args.source is not None and (args.prune or args.override):
        raise ConfigError(
            "--source cannot be combined with --prune or --override",
            hint="Omit them: the settings of the source decide what a sync changes.",
        )
    if args.source == "":
        raise ConfigError("--source is empty", hint="Give the name of a git source.")
    try:
        return connected(_show_plan)(args)
    except CronCordError as error:
        if args.markdown:  # a pipeline posts the output also after a failure
            print_bytes(plan_markdown(_failed([plan_error(error)])).encode())
        raise


async def _show_plan(client: Transport, args: argparse.Namespace) -> int:
    plan = await (_plan_commit if args.source else _plan_files)(client, args)
    if args.json:
        print_json(plan)
    elif args.markdown:
        print_bytes(plan_markdown(plan).encode())
    else:
        print_plan(plan)
    return 0 if plan.can_apply else 1


async def _plan_files(client: Transport, args: argparse.Namespace) -> Plan:
    local = read_local(args.file, recursive=args.recursive)
    if local.files.errors:
        return _failed(local.files.errors)
    request = await plan_request(client, local, args)
    return local.files.located((await client.call(PLAN_JOBS, request)).value)


async def _plan_commit(client: Transport, args: argparse.Namespace) -> Plan:
    checkout = Checkout(args.file)
    exclude = await excluded_patterns(client, args.source)
    files = checkout.read(args.source, exclude)
    if files.errors and files.has_path:
        plan = _failed(files.errors)
    else:
        body = replace(files.desired(), source=args.source, source_path=checkout.path)
        plan = files.located((await client.call(PLAN_JOBS, PlanRequest(body=body))).value)
        if not (files.definitions or plan.items or plan.errors):
            plan = _failed(files.errors or [no_jobs_error(checkout.path)])
    if untracked := checkout.untracked_job_files(exclude):
        plan.notes.append(f"Skipped until you run `git add`: {_names(untracked)}")
    return plan


async def plan_request(
    client: Transport, local: LocalFiles, args: argparse.Namespace
) -> PlanRequest:
    """Return the request for valid files, and print what is skipped."""
    if files := [it.name for it in local.left_out if not it.is_dir()]:
        note(f"Skipped (not .toml, .json or .yaml files): {_names(files)}")
    if directories := [it.name for it in local.left_out if it.is_dir()]:
        cause = "links to directories" if args.recursive else "subdirectories need --recursive"
        note(f"Skipped ({cause}): {_names(directories)}")
    body = local.files.desired()
    if args.prune:
        pruned, kept = await _other_jobs(client, local)
        if args.allow_deletes and not body.jobs:  # the node requires their names
            body = replace(body, delete=tuple(pruned))
        else:
            body = replace(body, prune=True, keep=tuple(kept))
    return PlanRequest(body=body, override=args.override)


async def _other_jobs(client: Transport, local: LocalFiles) -> tuple[list[str], list[str]]:
    """Return the names of the jobs that the files do not define: those to delete and to keep."""
    defined = {
        composed(name) for it in local.files.definitions for name in (it.spec.name, it.renamed_from)
    }
    others = [job for job in await listed_jobs(client) if composed(job["name"]) not in defined]
    if not others:
        return [], []
    me = (await client.call(GET_ME, Input())).value
    elsewhere = names_left_out(local.left_out)
    pruned = []
    kept = []
    for job in others:
        if file := elsewhere.get(job["name"]):
            text = f"Not deleting {job['name']}: it is defined in {file}, a file that is not being applied."
            note(printable(text))
        # The node checks the last two as well, but a local plan does not.
        if file or job.get("managed_by") or not may_edit(me, job):
            kept.append(job["name"])
        else:
            pruned.append(job["name"])
    return pruned, kept


def plan_error(error: CronCordError, job: str = "", field: str = "") -> PlanError:
    return PlanError.of(error, job=job, file="", line=0, field=field)


def _failed(errors: list[PlanError]) -> Plan:
    return Plan(can_apply=False, applied=False, items=[], errors=errors, notes=[])


def _names(files: list[str]) -> str:
    shown = printable(", ".join(files[:_FILES_SHOWN]))
    more = len(files) - _FILES_SHOWN
    return f"{shown} and {more} more" if more > 0 else shown

"""`croncord job export`, `job apply` and `job schema`: jobs as code."""

import argparse
import difflib
import shlex
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from croncord.cli import format as fmt
from croncord.cli.auth.permissions import may_edit
from croncord.cli.calling import connected
from croncord.cli.jobs.batch_save import BatchSave
from croncord.cli.jobs.checks import (
    Verdict,
    check_changes,
    get_job,
    note_warnings,
)
from croncord.cli.jobs.files import names_left_out, read_jobs
from croncord.cli.jobs.selection import add_selection, listed_jobs, selected_jobs
from croncord.cli.output import ask, can_ask, echo, note, paint, print_bytes, print_json
from croncord.cli.parser import SingleValue, Verbs, add_verb, existing_path
from croncord.client.http import Transport
from croncord.domain.fields import write_compatible
from croncord.domain.jobs.schema import file_schema, job_schema
from croncord.errors import Forbidden
from croncord.jobfiles.export import write_jobs
from croncord.jobfiles.plan import JobChange, in_saving_order, likely_renames, plan
from croncord.operations import Input
from croncord.operations import jobs as ops
from croncord.operations.auth import GET_ME

_MARKS = {
    "create": ("+", "green"),
    "update": ("~", "yellow"),
    "delete": ("-", "red"),
    "unchanged": ("=", "grey"),
}
_SCRIPT_LINES_MAX = 40
_FILES_SHOWN = 8


def add_verbs_export_and_apply(verbs: Verbs[Any]) -> None:
    export = add_verb(
        verbs,
        "export",
        connected(export_jobs),
        "print job definitions as a job file for `job apply`",
        example="croncord job export > jobs.toml\ncroncord job export backup report --json",
    )
    add_selection(export, about="job names; default: all")
    apply = add_verb(
        verbs,
        "apply",
        connected(apply_jobs),
        "create or update jobs from TOML, JSON or YAML files (jobs as code); prints the diff first",
        example="croncord job apply -f jobs.toml --dry-run\ncroncord job apply -f jobs/ --prune",
    )
    apply.add_argument(
        "-f",
        "--file",
        required=True,
        action=SingleValue,
        type=existing_path,
        metavar="FILE|DIR",
        help="a job file, or a directory of .toml, .json and .yaml files",
    )
    apply.add_argument(
        "--dry-run",
        action="store_true",
        help="print the diff, errors and warnings without changing anything",
    )
    apply.add_argument(
        "--prune", action="store_true", help="delete jobs that are not defined in the files"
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
    files = read_jobs(args.file)
    if files.left_out:
        note(f"Skipped (not .toml, .json or .yaml files): {_names(files.left_out)}")
    current = {job["name"]: job for job in await listed_jobs(client)}
    changes = plan(files.jobs, current, prune=args.prune)
    if any(c.kind == "delete" for c in changes):
        me = (await client.call(GET_ME, Input())).value
        changes = list(
            _without_protected_deletions(
                changes, files.left_out, lambda name: may_edit(me, current[name])
            )
        )
    if not args.json:
        for change in changes:
            await print_change(client, change)
        echo(_count(changes))
    ordered = in_saving_order(changes, current)
    verdicts = await _verdicts(client, changes, ordered, current)
    for change in changes:
        note_warnings(verdicts[change.name].warnings, change.name)
    refused = {name: verdict.error for name, verdict in verdicts.items() if verdict.error}
    if refused or args.dry_run:
        _note_rejected(refused)
        if refused:
            outcome = "would be" if args.dry_run else "was"
            count = fmt.plural(len(refused), "rejected change")
            note(f"Nothing {outcome} changed, because of {count}.")
        if args.json:
            print_json([_json(c, verdicts[c.name], done=False) for c in changes])
        is_forbidden = any(it.status == Forbidden.status for it in verdicts.values())
        return Forbidden.exit_code if is_forbidden else int(bool(refused))
    if not (args.yes or _confirm_deletion(sum(c.kind == "delete" for c in changes))):
        note("Nothing was changed.")
        return 1
    return await _save(client, changes, ordered, verdicts, as_json=args.json)


async def _verdicts(
    client: Transport,
    changes: Sequence[JobChange],
    ordered: Sequence[JobChange],
    current: Mapping[str, dict[str, Any]],
) -> dict[str, Verdict]:
    """Return the error and the warnings of each change."""
    checked = await check_changes(
        client,
        [change.spec for change in ordered if change.spec],
        delete=[change.name for change in ordered if not change.spec],
        unchanged=[change.name for change in changes if change.kind == "unchanged"],
    )
    verdicts = {change.name: checked.get(change.name, Verdict()) for change in changes}
    for new, old in likely_renames(changes, current).items():
        effect = (
            f"deletes {old!r}, and the new job does not inherit its run history or webhooks"
            if old in verdicts
            else f"creates a second job, and {old!r} stays as it is, with its schedule"
        )
        warning = (
            f"This looks like a rename of {old!r}, which runs the same script. Applying {effect}. "
            f"To rename a job, run `{shlex.join(['croncord', 'job', 'edit', old, '--name', new])}` "
            "before you apply the file."
        )
        verdicts[new] = verdicts[new]._replace(warnings=[*verdicts[new].warnings, warning])
    return verdicts


async def _save(
    client: Transport,
    changes: Sequence[JobChange],
    ordered: Sequence[JobChange],
    verdicts: dict[str, Verdict],
    *,
    as_json: bool,
) -> int:
    """Apply the checked changes. One can still fail if the cluster changes meanwhile."""
    saving = BatchSave([(change.name, _step(client, change)) for change in ordered])
    try:
        await saving.run("applying")
    finally:
        refused = {name: error.message for name, error in saving.refused.items()}
        _note_rejected(refused)
        if as_json:
            done = {*saving.done, *(c.name for c in changes if c.kind == "unchanged")}
            verdicts |= {name: verdicts[name]._replace(error=it) for name, it in refused.items()}
            print_json([_json(c, verdicts[c.name], done=c.name in done) for c in changes])
    if refused:
        note("Only the rejected changes were not applied.")
    if ordered and not as_json:
        echo(f"Applied {len(saving.done)} of {fmt.plural(len(ordered), 'change')}.")
    return 1 if refused else 0


def _note_rejected(refused: Mapping[str, str]) -> None:
    for name, message in refused.items():
        note(f"{paint('rejected:', 'red')} {fmt.cell(name)}: {fmt.printable(message)}")


def _names(files: Sequence[Path]) -> str:
    shown = ", ".join(fmt.printable(file.name) for file in files[:_FILES_SHOWN])
    more = len(files) - _FILES_SHOWN
    return f"{shown} and {more} more" if more > 0 else shown


def _without_protected_deletions(
    changes: Sequence[JobChange], left_out: Sequence[Path], may_delete: Callable[[str], bool]
) -> Iterator[JobChange]:
    """Omit deletions of jobs that the caller cannot edit or that a skipped file defines."""
    elsewhere = names_left_out(left_out)
    for change in changes:
        if change.kind != "delete":
            yield change
        elif file := elsewhere.get(change.name):
            name = fmt.cell(change.name)
            note(
                f"Not deleting {name}: it is defined in {fmt.printable(str(file))}, a file that is not being applied."
            )
        elif may_delete(change.name):
            yield change


def _confirm_deletion(jobs: int) -> bool:
    """Ask for confirmation. Without a terminal, the options count as consent."""
    return not jobs or not can_ask() or ask(f"Delete {fmt.plural(jobs, 'job')}?")


def _step(client: Transport, change: JobChange) -> Callable[[], Awaitable[object]]:
    if change.spec is None:
        return lambda: client.call(
            ops.DELETE_JOB, ops.JobDeletion(job=change.name), if_match=change.version
        )
    update = ops.JobUpdate(job=change.name, body=write_compatible(change.spec))
    return lambda: client.call(ops.PUT_JOB, update, if_match=change.version)


def _count(changes: Sequence[JobChange]) -> str:
    kinds = [change.kind for change in changes]
    parts = [f"{kinds.count(k)} to {k}" for k in ("create", "update", "delete") if k in kinds]
    same = kinds.count("unchanged")
    return ", ".join([*parts, f"{same} unchanged"]) + "."


async def print_change(client: Transport, change: JobChange) -> None:
    """Print a job's diff, field by field; nothing if it is unchanged."""
    if change.kind == "unchanged":
        return
    mark, colour = _MARKS[change.kind]
    echo(paint(f"{mark} {change.kind} {fmt.cell(change.name)}", colour))
    for d in change.differences:
        if d.field == "script" and change.spec is not None:
            job = (await get_job(client, change.name)).value
            _print_script_diff(job.script, change.spec.script)
        else:
            echo(f"    {d.field}: {_shown(d.before)} → {_shown(d.after)}")


def _shown(value: Any) -> str:
    return fmt.printable(msgspec.json.encode(value).decode())


def _print_script_diff(before: str, after: str) -> None:
    echo("    script:")
    lines = list(difflib.unified_diff(before.splitlines(), after.splitlines(), lineterm="", n=1))[
        2:
    ]
    for line in lines[:_SCRIPT_LINES_MAX]:
        colour = {"+": "green", "-": "red"}.get(line[:1], "")
        echo("      " + paint(fmt.printable(line), colour))
    if len(lines) > _SCRIPT_LINES_MAX:
        echo(f"      … and {len(lines) - _SCRIPT_LINES_MAX} more lines")
    if not lines:
        echo("      only line endings differ")


def _json(change: JobChange, verdict: Verdict, *, done: bool) -> dict[str, Any]:
    return {
        "job": change.name,
        "change": change.kind,
        "differences": [
            {"field": d.field, "before": d.before, "after": d.after} for d in change.differences
        ],
        "done": done,
        "error": verdict.error or None,
        "warnings": list(verdict.warnings),
    }

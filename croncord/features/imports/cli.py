"""`croncord import`: import jobs from Cronicle and Dkron."""

import argparse
import os
from collections.abc import Callable, Sequence
from copy import copy
from datetime import datetime
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.batch_save import CHANGED, Step, save_each
from croncord.cli.output import echo, note, paint, print_json
from croncord.cli.parser import Nouns, Verbs, add_noun, add_verb, at_least_one
from croncord.client.http import Client
from croncord.clock import SystemClock
from croncord.domain.fields import write_compatible
from croncord.domain.model import JobSpec, Origin
from croncord.errors import CronCordError
from croncord.features.imports.cli_checks import (
    current_jobs,
    feature_level,
    print_without_node,
    record_rejections,
    without_node,
)
from croncord.features.imports.imported_jobs import ImportedJob, compare, in_order, read_found
from croncord.features.imports.sources import Found, read_cronicle, read_dkron
from croncord.features.imports.unmatched_targets import unmatched_warning
from croncord.operations import jobs as job_ops
from croncord.schedule import zone_info
from croncord.schedule.explain import explain
from croncord.text.files import name_of, read_bytes

_LEVEL_OF_ORIGINS: Final = 2

Reader = Callable[..., list[Found]]


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "import", "migrate jobs from Cronicle or Dkron")
    _add(
        verbs,
        "cronicle",
        read_cronicle,
        "create jobs from the events in a Cronicle export",
        differs="A script with no working directory starts in its user's home directory, not in /opt/cronicle. "
        "Scripts do not receive the job's JSON on standard input.",
        example="control.sh export > cronicle.txt\ncroncord import cronicle cronicle.txt --dry-run\n"
        "croncord import cronicle cronicle.txt --tz Europe/Berlin --paused",
    )
    _add(
        verbs,
        "dkron",
        read_dkron,
        "create jobs from a Dkron JSON export",
        differs="A command with no working directory starts in its user's home directory, "
        "not in Dkron's working directory.",
        example="curl http://dkron:8080/v1/jobs > jobs.json\ncroncord import dkron jobs.json --dry-run\n"
        "croncord import dkron jobs.json --paused",
    )


def _add(
    verbs: Verbs[Any], name: str, reader: Reader, about: str, *, differs: str, example: str
) -> None:
    verb = add_verb(
        verbs,
        name,
        lambda args: _import(args, reader, differs),
        about,
        example=example,
    )
    verb.add_argument("file", metavar="FILE", help="export file, or - for standard input")
    verb.add_argument(
        "--tz",
        default="UTC",
        metavar="ZONE",
        help="time zone of the old scheduler's servers, used for jobs that do not specify a time zone; default: UTC",
    )
    verb.add_argument("--prefix", default="", metavar="TEXT", help="prefix for the job names")
    verb.add_argument(
        "--paused",
        action="store_true",
        help="import the jobs paused; after you stop the old scheduler, import again without this option",
    )
    verb.add_argument(
        "--count",
        type=at_least_one,
        default=3,
        metavar="N",
        help="number of upcoming runs to show; default: 3",
    )
    verb.add_argument(
        "--dry-run",
        action="store_true",
        help="preview the jobs and their run times without importing them",
    )


def _import(args: argparse.Namespace, reader: Reader, differs: str) -> int:
    zone_info(args.tz)
    found = reader(read_bytes(args.file), name=name_of(args.file), timezone=args.tz)
    now = SystemClock().now()
    items = read_found(found, prefix=args.prefix, paused=args.paused, now=now, count=args.count)
    if args.dry_run:
        if args.url or os.environ.get("CRONCORD_URL"):
            connected(lambda client, _: _check(client, items))(args)
        else:
            note("note: to also check the jobs against a cluster, pass --url or set CRONCORD_URL")
        if args.json:
            print_json([_json(item) for item in items])
        else:
            _print_parsed_jobs(items, differs)
            _print_outcome([item for item in items if item.spec])
            echo(_count(items))
        return 1 if any(item.refusal for item in items) else 0
    return connected(lambda client, _: _create(client, items, differs, as_json=args.json))(args)


async def _create(client: Client, items: list[ImportedJob], differs: str, *, as_json: bool) -> int:
    waits = any(item.waits for item in items)
    await _compare(client, items)
    unmatched = await _note_unmatched(client, items)
    if not as_json:
        _print_parsed_jobs(items, differs)
    await _save(client, items)
    if as_json:
        print_json([_json(item) for item in items])
    else:
        _print_outcome(items)
        echo(_count(items))
        print_without_node(unmatched)
        if waits:
            echo(
                "The jobs are paused, and the old scheduler is still active. Stop it, then import again "
                "without --paused."
            )
    return 1 if any(item.refusal for item in items) else 0


async def _compare(client: Client, items: Sequence[ImportedJob]) -> None:
    """Record the planned change in each item."""
    level = await feature_level(client)
    for item in items:
        if item.spec and level < _LEVEL_OF_ORIGINS:
            item.spec = replace(item.spec, origin=Origin())
    compare(items, await current_jobs(client))


async def _check(client: Client, items: Sequence[ImportedJob]) -> None:
    """Record the cluster's rejections and warnings in the items, without saving."""
    drafts = [copy(item) for item in items]
    try:
        await _compare(client, drafts)
        await _note_unmatched(client, drafts)
        await record_rejections(client, [item for item in drafts if item.change != "unchanged"])
    except CronCordError as error:
        note(f"note: the jobs were not checked against the cluster: {error.message}")
    for item, draft in zip(items, drafts, strict=True):
        item.refusal, item.remarks = draft.refusal, draft.remarks


async def _save(client: Client, items: Sequence[ImportedJob]) -> None:
    """Save the changed jobs and record rejections in the items."""
    by_name = {item.spec.name: item for item in in_order(items) if item.spec is not None}
    steps: list[Step] = [
        (name, partial(_put, client, item))
        for name, item in by_name.items()
        if item.change != "unchanged"
    ]
    for name, error in (await save_each("importing", steps)).items():
        by_name[name].refusal = error.message


async def _put(client: Client, item: ImportedJob) -> None:
    assert item.spec is not None
    update = job_ops.JobUpdate(job=item.spec.name, body=write_compatible(item.spec))
    await client.call(job_ops.PUT_JOB, update, if_match=item.version)


async def _note_unmatched(client: Client, items: Sequence[ImportedJob]) -> list[str]:
    """Add a warning to each job that no node can run, and return their names."""
    names = await without_node(client, (item.spec for item in items if item.spec))
    for item in items:
        if item.spec and item.spec.name in names:
            item.remarks = [*item.remarks, unmatched_warning(item.spec.target)]
    return names


def _print_parsed_jobs(items: Sequence[ImportedJob], differs: str) -> None:
    shared = _shared_remarks(items)
    for item in items:
        echo(paint(fmt.printable(item.label), "bold"))
        if item.spec is None:
            echo(paint(f"  not imported: {fmt.printable(item.refusal)}", "red"))
            continue
        for expression in item.spec.schedule:
            when = explain(expression)
            zone = f", {item.spec.timezone}" if expression[0] != "@" else ""
            echo(f"  job {item.spec.name}: {expression}{zone} ({when})")
        after = ", ".join(f"{entry.job} ({entry.on})" for entry in item.spec.after)
        if after:
            echo(f"  depends on {fmt.printable(after)}")
        if context := _describe_context(item.spec):
            echo(f"  {fmt.printable(context)}")
        _print_times(item)
        for remark in item.remarks:
            if remark not in shared:
                echo(paint(f"  note: {fmt.printable(remark)}", "yellow"))
    for remark in shared:
        echo(paint(f"note for all jobs: {fmt.printable(remark)}", "yellow"))
    echo(paint(f"note: {differs}", "yellow"))
    echo()


def _shared_remarks(items: Sequence[ImportedJob]) -> list[str]:
    """Return the notes that apply to every job."""
    first, *others = [item.remarks for item in items if item.spec] or [[]]
    return [remark for remark in first if others and all(remark in each for each in others)]


def _describe_context(spec: JobSpec) -> str:
    parts = {
        "user": spec.user,
        "working directory": spec.working_directory,
        "variables": ", ".join(spec.environment),
        "nodes": ", ".join(spec.target.nodes),
    }
    return "; ".join(f"{word}: {value}" for word, value in parts.items() if value)


def _print_times(item: ImportedJob) -> None:
    new = _format_times(item.new)
    when = "paused; after resuming: " if item.spec and item.spec.paused else ""
    if item.old is None:
        echo(f"  new runs  {when}{new or 'none scheduled'}")
    elif item.old == item.new:
        echo(f"  runs      {when}{new or 'none scheduled'} (same as in the old scheduler)")
    else:
        echo(paint(f"  old runs  {_format_times(item.old) or 'none scheduled'}", "yellow"))
        echo(paint(f"  new runs  {when}{new or 'none scheduled'}", "yellow"))


def _format_times(times: Sequence[datetime]) -> str:
    return ", ".join(f"{moment:%Y-%m-%d %H:%M:%S}Z" for moment in times)


def _print_outcome(items: Sequence[ImportedJob]) -> None:
    for item in items:
        if item.refusal:
            label = fmt.printable(item.label)
            echo(f"{paint('rejected     ', 'red')} {label}: {fmt.printable(item.refusal)}")
        elif item.spec and item.change:
            echo(f"{paint(f'{CHANGED[item.change]:<13}', 'green')} {item.spec.name}")


def _count(items: Sequence[ImportedJob]) -> str:
    kept = [item for item in items if item.spec and not item.refusal]
    parts = [fmt.plural(len(kept), "job")]
    changes = [item.change for item in kept if item.change]
    parts += [f"{changes.count(kind)} {CHANGED[kind]}" for kind in CHANGED if kind in changes]
    differing = sum(item.old is not None and item.old != item.new for item in kept)
    if differing:
        parts.append(f"{differing} with different run times")
    noted = sum(bool(item.remarks) for item in kept)
    if noted:
        parts.append(f"{noted} with notes")
    refused = sum(bool(item.refusal) for item in items)
    return f"{', '.join(parts)}; {refused} rejected."


def _json(item: ImportedJob) -> dict[str, Any]:
    return {
        "old": item.label,
        "job": item.spec.name if item.spec else None,
        "schedule": list(item.spec.schedule) if item.spec else [],
        "timezone": item.spec.timezone if item.spec else None,
        "paused": item.spec.paused if item.spec else None,
        "old_runs": None if item.old is None else [_iso(moment) for moment in item.old],
        "new_runs": [_iso(moment) for moment in item.new],
        "same_runs": None if item.old is None else item.old == item.new,
        "remarks": list(item.remarks),
        "change": item.change,
        "refused": item.refusal or None,
    }


def _iso(moment: datetime) -> str:
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")

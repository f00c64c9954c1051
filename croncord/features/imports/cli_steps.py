"""Shared steps of the import commands: options and output."""

import argparse
import shlex
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.jobs.batch_save import CHANGED
from croncord.cli.output import echo, paint
from croncord.cli.parser import at_least_one
from croncord.domain.model import JobSpec
from croncord.features.imports.imported_jobs import ImportedJob
from croncord.schedule import after_end_seconds
from croncord.schedule.explain import explain

TO_DO: Final = {"create": "to create", "update": "to update", "unchanged": "unchanged"}


def add_options(verb: argparse.ArgumentParser) -> None:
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


def add_host_options(verb: argparse.ArgumentParser, sources: str) -> None:
    """Add the options for the host that the crontabs or timers come from."""
    where = verb.add_mutually_exclusive_group()
    where.add_argument(
        "--node",
        default="",
        metavar="NAME",
        help=f"node that the {sources} come from; the imported jobs run on this node; default: this host",
    )
    where.add_argument("--any-node", action="store_true", help="let the jobs run on any node")
    verb.add_argument(
        "--tz", metavar="ZONE", help="time zone of the schedules; default: this host's time zone"
    )


def print_parsed_jobs(items: Sequence[ImportedJob], differs: str) -> None:
    shared = _shared_remarks(items)
    for item in items:
        echo(paint(fmt.printable(item.label), "bold"))
        if item.spec is None:
            echo(paint(f"  not imported: {fmt.printable(item.refusal)}", "red"))
            continue
        for expression in item.spec.schedule:
            when = explain(expression, timezone=item.spec.timezone)
            echo(f"  job {item.spec.name}: {expression}: {when}")
        after = ", ".join(f"{entry.job} ({entry.on})" for entry in item.spec.after)
        if after:
            echo(f"  depends on {fmt.printable(after)}")
        if context := _describe_context(item.spec):
            echo(f"  {fmt.printable(context)}")
        _print_times(item)
        _print_changes(item)
        for remark in item.remarks:
            if remark not in shared:
                echo(paint(f"  note: {fmt.printable(remark)}", "yellow"))
    for remark in shared:
        echo(paint(f"note for all jobs: {fmt.printable(remark)}", "yellow"))
    echo(paint(f"note: {differs}", "yellow"))
    echo()


def _print_changes(item: ImportedJob) -> None:
    if item.differences:
        echo(f"  changes: {', '.join(it.field for it in item.differences)}")
    if item.kept:
        echo(f"  edited in CronCord, not overwritten: {', '.join(item.kept)}")


def _shared_remarks(items: Sequence[ImportedJob]) -> list[str]:
    """Return the notes that apply to every job."""
    first, *others = [item.remarks for item in items if item.spec] or [[]]
    return [remark for remark in first if others and all(remark in each for each in others)]


def _describe_context(spec: JobSpec) -> str:
    parts = {
        "image": spec.container.image,
        "command": shlex.join(spec.container.command),
        "user": spec.user,
        "working directory": spec.working_directory,
        "variables": ", ".join(spec.environment),
        "nodes": ", ".join(spec.target.nodes),
        "runs at boot": "yes" if spec.target.on_boot else "",
        "random delay": f"up to {fmt.span(spec.jitter_seconds)}" if spec.jitter_seconds else "",
    }
    return "; ".join(f"{word}: {value}" for word, value in parts.items() if value)


def _print_times(item: ImportedJob) -> None:
    new = _format_times(item.new)
    if item.spec and (pause := after_end_seconds(item.spec.schedule)):
        new = f"at once, then {fmt.span(pause)} after each run ends"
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


def print_outcome(items: Sequence[ImportedJob], *, done: bool = True) -> None:
    words = CHANGED if done else TO_DO
    for item in items:
        if item.refusal:
            label = fmt.printable(item.label)
            echo(f"{paint('rejected     ', 'red')} {label}: {fmt.printable(item.refusal)}")
        elif item.spec and item.change:
            echo(f"{paint(f'{words[item.change]:<13}', 'green')} {item.spec.name}")


def summary(items: Sequence[ImportedJob], *, done: bool = True) -> str:
    words = CHANGED if done else TO_DO
    kept = [item for item in items if item.spec and not item.refusal]
    parts = [fmt.plural(len(kept), "job")]
    changes = [item.change for item in kept if item.change]
    parts += [f"{changes.count(kind)} {words[kind]}" for kind in words if kind in changes]
    differing = sum(item.old is not None and item.old != item.new for item in kept)
    if differing:
        parts.append(f"{differing} with different run times")
    noted = sum(bool(item.remarks) for item in kept)
    if noted:
        parts.append(f"{noted} with notes")
    if blocked := sum(bool(item.cannot_run) for item in kept):
        parts.append(f"{blocked} cannot run")
    refused = sum(bool(item.refusal) for item in items)
    return f"{', '.join(parts)}; {refused} rejected."


def as_json(item: ImportedJob) -> dict[str, Any]:
    return {
        "old": item.label,
        "job": item.spec.name if item.spec else None,
        "schedule": list(item.spec.schedule) if item.spec else [],
        "timezone": item.spec.timezone if item.spec else None,
        "paused": item.spec.paused if item.spec else None,
        "old_runs": None if item.old is None else [_iso(moment) for moment in item.old],
        "new_runs": [_iso(moment) for moment in item.new],
        "same_runs": None if item.old is None else item.old == item.new,
        "remarks": [*item.remarks, *item.cannot_run],
        "change": item.change,
        "kept": list(item.kept),
        "cannot_run": list(item.cannot_run),
        "refused": item.refusal or None,
    }


def _iso(moment: datetime) -> str:
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")

"""`croncord cluster upgrade-check`: the jobs whose results can change with this release.

It judges the jobs here, so the nodes can still run the previous release.
"""

import argparse
from typing import Any, Final, NamedTuple

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.selection import listed_jobs
from croncord.cli.output import Column, note, print_json, print_table
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.errors import Forbidden
from croncord.operations.webhooks import LIST_WEBHOOKS, JobWebhooks

_STEPS: Final = {
    "script": (
        "stops at its first failed command",
        "To keep a script's former behavior, begin it with `#!/bin/bash`, or in a container `#!/bin/sh`.",
    ),
    "crontab line": (
        "has the result of its work",
        "To ignore the failure of a command in a crontab line, add `|| true` after it.",
    ),
    "webhook": (
        "can no longer override the job's variables",
        "If a webhook's caller sets a variable, move it from `environment` to `parameters`.",
    ),
}


class _Affected(NamedTuple):
    job: str
    kind: str


def add_upgrade_check(verbs: Verbs[Any]) -> None:
    add_verb(
        verbs,
        "upgrade-check",
        connected(_check),
        "list the jobs whose results can differ from those under the previous release; "
        "works before and after the upgrade",
        example="croncord cluster upgrade-check",
    )


async def _check(client: Transport, args: argparse.Namespace) -> None:
    jobs = await listed_jobs(client, scripts=True)
    found = [_Affected(job["name"], kind) for job in jobs if (kind := _changed_part(job))]
    for job in filter(_had_open_variables, jobs):
        if await _may_have_webhook(client, job):
            found.append(_Affected(job["name"], "webhook"))
    if args.json:
        print_json([{**it._asdict(), "change": _STEPS[it.kind][0]} for it in found])
        return
    columns: list[Column[_Affected]] = [
        Column("JOB", lambda it: fmt.cell(it.job)),
        Column("CHANGE", lambda it: f"the {it.kind} {_STEPS[it.kind][0]}"),
    ]
    print_table(columns, found, "No job is affected.")
    for kind in dict.fromkeys(it.kind for it in found):
        note(_STEPS[kind][1])


def _had_open_variables(job: dict[str, Any]) -> bool:
    """Whether 0.7.0 lets a webhook override variables of the job."""
    names = job.get("environment") or {}
    is_imported = any((job.get("origin") or {}).values())
    if job.get("parameters") or is_imported:
        return any(it.startswith("WEBHOOK_") for it in names)
    return bool(names)


async def _may_have_webhook(client: Transport, job: dict[str, Any]) -> bool:
    """Whether the job has a webhook whose caller can send values, or the token cannot tell."""
    try:
        urls = await client.call(LIST_WEBHOOKS, JobWebhooks(job=job["id"]))
    except Forbidden:
        return True
    return any(it.purpose == "start" and it.sender == "generic" for it in urls.value.items)


def _changed_part(job: dict[str, Any]) -> str:
    # They are slow to import, and every `cluster` command loads this module.
    from croncord.domain.jobs.imported_lines import crontab_line  # noqa: PLC0415
    from croncord.domain.model import JobSpec  # noqa: PLC0415
    from croncord.text.exit_status.strict_script import can_stop_early  # noqa: PLC0415
    from croncord.text.exit_status.work_result import can_differ  # noqa: PLC0415
    from croncord.text.script_text import normalize_script  # noqa: PLC0415

    names = ("name", "script", "description", "origin", "environment", "container")
    spec = msgspec.convert({it: job[it] for it in names if job.get(it) is not None}, JobSpec)
    if spec.container.command:
        return ""
    if line := crontab_line(spec):
        return "crontab line" if can_differ(line.command, line.shell) else ""
    script = normalize_script(spec.script)
    return "script" if not script.startswith("#!") and can_stop_early(script) else ""

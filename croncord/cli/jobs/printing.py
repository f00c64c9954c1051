"""Output that several job commands share: a saved job, and changed fields."""

import shlex
from datetime import UTC, datetime

from croncord.cli import format as fmt
from croncord.cli.jobs.checks import note_schedules, note_warnings, print_with_warnings, remarks_of
from croncord.cli.output import echo
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.model import TIMING_FIELDS
from croncord.operations import jobs as ops
from croncord.operations.job_plans import RUNS_TWICE
from croncord.text.schedule_syntax import after_end_seconds


async def print_saved(
    client: Transport,
    reply: Reply[ops.JobAnswer],
    done: str,
    *,
    as_json: bool,
    has_new_schedule: bool = False,
) -> None:
    """Print that a job was saved, when it runs next, and its warnings."""
    job = reply.value
    remarks = await remarks_of(client, job.id)
    warnings = remarks.warnings
    if has_new_schedule and not as_json:
        note_schedules({"": remarks.schedule_summary})
    note_warnings(warnings)
    if as_json:
        print_with_warnings(reply, warnings)
        return
    outlook = _outlook(job, warnings)
    if job.unconfirmed_nodes and any(it.endswith(ops.STOP_THE_SERVICE) for it in warnings):
        outlook = "The change takes effect on a node when that node receives it."
    echo(f"{done} {fmt.cell(job.name)}. {outlook}")


def has_other_timing(before: Reply[ops.JobAnswer], after: Reply[ops.JobAnswer]) -> bool:
    return any(before.json.get(name) != after.json.get(name) for name in TIMING_FIELDS)


def _outlook(job: ops.JobAnswer, warnings: list[str]) -> str:
    if job.paused_until:
        then = f"It is paused until {fmt.absolute(job.paused_until, datetime.now(UTC))}."
    elif ping := job.next_ping:
        then = f"Next ping expected: {fmt.absolute(ping.at, datetime.now(UTC))}."
    elif job.heartbeat:
        then = "No ping is expected while it is paused." if job.paused else "No ping is expected."
    elif due := job.next_run:
        then = f"Next run: {fmt.absolute(due, datetime.now(UTC))}."
    elif any(it.startswith(RUNS_TWICE) for it in warnings):
        then = "It stays paused."
    elif job.paused:
        then = (
            f"No scheduled runs start until you run `croncord job resume {shlex.quote(job.name)}`."
        )
    elif job.running and after_end_seconds(job.schedules):
        then = "Its next run is scheduled when the active one ends."
    elif job.target.on_boot:
        then = "It runs when its host boots."
    elif job.after:
        then = f"It runs after {fmt.upstream(job)}."
    else:
        then = "It has no upcoming scheduled run."
    return then


def print_diff(diff: list[ops.FieldChange]) -> None:
    for change in diff:
        echo()
        echo(f"{change.field}:")
        if change.lines is not None:
            for line in change.lines:
                echo(f"  {fmt.printable(line)}")
        else:
            echo(f"  - {fmt.cell(change.before)}")
            echo(f"  + {fmt.cell(change.after)}")

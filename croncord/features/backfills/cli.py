"""`croncord job backfill`: run a job for past scheduled times."""

import argparse
import shlex
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.jobs.checks import get_job
from croncord.cli.output import Column, echo, note, print_json, print_table, state_colour
from croncord.cli.parser import SingleValue, Verbs, add_verb, at_least_one
from croncord.cli.since_until import EXAMPLES, past_time
from croncord.client.http import Transport
from croncord.domain.fields import utc_milliseconds
from croncord.errors import FieldError, Invalid
from croncord.features.backfills import operations as ops
from croncord.schedule.relative import past_instant


def add_verbs(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "backfill",
        connected(backfill),
        "run a job for past scheduled times; without --since and --until, list backfills and their results",
        example=(
            "croncord job backfill report --since 7d --until now --max-parallel 2\n"
            "croncord job backfill report\n"
            "croncord job backfill report --cancel 5d0c0d62a1f3b7e4"
        ),
    )
    verb.add_argument("job", metavar="NAME", help="job name")
    verb.add_argument(
        "--since",
        action=SingleValue,
        type=past_time,
        metavar="TIME",
        help=f"start of the time range (inclusive), such as {EXAMPLES}",
    )
    verb.add_argument(
        "--until",
        action=SingleValue,
        type=past_time,
        metavar="TIME",
        help="end of the time range (exclusive), such as now or today",
    )
    verb.add_argument(
        "--max-parallel",
        type=at_least_one,
        default=1,
        metavar="N",
        help="maximum number of concurrent runs; default: 1",
    )
    verb.add_argument("--dependents", action="store_true", help="also start downstream jobs")
    verb.add_argument(
        "--all", action="store_true", help="with --json, also list finished backfills"
    )
    verb.add_argument("--cancel", metavar="ID", help="cancel the queued runs of this backfill")
    verb.add_argument(
        "--kill", action="store_true", help="with --cancel, also kill the runs in progress"
    )


async def backfill(client: Transport, args: argparse.Namespace) -> None:
    """Start, cancel or list backfills."""
    if args.cancel:
        request = ops.BackfillCancel(job=args.job, backfill=args.cancel, kill=args.kill)
        await client.call(ops.CANCEL_BACKFILL, request)
        echo(f"Canceled backfill {fmt.cell(args.cancel)}.")
    elif args.since or args.until:
        missing = [name for name in ("since", "until") if getattr(args, name) is None]
        if missing:
            raise Invalid(
                [
                    FieldError(name, "is required: specify both --since and --until")
                    for name in missing
                ]
            )
        zone = (await get_job(client, args.job)).value.timezone
        # Rounded down, because the node rejects a `now` that is ahead of its own clock.
        now = datetime.now(UTC).replace(microsecond=0)
        body = ops.BackfillBody(
            since=utc_milliseconds(past_instant(args.since, zone, now, field="since")),
            until=utc_milliseconds(past_instant(args.until, zone, now, field="until")),
            max_parallel=args.max_parallel,
            fire_dependents=args.dependents,
        )
        start = ops.BackfillStart(job=args.job, body=body)
        print_reply(args, await client.call(ops.START_BACKFILL, start), _print_started)
    else:
        reply = await client.call(ops.LIST_BACKFILLS, ops.BackfillQuery(job=args.job))
        if args.json:
            finished = reply.json.get("finished", []) if args.all else []
            print_json([*reply.json["items"], *finished])
        else:
            _print_backfills(args.job, [*reply.value.items, *reply.value.finished])


def _print_started(started: ops.BackfillView) -> None:
    echo(f"Backfill {started.id}: {fmt.plural(started.waiting + started.running, 'run')}.")


def _print_backfills(job: str, found: list[ops.BackfillView]) -> None:
    columns: list[Column[ops.BackfillView]] = [
        Column("BACKFILL", lambda b: fmt.cell(b.id)),
        Column("STATE", lambda b: fmt.cell(b.state or "running"), colour=state_colour),
        Column("SUCCEEDED", lambda b: str(b.succeeded) if b.state else "-", align="right"),
        Column("FAILED", lambda b: str(b.failed) if b.state else "-", align="right"),
        Column("QUEUED", lambda b: str(b.waiting), align="right"),
        Column("RUNNING", lambda b: str(b.running), align="right"),
        Column("FROM", lambda b: fmt.cell(b.first or b.since)),
        Column("TO", lambda b: fmt.cell(b.last or b.until)),
    ]
    print_table(columns, found, "There are no backfills.")
    if any(it.failed for it in found):
        note(
            f"List the open failures with `croncord failure show --job {fmt.cell(shlex.quote(job))}`, and add --acknowledged for the others. Omit --job to include downstream steps. `croncord problem rerun JOB` repeats those of a job. If you have given them up, backfill those times again."
        )
    if any(it.state == "incomplete" for it in found):
        note(
            "An incomplete backfill has canceled runs or skipped steps. Repeat those times, with --dependents for the steps."
        )

"""`croncord job totals`: a job's results by day.

With `--json`, it prints the response of `GET /api/v1/jobs/{job}/totals`.
"""

import argparse
from functools import partial
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.output import Column, echo, note, print_table
from croncord.cli.parser import Verbs, add_verb
from croncord.cli.since_until import past_time
from croncord.client.http import Transport
from croncord.features.totals.operations import (
    GET_TOTALS,
    STATES,
    DayCounts,
    JobTotals,
    TotalsQuery,
)


def add_verbs(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "totals",
        connected(show_totals),
        "count a job's runs by day and result, for up to 13 months",
        example="croncord job totals backup --since 90d",
    )
    verb.add_argument("job", metavar="NAME", help="job name")
    verb.add_argument(
        "--since",
        type=past_time,
        metavar="TIME",
        help="first day, such as 90d or 2027-01-31 (default: 13 months ago)",
    )
    verb.add_argument(
        "--until", type=past_time, metavar="TIME", help="only days that begin before this time"
    )
    verb.add_argument(
        "--timezone", metavar="ZONE", help="time zone of the days (default: that of the job)"
    )


async def show_totals(client: Transport, args: argparse.Namespace) -> None:
    query = TotalsQuery(
        job=args.job, since=args.since or "", until=args.until or "", timezone=args.timezone or ""
    )
    print_reply(args, await client.call(GET_TOTALS, query), _print_totals)


def _print_totals(found: JobTotals) -> None:
    states = [it for it in STATES if it in ("succeeded", "failed") or it in found.total.by_state]
    columns: list[Column[DayCounts]] = [
        Column("DATE", lambda it: f"{it.date} {it.day:%a}"),
        *(Column(it.upper(), partial(_count, it), "right", priority="essential") for it in states),
        Column("MEAN", lambda it: fmt.took(it.mean_duration_ms), "right"),
        Column("MAX", lambda it: fmt.took(it.max_duration_ms), "right"),
    ]
    print_table(columns, found.items, "There are no totals for this period.")
    if found.items:
        echo(f"\nTotal: {found.total.summary}.")
        echo(fmt.cell(found.successful_days))
    if found.notice:
        note(fmt.cell(found.notice))


def _count(state: str, day: DayCounts) -> str:
    count = getattr(day, state)
    if day.is_complete:
        return str(count)
    return f"{count}+" if count else "?"

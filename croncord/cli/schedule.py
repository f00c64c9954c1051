"""`croncord schedule preview`: list the run times of an expression. Only calendars need a node."""

import argparse
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, at_least_one, moment
from croncord.clock import SystemClock
from croncord.domain.calendars import preview_days
from croncord.domain.jobs.schedule_preview import Preview, preview
from croncord.operations.timeline import PREVIEW_SCHEDULE, PreviewQuery
from croncord.schedule import POLICIES, after_end_seconds, instant_in
from croncord.schedule.english import reject_english

if TYPE_CHECKING:
    from croncord.client.http import Transport

_MOST = 1000


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "schedule", "preview the run times of a cron expression")
    verb = add_verb(
        verbs,
        "preview",
        _preview,
        "describe a cron expression and list its next run times",
        example=(
            "croncord schedule preview '30 2 * * *' --tz Europe/Berlin\n"
            "croncord schedule preview '0 9 * * MON#1' --after 2027-01-01 --count 3 --json\n"
            "croncord schedule preview '0 9 3B * *' --after 2027-01-01 --closed 2027-01-04"
        ),
    )
    verb.add_argument(
        "expr",
        metavar="EXPR",
        help="cron expression with 5 fields (or 6, seconds first), "
        "or a form such as @daily, @every 90s or @at YYYY-MM-DDTHH:MM:SS",
    )
    verb.add_argument(
        "--tz", "--timezone", default="UTC", metavar="ZONE", help="IANA time zone; default: UTC"
    )
    verb.add_argument(
        "--after", type=moment, metavar="TIME", help="list run times after this time; default: now"
    )
    verb.add_argument(
        "--count",
        type=_count,
        default=10,
        metavar="N",
        help=f"number of run times, up to {_MOST} (100 with --business-calendar); default: 10",
    )
    verb.add_argument(
        "--dst",
        choices=POLICIES,
        default="cron",
        help="how to handle local times that daylight saving time skips or repeats; default: cron (behave like Debian's cron)",
    )
    verb.add_argument(
        "--business-week",
        default="MON-FRI",
        metavar="DAYS",
        help="working week for B, roll and shift, such as SUN-THU; default: MON-FRI",
    )
    verb.add_argument(
        "--business-calendar",
        action="append",
        default=[],
        metavar="NAME",
        help="calendar with holidays, which is read from the cluster; repeatable",
    )
    verb.add_argument(
        "--closed",
        action="append",
        default=[],
        metavar="DATE",
        help="date that is not a business day; repeatable",
    )


def _count(text: str) -> int:
    count = at_least_one(text)
    if count > _MOST:
        raise argparse.ArgumentTypeError(f"must be at most {_MOST}")
    return count


def _preview(args: argparse.Namespace) -> int:
    after = instant_in(args.after, args.tz, field="after") if args.after else SystemClock().now()
    reject_english(args.expr)
    if args.business_calendar:
        from croncord.cli.calling import connected  # noqa: PLC0415  # slow to import

        return connected(partial(_preview_online, after))(args)
    business = preview_days(args.business_week, (), args.closed)
    _print(args, preview(args.expr, args.tz, after, args.count, args.dst, business=business))
    return 0


async def _preview_online(after: datetime, client: "Transport", args: argparse.Namespace) -> None:
    query = PreviewQuery(
        expr=args.expr,
        tz=args.tz,
        after=after,
        n=args.count,
        dst=args.dst,
        business_week=args.business_week,
        business_calendar=tuple(args.business_calendar),
        closed=tuple(args.closed),
    )
    _print(args, cast("Preview", (await client.call(PREVIEW_SCHEDULE, query)).json))


def _print(args: argparse.Namespace, answer: Preview) -> None:
    if args.json:
        print_json(answer)
    else:
        _print_preview(answer, args.expr, args.tz)


def _print_preview(answer: Preview, expr: str, tz: str) -> None:
    echo(f"{answer['description']}.")
    echo(expr.strip())
    echo()
    columns: list[Column[Any]] = [
        Column(f"in {tz}", lambda row: row["local"]),
        Column("zone", lambda row: row["letters"]),
        Column("offset", lambda row: row["offset"]),
        Column("UTC", lambda row: row["utc"]),
    ]
    empty = "This schedule has no upcoming run times."
    if after_end_seconds([expr]):
        empty = "The first run starts when you save or resume the job."
    print_table(columns, _rows(answer), empty)
    for line in answer["notes"]:
        echo(f"note: {line}")


def _rows(answer: Preview) -> list[dict[str, Any]]:
    rows = []
    for utc, local, letters in zip(
        answer["times"], answer["local"], answer["zone_letters"], strict=True
    ):
        moment = datetime.fromisoformat(local)
        rows.append(
            {
                "local": f"{moment:%a %Y-%m-%d %H:%M:%S}",
                "letters": letters,
                "offset": local[len("2026-11-24T10:00:00") :],
                "utc": utc.removesuffix(".000Z").replace("T", " "),
            }
        )
    return rows

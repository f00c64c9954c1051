"""`croncord schedule preview`: list the run times of an expression, without a node."""

import argparse
from datetime import datetime
from typing import Any

from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, at_least_one, moment
from croncord.clock import SystemClock
from croncord.domain.jobs.schedule_preview import Preview, preview
from croncord.schedule import POLICIES, after_end_seconds, instant_in
from croncord.schedule.english import reject_english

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
            "croncord schedule preview '0 9 * * MON#1' --after 2027-01-01 --count 3 --json"
        ),
    )
    verb.add_argument(
        "expr",
        metavar="EXPR",
        help="cron expression with 5 fields (or 6, seconds first), "
        "or a form such as @daily, @every 90s or @at 2027-01-01T00:00:00Z",
    )
    verb.add_argument("--tz", default="UTC", metavar="ZONE", help="IANA time zone; default: UTC")
    verb.add_argument(
        "--after", type=moment, metavar="TIME", help="list run times after this time; default: now"
    )
    verb.add_argument(
        "--count",
        type=_count,
        default=10,
        metavar="N",
        help=f"number of run times, up to {_MOST}; default: 10",
    )
    verb.add_argument(
        "--dst",
        choices=POLICIES,
        default="cron",
        help="how to handle local times that daylight saving time skips or repeats; default: cron (behave like Debian's cron)",
    )


def _count(text: str) -> int:
    count = at_least_one(text)
    if count > _MOST:
        raise argparse.ArgumentTypeError(f"must be at most {_MOST}")
    return count


def _preview(args: argparse.Namespace) -> int:
    after = instant_in(args.after, args.tz, field="after") if args.after else SystemClock().now()
    reject_english(args.expr)
    answer = preview(args.expr, args.tz, after, args.count, args.dst)
    if args.json:
        print_json(answer)
    else:
        _print_preview(answer, args.expr, args.tz)
    return 0


def _print_preview(answer: Preview, expr: str, tz: str) -> None:
    echo(f"{answer['description']}.")
    echo(f"{expr.strip()}   time zone {tz}")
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

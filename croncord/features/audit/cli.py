"""`croncord audit`: show or export the audit log."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import Column, note, print_bytes, print_json, print_table
from croncord.cli.parser import Nouns, SingleValue, add_verb, at_least_one
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.features.audit.cli_verify import add_verify

_SHOWN = 50
_PAGE = 1000
_QUIET_SECONDS = 60.0
_FILTERS = ("by", "subject", "action")


def add_parser(nouns: Nouns[Any]) -> None:
    """Add `audit`, which lists entries if no subcommand is given."""
    audit = add_verb(
        nouns,
        "audit",
        connected(show_audit),
        "show or export the audit log: who changed what, when and from where, newest first",
        example=(
            "croncord audit --since 2026-11-01 --by ada\n"
            "croncord audit --subject job:backup\n"
            "croncord audit --export csv > audit.csv\n"
            "croncord audit verify"
        ),
    )
    add_since_and_until(audit, of_runs=False)
    audit.add_argument(
        "--by",
        action=SingleValue,
        metavar="ACTOR",
        help="only changes by this user or token: user:ada, token:ci, or just the name",
    )
    audit.add_argument(
        "--subject",
        action=SingleValue,
        metavar="SUBJECT",
        help="only changes to this object: job:backup, user:ada, or just the name",
    )
    audit.add_argument(
        "--action",
        action=SingleValue,
        metavar="ACTION",
        help="only this action (job.edit) or group of actions (job)",
    )
    audit.add_argument(
        "--limit",
        type=at_least_one,
        default=_SHOWN,
        metavar="N",
        help=f"maximum number of entries; default: {_SHOWN}",
    )
    audit.add_argument(
        "--export", choices=("ndjson", "csv"), help="print all matching entries in this format"
    )
    add_verify(audit.add_subparsers(title="commands", metavar="[COMMAND]", dest="verb"))


async def show_audit(client: Client, args: argparse.Namespace) -> None:
    query = {name: getattr(args, name) for name in _FILTERS} | await since_and_until(client, args)
    if args.export:
        opened = client.stream(
            path_of("audit"),
            {**query, "format": args.export},
            headers={},
            quiet_seconds=_QUIET_SECONDS,
        )
        async with opened as body:
            async for data in body:
                print_bytes(data)
        return
    items: list[dict[str, Any]] = []
    cursor = ""
    while True:
        limit = min(_PAGE, args.limit - len(items))
        page = await client.get(
            path_of("audit"), {**query, "limit": limit, "cursor": cursor or None}
        )
        items += page["items"]
        cursor = page["next_cursor"] or ""
        if not cursor or len(items) >= args.limit:
            break
    if args.json:
        print_json({"items": items, "next_cursor": cursor or None})
        return
    columns: list[Column[Any]] = [
        Column("TIME", lambda e: e["at"].partition(".")[0] + "Z"),
        Column("ACTOR", lambda e: fmt.cell(e["by"]) or "-"),
        Column("SOURCE", lambda e: fmt.cell(e["from"]) or "-"),
        Column("ACTION", lambda e: fmt.cell(e["action"])),
        Column("SUBJECT", lambda e: fmt.cell(e["subject"])),
        Column("DETAILS", _details),
    ]
    print_table(columns, items, "No audit log entries match.")
    if cursor:
        note(f"Showing the newest {len(items)}. Use --limit or --export to see more entries.")


def _details(entry: dict[str, Any]) -> str:
    refused = "" if entry["outcome"] == "done" else f"rejected: {entry['outcome']}"
    return fmt.cell("; ".join(filter(None, (refused, entry["detail"])))) or "-"

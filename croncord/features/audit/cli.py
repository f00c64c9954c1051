"""`croncord audit`: show or export the audit log."""

import argparse
from typing import Any

import msgspec
from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.output import Column, note, print_bytes, print_table
from croncord.cli.parser import Nouns, SingleValue, add_verb, at_least_one
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.features.audit import operations as ops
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
            "croncord audit --since 30d --by ada\n"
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


async def show_audit(client: Transport, args: argparse.Namespace) -> None:
    filters = {name: text for name in _FILTERS if (text := getattr(args, name))}
    query = msgspec.convert(filters | await since_and_until(client, args), ops.AuditQuery)
    if args.export:
        opened = client.stream(
            ops.LIST_AUDIT, replace(query, format=args.export), quiet_seconds=_QUIET_SECONDS
        )
        async with opened as body:
            async for data in body:
                print_bytes(data)
        return
    items: list[object] = []
    cursor = ""
    while True:
        limit = min(_PAGE, args.limit - len(items))
        page = await client.call(ops.LIST_AUDIT, replace(query, limit=limit, cursor=cursor))
        items += page.json["items"]
        cursor = page.json["next_cursor"] or ""
        if not cursor or len(items) >= args.limit:
            break
    merged = {"items": items, "next_cursor": cursor or None}
    print_reply(args, Reply(merged, ops.AuditPage), _print_entries)


def _print_entries(page: ops.AuditPage) -> None:
    columns: list[Column[ops.AuditView]] = [
        Column("TIME", lambda e: e.at.partition(".")[0] + "Z"),
        Column("ACTOR", lambda e: fmt.cell(e.by) or "-", priority="essential"),
        Column("SOURCE", lambda e: fmt.cell(e.address) or "-", priority="low"),
        Column("ACTION", lambda e: fmt.cell(e.action), priority="essential"),
        Column("SUBJECT", lambda e: fmt.cell(e.subject), priority="essential"),
        Column("DETAILS", _details, wraps=True),
    ]
    print_table(columns, page.items, "No audit log entries match.")
    if page.next_cursor:
        note(f"Showing the newest {len(page.items)}. Use --limit or --export to see more entries.")


def _details(entry: ops.AuditView) -> str:
    refused = "" if entry.outcome == "done" else f"rejected: {entry.outcome}"
    return fmt.cell("; ".join(filter(None, (refused, entry.detail)))) or "-"

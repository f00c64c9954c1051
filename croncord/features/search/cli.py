"""`croncord run search`: search the logs of many runs."""

import argparse
from typing import Any

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import SingleValue, Verbs, add_verb, at_least_one
from croncord.cli.runs.job_filter import add_job_and_tag, require_known_job
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Transport
from croncord.features.search.operations import SEARCH_LOGS, Found, Hit, SearchQuery
from croncord.operations import Json

_SHOWN = 100
_PAGE = 1000


def add_verbs(verbs: Verbs[Any]) -> None:
    search = add_verb(
        verbs,
        "search",
        connected(search_output),
        "search the logs of runs, newest run first",
        example=(
            "croncord run search 'No space left' --since 7d\n"
            "croncord run search --regex 'rows=[0-9]{6,}' --job import"
        ),
    )
    search.add_argument("pattern", metavar="PATTERN", help="text to search for")
    search.add_argument("--regex", action="store_true", help="PATTERN is a regular expression")
    search.add_argument("-i", "--ignore-case", action="store_true", help="ignore case")
    add_job_and_tag(search)
    search.add_argument("--run", action=SingleValue, metavar="RUN", help="only this run")
    search.add_argument("--node", action=SingleValue, metavar="NAME", help="only runs on this node")
    search.add_argument(
        "--stream",
        action=SingleValue,
        choices=("stdout", "stderr"),
        help="only this stream; default: both",
    )
    add_since_and_until(search)
    search.add_argument(
        "--limit",
        type=at_least_one,
        default=_SHOWN,
        metavar="N",
        help=f"maximum number of lines; default: {_SHOWN}",
    )


async def search_output(client: Transport, args: argparse.Namespace) -> int:
    """Print matching lines. As with grep, the exit status is 1 if there are none."""
    names = ("job", "tag", "run", "node", "stream", "regex", "ignore_case")
    filters = {name: value for name in names if (value := getattr(args, name))}
    filters |= await since_and_until(client, args)
    query = msgspec.convert(filters | {"q": args.pattern}, SearchQuery)
    items: list[Json] = []
    pages: list[Found] = []
    while True:
        query = msgspec.structs.replace(query, limit=min(_PAGE, args.limit - len(items)))
        reply = await client.call(SEARCH_LOGS, query)
        page = reply.value
        pages.append(page)
        items += reply.json["items"]
        if not args.json:
            _show(page.items)
        if not page.next_cursor or len(items) >= args.limit:
            break
        query = msgspec.structs.replace(query, cursor=page.next_cursor)
    if args.job and not items:
        await require_known_job(client, args.job)
    totals = _totals(pages)
    if args.json:
        print_json(reply.json | totals | {"items": items})
    _print_notes(msgspec.structs.replace(page, **totals))
    return 0 if items else 1


def _totals(pages: list[Found]) -> Json:
    """Add up the fields that describe only their own page."""
    return {
        "runs_searched": sum(it.runs_searched for it in pages),
        "runs_not_searched": sum(it.runs_not_searched for it in pages),
        "runs_partly_searched": sum(it.runs_partly_searched for it in pages),
        "nodes_not_answering": sorted({name for it in pages for name in it.nodes_not_answering}),
    }


def _show(hits: list[Hit]) -> None:
    for hit in hits:
        echo(f"{hit.run} {fmt.cell(hit.job)}:{hit.line}: {fmt.printable(hit.text)}")


def _print_notes(page: Found) -> None:
    if page.next_cursor:
        note("note: there may be more matches; increase --limit to see them")
    if page.retention:
        note(f"note: {fmt.printable(page.retention.message)}")
    if page.nodes_not_answering:
        note(
            f"note: these nodes did not respond to the search: {', '.join(page.nodes_not_answering)}"
        )
    if page.runs_partly_searched:
        note(
            f"note: the search covers only the stored part of {fmt.plural(page.runs_partly_searched, 'cut log')}"
        )
    if page.runs_not_searched:
        note(
            f"note: the logs of {fmt.plural(page.runs_not_searched, 'run')} could not be searched, "
            "because no node that responded can read a copy; `croncord status` shows the nodes' problems"
        )

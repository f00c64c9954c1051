"""`croncord run search`: search the logs of many runs."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import SingleValue, Verbs, add_verb, at_least_one
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Client
from croncord.client.wire import path_of

_SHOWN = 100
_PAGE = 1000


def add_verbs(verbs: Verbs[Any]) -> None:
    search = add_verb(
        verbs,
        "search",
        connected(search_output),
        "search the logs of runs, newest run first",
        example=(
            "croncord run search 'No space left' --since 2026-11-01\n"
            "croncord run search --regex 'rows=[0-9]{6,}' --job import"
        ),
    )
    search.add_argument("pattern", metavar="PATTERN", help="text to search for")
    search.add_argument("--regex", action="store_true", help="PATTERN is a regular expression")
    search.add_argument("--job", action=SingleValue, metavar="NAME", help="only runs of this job")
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


async def search_output(client: Client, args: argparse.Namespace) -> int:
    """Print matching lines. As with grep, the exit status is 1 if there are none."""
    query = {
        **{name: getattr(args, name) for name in ("job", "run", "node", "stream")},
        **await since_and_until(client, args),
        "q": args.pattern,
        "regex": "true" if args.regex else None,
    }
    items: list[dict[str, Any]] = []
    cursor = ""
    while True:
        limit = min(_PAGE, args.limit - len(items))
        page = await client.get(
            path_of("logs", "search"), {**query, "limit": limit, "cursor": cursor or None}
        )
        items += page["items"]
        if not args.json:
            _show(page["items"])
        cursor = page["next_cursor"] or ""
        if not cursor or len(items) >= args.limit:
            break
    if args.json:
        print_json({**page, "items": items})
    _print_notes(page)
    return 0 if items else 1


def _show(hits: list[dict[str, Any]]) -> None:
    for hit in hits:
        echo(f"{hit['run']} {fmt.cell(hit['job'])}:{hit['line']}: {fmt.printable(hit['text'])}")


def _print_notes(page: dict[str, Any]) -> None:
    if page["next_cursor"]:
        note("note: there may be more matches; increase --limit to see them")
    if page["nodes_not_answering"]:
        note(
            f"note: these nodes did not respond to the search: {', '.join(page['nodes_not_answering'])}"
        )
    if page["runs_not_searched"]:
        note(
            f"note: the logs of {fmt.plural(page['runs_not_searched'], 'run')} could not be searched"
        )

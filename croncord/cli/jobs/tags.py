"""`croncord job tags`: list tags with their job counts and worst states."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.output import Column, print_table, state_colour
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.domain.runs.status_style import look
from croncord.operations import jobs as ops


def add_verb_tags(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "tags",
        connected(list_tags),
        "list tags, with the number of jobs and the worst state of each",
        example="croncord job tags\ncroncord job tags team --tag prod",
    )
    verb.add_argument("q", nargs="?", default="", metavar="TEXT", help="part of a tag")
    verb.add_argument(
        "--tag",
        action="append",
        help="count only jobs with this tag; repeat to require several tags",
    )


def _state(tag: ops.TagView) -> str:
    state = tag.shown.state
    return look("not_run").word.lower() if state == "waiting" else fmt.cell(state)


async def list_tags(client: Transport, args: argparse.Namespace) -> None:
    columns: list[Column[ops.TagView]] = [
        Column("TAG", lambda it: fmt.cell(it.name)),
        Column("JOBS", lambda it: str(it.jobs)),
        Column("WORST STATE", _state, colour=state_colour),
        Column("IN THAT STATE", lambda it: str(it.shown.jobs_in_state)),
    ]
    empty = "No tags match." if args.q or args.tag else "No job has a tag yet."
    reply = await client.call_all(ops.LIST_TAGS, ops.TagsQuery(q=args.q, tag=tuple(args.tag or ())))
    print_reply(args, reply, lambda tags: print_table(columns, tags, empty))

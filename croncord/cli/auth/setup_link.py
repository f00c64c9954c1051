"""`croncord setup-link`: print a one-time link for creating an admin in the web UI."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Nouns, add_verb
from croncord.client.http import Client
from croncord.client.wire import path_of


def add_parser(nouns: Nouns[Any]) -> None:
    add_verb(
        nouns,
        "setup-link",
        connected(make_link),
        "print a one-time link to set up an admin user in the web UI",
        example="croncord setup-link",
    )


async def make_link(client: Client, args: argparse.Namespace) -> None:
    """Print a new link, and nothing else, to standard output."""
    link = await client.post(path_of("setup-link"))
    if args.json:
        print_json(link)
        return
    echo(link["url"])
    note(f"The link works once and expires {fmt.relative(link['expires_at'], datetime.now(UTC))}.")

"""`croncord setup-link`: print a one-time link for creating an admin in the web UI."""

from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation
from croncord.cli.output import echo, note
from croncord.cli.parser import Nouns
from croncord.operations.auth import CREATE_SETUP_LINK, LinkAnswer


def add_parser(nouns: Nouns[Any]) -> None:
    add_operation(
        nouns,
        "setup-link",
        CREATE_SETUP_LINK,
        _print_link,
        "print a one-time link to set up an admin user in the web UI",
        example="croncord setup-link",
    )


def _print_link(link: LinkAnswer) -> None:
    """Print the link, and nothing else, to standard output."""
    echo(link.url)
    note(f"The link works once and expires {fmt.relative(link.expires_at, datetime.now(UTC))}.")

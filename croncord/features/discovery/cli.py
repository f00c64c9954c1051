"""`croncord discover`: list the cron jobs and timers of all nodes, and adopt or release them."""

from typing import Any

from croncord.cli.parser import Nouns, add_noun


def add_parser(nouns: Nouns[Any]) -> None:
    add_noun(nouns, "discover", "find the cron jobs and timers of all nodes, and adopt them")

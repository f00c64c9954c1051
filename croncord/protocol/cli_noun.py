"""The entry of a top-level command, which lets the CLI import only the command that it runs."""

from typing import NamedTuple


class Noun(NamedTuple):
    """A top-level command: the module with its `add_parser`, and its help text."""

    module: str
    about: str
    old_name: str = ""
    """A hidden alias; the module adds it with `add_old_name`."""
    extensions: tuple[str, ...] = ()
    """Modules whose `add_verbs` adds more subcommands."""

"""The entry of a top-level command, which lets the CLI import only the command that it runs."""

from typing import NamedTuple


class Extension(NamedTuple):
    """A module whose `add_verbs` adds subcommands. It is imported only if one of them is needed."""

    module: str
    verbs: tuple[str, ...] = ()
    """Their names, including hidden aliases. Without any, it is always imported."""


class Noun(NamedTuple):
    """A top-level command: the module with its `add_parser`, and its help text."""

    module: str
    about: str
    extensions: tuple[Extension, ...] = ()

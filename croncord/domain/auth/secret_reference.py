# Replicated state: CONTRIBUTING.md says how to change it.
"""References to external secrets: `vault:PATH#KEY` and `command:NAME:ARGUMENT`."""

from typing import NamedTuple


class VaultReference(NamedTuple):
    path: str
    key: str


class CommandReference(NamedTuple):
    name: str
    argument: str


def parse_reference(text: str) -> VaultReference | CommandReference:
    """Raises ValueError with a message for the user."""
    store, _, rest = text.partition(":")
    first, _, second = rest.partition("#" if store == "vault" else ":")
    if store not in ("vault", "command") or not first or not second:
        raise ValueError("must be vault:PATH#KEY or command:NAME:ARGUMENT")
    return VaultReference(first, second) if store == "vault" else CommandReference(first, second)

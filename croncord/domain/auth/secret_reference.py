"""References to external secrets: `vault:PATH#KEY` and `command:NAME:ARGUMENT`."""

import re
from typing import NamedTuple

REFERENCE_CHARACTERS_MAX = 1024

_VAULT_EXAMPLE = "vault:secret/data/shop/db#password"
_COMMAND_EXAMPLE = "command:pass:shop/api"


class VaultReference(NamedTuple):
    path: str
    key: str


class CommandReference(NamedTuple):
    name: str
    argument: str


def parse_reference(text: str) -> VaultReference | CommandReference:
    """Parse a reference. Raises ValueError with a message for the user.

    No message quotes the text, which may be a secret value that was pasted by mistake.
    """
    if len(text) > REFERENCE_CHARACTERS_MAX:
        raise ValueError(f"must be at most {REFERENCE_CHARACTERS_MAX} characters long")
    # Not `str.isprintable`, whose result depends on the Python version.
    if re.search(r"[\x00-\x1f\x7f-\xa0\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]", text):
        raise ValueError("must not contain line breaks, control characters or invisible characters")
    if text != text.strip(" "):
        raise ValueError("must not begin or end with a space")
    if text.lower().startswith(("http://", "https://", "vault://", "vault:http:", "vault:https:")):
        raise ValueError(
            "must not be a URL, because each node gets the server from its vault_address setting; "
            f"give only the API path and the key, as in {_VAULT_EXAMPLE}"
        )
    store, _, rest = text.partition(":")
    if store == "vault":
        return _parse_vault(rest)
    if store == "command":
        return _parse_command(rest)
    raise ValueError(
        f"must be vault:PATH#KEY or command:NAME:ARGUMENT, such as {_VAULT_EXAMPLE} "
        f"or {_COMMAND_EXAMPLE}"
    )


def _parse_vault(text: str) -> VaultReference:
    path, _, key = text.partition("#")
    segments = path.split("/")
    if "?" in text:
        raise ValueError("must not have a query string; nodes always read the latest version")
    if not path or not key:
        raise ValueError(f"needs a path, then `#` and the key to read, as in {_VAULT_EXAMPLE}")
    if path.startswith(("/", "v1/")):
        raise ValueError(f"needs the path without a leading `/` or `v1/`, as in {_VAULT_EXAMPLE}")
    if {"", ".", ".."} & set(segments):
        raise ValueError("must not have `.`, `..`, `//` or a trailing `/` in its path")
    if "%" in path or "\\" in path:
        raise ValueError("must not have `%` or `\\` in its path; write the path without escapes")
    if any(part != part.strip(" ") for part in (*segments, key)):
        raise ValueError("must not have spaces around `:`, `/` or `#`")
    if segments[0] in ("auth", "sys"):
        raise ValueError("must name a path in a secrets engine, not below auth/ or sys/")
    return VaultReference(path, key)


def _parse_command(text: str) -> CommandReference:
    name, _, argument = text.partition(":")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", name):
        raise ValueError(
            "needs the NAME from a node's `secret_command = NAME=PATH` setting, not a path or a "
            f"command line, as in {_COMMAND_EXAMPLE}"
        )
    if not argument:
        raise ValueError(f"needs an argument after the command's name, as in {_COMMAND_EXAMPLE}")
    if argument.startswith(" "):
        raise ValueError("must not have a space before the argument")
    if argument.startswith("-"):
        raise ValueError(
            "must not have an argument that begins with `-`, which the program would read as an "
            "option; put options in a wrapper script on the node"
        )
    if ".." in argument.split("/"):
        raise ValueError("must not have `..` as a path segment in its argument")
    return CommandReference(name, argument)

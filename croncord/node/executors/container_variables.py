"""Passes a job's variables to its container without exposing the runtime's CLI to them.

Values go into an env-file. That format has no quoting, so a long or multi-line value must go
through the CLI's environment instead. There it has an alias, since its own name could configure
the CLI or a program that the CLI starts. A shell in the container restores the name.

Imported by the driver: standard library only.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from croncord.node.shim.rundir import StartRefused

_LINE_BYTES_MAX: Final = 60 * 1024
"""Both runtimes read an env-file with a buffer of 64 KiB."""
_VARIABLE_BYTES_MAX: Final = 127 * 1024
"""Linux starts no program with a variable of 128 KiB."""
_ALIAS_PREFIX: Final = "CRONCORD_VALUE_"
_INERT_SUFFIXES: Final = ("_PEM", "_TEXT")
"""Names that mean nothing to the runtimes. They need no alias, and so no shell in the image."""


class Variables(NamedTuple):
    """Additions to the `create` command, and to no other."""

    arguments: list[str]
    env_file: bytes
    """The content of `--env-file`. It contains secrets, so it must not be written to a disk."""
    cli_environment: dict[str, str]


def pass_variables(variables: Mapping[str, str]) -> Variables:
    """Raises StartRefused for a variable that a runtime would alter."""
    lines, by_name = [], {}
    for name, value in variables.items():
        if _fits_env_file(name, value):
            lines.append(f"{name}={value}\n")
        else:
            by_name[_alias(name)] = value
    return Variables([f"--env={name}" for name in by_name], "".join(lines).encode(), by_name)


def restoring_commands(variables: Mapping[str, str]) -> list[str]:
    """Return the shell commands that undo the aliases of `pass_variables`. Raises StartRefused."""
    return [
        f'export {name}="${{{alias}-${name}}}"; unset {alias}'
        for name, value in variables.items()
        if not _fits_env_file(name, value) and (alias := _alias(name)) != name
    ]


def _alias(name: str) -> str:
    is_inert = name.startswith("CRONCORD_") or name.endswith(_INERT_SUFFIXES)
    return name if is_inert else _ALIAS_PREFIX + name


def _fits_env_file(name: str, value: str) -> bool:
    if not (name.isascii() and name.isidentifier()):
        raise StartRefused(f"{name!r} is not a valid variable name; use letters, digits and `_`")
    line = f"{name}={value}"
    encoded = line.encode(errors="replace")
    if "\0" in value or encoded.decode() != line:
        raise StartRefused(
            f"the variable {name} is not UTF-8 text, which a container requires; encode it as Base64"
        )
    if len(encoded) > _VARIABLE_BYTES_MAX:
        raise StartRefused(f"the variable {name} is larger than 127 KiB; pass it as a file")
    return len(encoded) <= _LINE_BYTES_MAX and "\n" not in value and "\r" not in value

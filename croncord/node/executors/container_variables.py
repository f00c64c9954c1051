"""Passes a job's variables to its container without exposing the runtime's CLI to them.

There are three routes, because each has a drawback:

- An env-file is the default. It cannot hold long or multi-line values, and the runtime stores its
  content on disk.
- The container's stdin has neither problem, but the image needs a shell that reads it.
- The CLI's environment needs no shell, but is safe only for names that configure no program.

On the stdin route, some shells drop image variables whose names are not identifiers, such as
`app.mode`.

Imported by the container shim: standard library only.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from croncord.node.shim.rundir import StartRefused

READ_PIPED: Final = (
    "CRONCORD_LF='\n' && read -r CRONCORD_LINE && eval \"$CRONCORD_LINE\" && exec </dev/null"
)
"""The shell command that reads `Variables.stdin`. It fails if the line is incomplete."""

SHELL_TEST_EXIT_CODE: Final = 42
"""Not 0, which a placeholder for /bin/sh could return too."""

_LINE_BYTES_MAX: Final = 60 * 1024
"""Both runtimes read an env-file with a buffer of 64 KiB."""
_VARIABLE_BYTES_MAX: Final = 127 * 1024
"""Linux starts no program with a variable of 128 KiB."""


class Variables(NamedTuple):
    """Inputs for the runtime's CLI. They contain secrets, so they must not be written to a disk."""

    arguments: list[str]
    env_file: bytes
    cli_environment: dict[str, str]
    """For `create`, like the two fields above."""
    stdin: bytes
    """For `start`."""


def pass_variables(variables: Mapping[str, str], piped: Collection[str]) -> Variables:
    """Encode the variables. `piped` names those for stdin. Raises StartRefused."""
    lines = []
    exports = []
    by_name = {}
    for name, value in variables.items():
        fits = _fits_env_file(name, value)
        if name in piped:
            quoted = value.replace("'", "'\\''").replace("\n", "'\"$CRONCORD_LF\"'")
            exports.append(f"{name}='{quoted}'")
        elif fits:
            lines.append(f"{name}={value}\n")
        elif _is_inert(name):
            by_name[name] = value
        else:
            raise StartRefused(f"the variable {name} must not contain a line break; remove it")
    return Variables(
        arguments=[f"--env={name}" for name in by_name],
        env_file="".join(lines).encode(),
        cli_environment=by_name,
        stdin=f"export {' '.join(exports)}\n".encode() if exports else b"",
    )


def needs_shell(name: str, value: str) -> bool:
    """Return whether stdin is the only route for a variable. Raises StartRefused."""
    return not (_fits_env_file(name, value) or _is_inert(name))


def _is_inert(name: str) -> bool:
    return name.startswith("CRONCORD_") or name.endswith(("_PEM", "_TEXT"))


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

"""Reads a secret from the standard output of a program that the node's settings name.

Anything that the program prints may be secret, so it goes into no message and no file.

The program starts in `/`, as `helper_user`.
"""

from typing import Final

from croncord.clock.bounded_process import TimedOut, TooMuchOutput, run_bounded
from croncord.clock.identity import Identity
from croncord.domain.auth.secret_reference import CommandReference
from croncord.errors import StoreError
from croncord.node.helper_environment import helper_environment
from croncord.text.os_errors import os_error_text

_HINT: Final = (
    "To see its output, run it on that node as its helper_user, by default the daemon's user."
)


async def read_command(
    path: str, reference: CommandReference, user: Identity, seconds: float, bytes_max: int
) -> str:
    """Return the program's output without its final line ending. Raises StoreError."""
    subject = f"the command {reference.name}"
    try:
        status, output, _ = await run_bounded(
            (path, reference.argument),
            seconds=seconds,
            stdout_bytes_max=bytes_max + len(b"\r\n"),
            env=helper_environment(user),
            ids=user.ids,
            new_session=True,
            kill_leftovers=True,
        )
    except TooMuchOutput:
        message = f"{subject} printed more than {bytes_max // 1024} KiB"
        raise StoreError(message, hint=_HINT) from None
    except TimedOut:
        raise StoreError(
            f"{subject} did not finish within {seconds:g} s",
            hint="Check that it reaches its store, needs no input, and leaves no background "
            "process that keeps its standard output open.",
        ) from None
    except OSError as error:
        raise StoreError(
            f"{subject} cannot be started: {path}: {os_error_text(error)}",
            hint="Check the node's secret_command setting, and the file's mode and shebang line.",
        ) from None
    if status != 0:
        how = f"exited with code {status}" if status > 0 else f"was killed by signal {-status}"
        raise StoreError(f"{subject} {how}", hint=_HINT)
    try:
        return output.removesuffix(b"\r\n" if output.endswith(b"\r\n") else b"\n").decode()
    except UnicodeDecodeError:
        raise StoreError(
            f"the output of {subject} is not valid UTF-8", hint="Print binary data as Base64."
        ) from None

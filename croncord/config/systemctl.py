"""Calls to systemctl, which controls the services of this host."""

import subprocess
from collections.abc import Mapping
from typing import Final

_SECONDS: Final = 30


class SystemctlError(OSError):
    """systemctl has exited with an error."""

    def __init__(self, verb: str, stderr: str) -> None:
        super().__init__(f"`systemctl {verb}` failed: {stderr}")
        self.stderr = stderr


def run_systemctl(
    *arguments: str,
    seconds: float | None = _SECONDS,
    environment: Mapping[str, str] | None = None,
    may_ask_password: bool = False,
) -> str:
    """Return the output. Raises SystemctlError, TimeoutError, or OSError if it cannot start."""
    options = [] if may_ask_password else ["--no-ask-password"]
    command = ["systemctl", *options, *arguments]
    try:
        done = subprocess.run(  # noqa: S603 - callers put unit names from a host's files after `--`
            command,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=seconds,
            check=False,
            env=environment,
        )
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"`systemctl {arguments[0]}` timed out") from None
    if done.returncode:
        raise SystemctlError(arguments[0], done.stderr.strip())
    return done.stdout

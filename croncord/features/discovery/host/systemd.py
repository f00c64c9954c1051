"""Calls to systemctl."""

import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

_SECONDS: Final = 20
_PROPERTIES: Final = "Id,ActiveState,UnitFileState,LastTriggerUSec,InactiveExitTimestamp,NextElapseUSecRealtime,RequiredBy,BoundBy,ConsistsOf,Requires,Wants,NeedDaemonReload"

Properties = dict[str, str]


def systemctl(*arguments: str) -> str:
    """Return the output. Raises OSError."""
    try:
        done = subprocess.run(  # noqa: S603 - unit names follow `--`
            ["systemctl", "--no-ask-password", *arguments],  # noqa: S607 - the PATH is fixed
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_SECONDS,
            check=False,
            env={"PATH": "/usr/bin:/bin", "TZ": "UTC", "LC_ALL": "C"},
        )
    except subprocess.TimeoutExpired:
        raise OSError(f"systemctl {arguments[0]} did not finish within {_SECONDS} s") from None
    if done.returncode:
        raise OSError(f"systemctl {arguments[0]} failed: {done.stderr.strip()}")
    return done.stdout


def show(units: Sequence[str]) -> dict[str, Properties]:
    """Return the properties of units, by name. Raises OSError."""
    text = systemctl("show", f"--property={_PROPERTIES}", "--", *units) if units else ""
    blocks = [
        dict(line.partition("=")[::2] for line in it.splitlines()) for it in text.split("\n\n")
    ]
    return {it["Id"]: it for it in blocks if "Id" in it}


def time_of(properties: Properties, name: str) -> datetime | None:
    try:
        return datetime.strptime(properties.get(name, "")[4:], "%Y-%m-%d %H:%M:%S UTC").replace(
            tzinfo=UTC
        )
    except ValueError:
        return None

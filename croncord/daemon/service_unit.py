"""The systemd unit that runs a node as it was started by hand: `croncord serve … --print-unit`."""

import os
import pwd
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from croncord.config import Settings
from croncord.errors import NodeRemoved

OPTION: Final = "--print-unit"
WRONG_SETTINGS: Final = 78
"""Exit status of `serve` when its settings are wrong: EX_CONFIG of sysexits.h."""
_DISK_REMEMBERS: Final = "CRONCORD_JOIN_TOKEN"
"""Needed once, and a secret: it stays out of the unit."""

_UNIT: Final = """[Unit]
Description=CronCord node
After=network-online.target time-sync.target nss-user-lookup.target
Wants=network-online.target
# Disable the start rate limit, so that the scheduler does not stay down after five failures.
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
WatchdogSec=60
ExecStart={command}
ExecReload=/bin/kill -HUP $MAINPID
User={user}
WorkingDirectory={directory}
{environment}Restart=always
RestartSec=2
# Do not restart if the configuration is invalid or the node was removed from its cluster.
RestartPreventExitStatus={wrong_settings} {removed}
SuccessExitStatus={removed}
TimeoutStopSec=60
# Running jobs survive a restart of the daemon, which then picks them up again.
KillMode=process
Delegate=yes
DelegateSubgroup=daemon
OOMPolicy=continue
TasksMax=infinity
# The daemon raises its own limit. Jobs start with the lower limit, which select(2) requires.
LimitNOFILE=1024:65536
UMask=0077

[Install]
WantedBy=multi-user.target"""


def unit_of(arguments: Sequence[str], environment: Mapping[str, str]) -> str:
    """Return a unit that runs `croncord` with all this, in this directory, as this user."""
    command = [*_program(), *(each for each in arguments if each != OPTION)]
    settings = [f"CRONCORD_{field.upper()}" for field in Settings.__struct_fields__]
    kept = [name for name in settings if name in environment and name != _DISK_REMEMBERS]
    if os.geteuid() != 0 and "XDG_STATE_HOME" in environment:
        kept.append("XDG_STATE_HOME")  # where the data lies when nothing else says it
    told = {name: environment[name] for name in kept}
    return write_unit(command, user=_user(), directory=Path.cwd(), environment=told)


def write_unit(
    command: Sequence[str], *, user: str, directory: Path, environment: Mapping[str, str]
) -> str:
    """Return a unit that runs a node by this command line."""
    return _UNIT.format(
        command=" ".join(_quoted(word.replace("$", "$$")) for word in command),
        environment="".join(
            f"Environment={_quoted(f'{name}={value}')}\n" for name, value in environment.items()
        ),
        user=user,
        directory=str(directory).replace("%", "%%"),
        wrong_settings=WRONG_SETTINGS,
        removed=NodeRemoved.exit_code,
    )


def _program() -> list[str]:
    """Return how this program was called, whichever way it is installed."""
    called = Path(sys.argv[0]).absolute()
    if called.name == "__main__.py":
        return [sys.executable, "-m", "croncord"]
    return [str(called)]


def _user() -> str:
    """Return who asks. What `su` leaves in LOGNAME and USER is somebody else."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _quoted(word: str) -> str:
    """Write a word so that systemd reads it as it is: systemd.syntax(7), quoting."""
    word = word.replace("\\", r"\\").replace('"', r"\"").replace("%", "%%")
    return f'"{word}"' if not word or set(word) & set(" \t;'\"\\") else word

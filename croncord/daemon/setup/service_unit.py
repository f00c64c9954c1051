"""Generation of the systemd unit, for `croncord serve … --print-unit`."""

import os
import pwd
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from croncord.config.settings import Settings
from croncord.errors import NodeRemoved
from croncord.net.proxy_variables import PROXY_VARIABLES, has_credentials
from croncord.node.host.systemd import HOST_LINES
from croncord.tls.trust import CA_VARIABLES

OPTION: Final = "--print-unit"
EXIT_INVALID_SETTINGS: Final = 78
"""Exit status of `serve` for invalid settings: EX_CONFIG in sysexits.h."""
ENVIRONMENT_FILE: Final = Path("/etc/croncord/environment")
"""Optional variables for the service. Only systemd reads it, so root can own it with mode 0600."""
_JOIN_TOKEN_VARIABLE: Final = "CRONCORD_JOIN_TOKEN"  # noqa: S105 - a name
"""Left out of the unit, because it is a secret and is needed only once."""

_UNIT: Final = """[Unit]
Description=CronCord node
After=network-online.target time-sync.target nss-user-lookup.target dbus.service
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
{environment}# Outbound proxies (HTTPS_PROXY, HTTP_PROXY, NO_PROXY) and private CAs (SSL_CERT_FILE, SSL_CERT_DIR).
EnvironmentFile=-{environment_file}
Restart=always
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
{host_lines}
[Install]
WantedBy=multi-user.target"""


def unit_of(arguments: Sequence[str], environment: Mapping[str, str]) -> str:
    """Return a unit that runs `croncord` with these arguments, as this user in this directory."""
    command = [*program(), *(each for each in arguments if each != OPTION)]
    settings = [f"CRONCORD_{field.upper()}" for field in Settings.__struct_fields__]
    kept = [name for name in settings if name in environment and name != _JOIN_TOKEN_VARIABLE]
    if os.geteuid() != 0 and "XDG_STATE_HOME" in environment:
        kept.append("XDG_STATE_HOME")  # determines the default data directory
    variables = {name: environment[name] for name in kept} | network_environment(environment)
    for name in _with_credentials(environment):
        del variables[name]
    return write_unit(command, user=_user(), directory=Path.cwd(), environment=variables)


def omitted_variables_warning(environment: Mapping[str, str]) -> str:
    """Return a warning about the variables that `unit_of` omits; empty if there are none."""
    names = " and ".join(_with_credentials(environment))
    return names and (
        f"the unit omits {names}, because all users could read the proxy password there. "
        f"Set {names} in {ENVIRONMENT_FILE}, with mode 0600."
    )


def network_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the proxy and CA variables that are set, with absolute paths.

    The values can contain a proxy password.
    """
    proxies = {name: environment.get(name, "").strip() for name in PROXY_VARIABLES}
    ca_paths = {
        name: ":".join(str(Path(path).absolute()) for path in environment[name].split(":") if path)
        for name in CA_VARIABLES
        if name in environment
    }
    return {name: value for name, value in (proxies | ca_paths).items() if value}


def environment_file_text(variables: Mapping[str, str]) -> str:
    """Return the variables in the format of EnvironmentFile= (systemd.exec(5))."""
    escaped = {name: re.sub(r'["\\`$]', r"\\\g<0>", value) for name, value in variables.items()}
    return "".join(f'{name}="{value}"\n' for name, value in escaped.items())


def _with_credentials(environment: Mapping[str, str]) -> list[str]:
    return [name for name in PROXY_VARIABLES if has_credentials(environment.get(name, ""))]


def write_unit(
    command: Sequence[str], *, user: str, directory: Path, environment: Mapping[str, str]
) -> str:
    return _UNIT.format(
        command=" ".join(_quoted(word.replace("$", "$$")) for word in command),
        environment="".join(
            f"Environment={_quoted(f'{name}={value}')}\n" for name, value in environment.items()
        ),
        environment_file=ENVIRONMENT_FILE,
        host_lines=HOST_LINES,
        user=user,
        directory=str(directory).replace("%", "%%"),
        wrong_settings=EXIT_INVALID_SETTINGS,
        removed=NodeRemoved.exit_code,
    )


def program() -> list[str]:
    """Return the command that started this program, however it is installed."""
    called = Path(sys.argv[0]).absolute()
    if called.name == "__main__.py":
        return [sys.executable, "-m", "croncord"]
    return [str(called)]


def _user() -> str:
    """Return the effective user's name. After `su`, LOGNAME and USER may name another user."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _quoted(word: str) -> str:
    """Quote an argument for a unit file (systemd.syntax(7))."""
    word = word.replace("\\", r"\\").replace('"', r"\"").replace("%", "%%")
    word = word.replace("\n", r"\n")
    return f'"{word}"' if not word or set(word) & set(" \t;'\"\\") else word

"""Conversion of a service unit to the job fields that run it; see systemd.exec(5)."""

import re
from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Any, Final

from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.conditions import Conditions
from croncord.features.imports.systemd.script import PATH, VARIABLE, Script, parse_commands
from croncord.features.imports.systemd.units import Unit
from croncord.features.imports.systemd.values import integer, quoted_words, seconds, size, unquote

_COMMANDS_MAX: Final = 200
_STOP_SECONDS: Final = 90
_GRACE_SECONDS_MAX: Final = 3600
_LSB_STATUSES: Final = (
    *("SUCCESS", "FAILURE", "INVALIDARGUMENT", "NOTIMPLEMENTED", "NOPERMISSION", "NOTINSTALLED"),
    *("NOTCONFIGURED", "NOTRUNNING"),
)
_BSD_STATUSES: Final = (
    *("USAGE", "DATAERR", "NOINPUT", "NOUSER", "NOHOST", "UNAVAILABLE", "SOFTWARE", "OSERR"),
    *("OSFILE", "CANTCREAT", "IOERR", "TEMPFAIL", "PROTOCOL", "NOPERM", "CONFIG"),
)
_STATUSES: Final = {
    **{str(code): code for code in range(256)},
    **{name: code for code, name in (*enumerate(_LSB_STATUSES), *enumerate(_BSD_STATUSES, 64))},
}


def execution_fields(
    service: Unit, conditions: Conditions, owner: str, notes: list[str]
) -> dict[str, Any]:
    """Return the fields, and add differences to `notes`. Raises Refused.

    `owner` is the user of a user unit, and empty for a system unit.
    """
    environment = _environment(service, notes)
    script = _script(service, conditions, owner, environment, notes)
    directory = service.take("WorkingDirectory", service.expand) or ("~" if owner else "/")
    if directory.startswith("-"):
        directory = directory[1:]
        notes.append(f"runs fail if the WorkingDirectory {directory} does not exist")
    if directory == "~" and script.switches_user:
        raise Refused("WorkingDirectory=~ cannot be kept with the prefix + or !; specify the path")
    return {
        "script": script.text(),
        "user": "root" if script.switches_user else script.user,
        "environment": environment,
        "working_directory": "" if directory == "~" else directory,
        "exit_codes": script.exit_codes,
        "umask": (service.take("UMask", str) or "022").lstrip("0").zfill(3),
        "nice": service.take("Nice", integer) or 0,
        "ionice": _io_priority(service),
        "limits": {
            "memory_bytes": _limit(service, "MemoryMax", size),
            "processes": _limit(service, "TasksMax", integer),
            "open_files": service.take("LimitNOFILE", integer),
            "cpu_percent": service.take("CPUQuota", lambda it: integer(it.removesuffix("%"))),
        },
        **_timeouts(service, notes),
    }


def _script(
    service: Unit, conditions: Conditions, owner: str, environment: dict[str, str], notes: list[str]
) -> Script:
    if "ExecStart" not in service.directives:
        raise Refused(f"{service.name} has no ExecStart in its [Service] section")
    user = _user(service, owner)
    parse = partial(parse_commands, expand=service.expand)
    names = ("ExecStartPre", "ExecStart", "ExecStartPost")
    commands = [it for name in names for it in chain(*service.take_all(name, parse))]
    checks = conditions.take_commands()
    if len(checks) + len(commands) > _COMMANDS_MAX:
        raise Refused(f"{service.name} has more than {_COMMANDS_MAX} commands; use a script")
    is_other_user = not owner and user != "root"
    switches_user = is_other_user and any(it.is_privileged for it in (*checks, *commands))
    script = Script(
        tests=conditions.take_tests(user if is_other_user and not switches_user else ""),
        checks=checks,
        commands=commands,
        user=user,
        switches_user=switches_user,
        environment=environment,
        files=service.take_all("EnvironmentFile", lambda it: _absolute(service.expand(it))),
        success=_success_codes(service, notes),
    )
    if script.switches_user:
        notes.append(
            f"a command has the prefix + or !, so the job runs as root and starts the others as {user}"
        )
    elif script.files and is_other_user:
        files = ", ".join(it.removeprefix("-") for it in script.files)
        notes.append(f"{user} must be able to read {files}; systemd reads EnvironmentFile as root")
    return script


def _user(service: Unit, owner: str) -> str:
    """Return the user. A Group other than the user's own remains as an unsupported directive."""
    user = owner or service.take("User", service.expand) or "root"
    group = service.take("Group", service.expand)
    if group not in {None, user} and (user, group) != ("nobody", "nogroup"):
        service.directives["Group"] = [str(group)]
    if user.isdigit() and user != "0":
        raise Refused(f"User in {service.name} is the ID {user}; replace it with the user's name")
    return "root" if user == "0" else user


def _absolute(path: str) -> str:
    if not path.startswith(("/", "-/")):
        raise ValueError("must be an absolute path")
    return path


def _environment(service: Unit, notes: list[str]) -> dict[str, str]:
    def words(line: str) -> list[str]:
        return [service.expand(unquote(it)) for it in quoted_words(line)]

    environment = {"PATH": PATH}
    for word in chain(*service.take_all("Environment", words)):
        name, equals, value = word.partition("=")
        if equals and VARIABLE.fullmatch(name):
            environment[name] = value
        else:
            notes.append("as in systemd, words in Environment that are not NAME=value are ignored")
    return environment


def _success_codes(service: Unit, notes: list[str]) -> list[int]:
    words = list(chain(*service.take_all("SuccessExitStatus", str.split)))
    if others := [it for it in words if it not in _STATUSES]:
        notes.append(f"SuccessExitStatus keeps only exit codes, not {' '.join(others)}")
    return sorted({0, *(_STATUSES[it] for it in words if it in _STATUSES)})


def _io_priority(service: Unit) -> str:
    kind = service.take("IOSchedulingClass", str)
    priority = service.take("IOSchedulingPriority", integer)
    if kind in {"idle", "3"}:
        return "idle"
    if kind and not re.fullmatch(r"best-effort|2|none|0", kind):
        service.directives["IOSchedulingClass"] = [kind]
    if priority is None:
        return "best-effort:4" if kind else "none"
    return f"best-effort:{priority}"


def _limit(service: Unit, name: str, parse: Callable[[str], int]) -> int | None:
    return service.take(name, lambda it: 0 if it == "infinity" else parse(it)) or None


def _timeouts(service: Unit, notes: list[str]) -> dict[str, int | None]:
    is_oneshot = service.directives.get("Type", [])[-1:] == ["oneshot"]
    start, runtime = (_limit(service, it, seconds) for it in ("TimeoutStartSec", "RuntimeMaxSec"))
    if runtime if is_oneshot else start:
        unused = "RuntimeMaxSec" if is_oneshot else "TimeoutStartSec"
        notes.append(f"as in systemd, {unused} does not limit ExecStart for this Type of service")
    grace: int | None = _STOP_SECONDS
    if "TimeoutStopSec" in service.directives:
        grace = _limit(service, "TimeoutStopSec", seconds)
    if grace is None or grace > _GRACE_SECONDS_MAX:
        grace = _GRACE_SECONDS_MAX
        notes.append("TimeoutStopSec is reduced to the maximum of one hour")
    return {"timeout_seconds": start if is_oneshot else runtime, "kill_grace_seconds": grace}

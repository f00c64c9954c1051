"""Directives that have no job field. Any that is not known to be harmless rejects its timer."""

import re
from collections.abc import Collection, Sequence
from typing import Final

from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.units import Unit
from croncord.features.imports.systemd.values import NO

# DynamicUser, RootDirectory and BindPaths change the user or the meaning of paths, so no group has them.
_GROUPS: Final = {
    "conditions": re.compile(r"(Condition|Assert)\w+|ExecCondition|RequiresMountsFor"),
    "sandboxing": re.compile(
        r"(Protect|Private|Restrict|SystemCall|Device|IPAddress|SocketBind)\w+"
        r"|(ReadWrite|ReadOnly|Inaccessible|Exec|NoExec)(Paths|Directories)|NoNewPrivileges"
        r"|CapabilityBoundingSet|LockPersonality|MemoryDenyWriteExecute|ProcSubset|RemoveIPC"
        r"|KeyringMode|SecureBits"
    ),
}
_IRRELEVANT: Final = re.compile(
    r"Description|Documentation|DefaultDependencies|AccuracySec|RemainAfterElapse|Syslog\w+"
    r"|\w+Accounting|CollectMode|SourcePath|RestartSec"
)
_NOTED: Final = re.compile(
    r"After|Before|KillMode|FixedRandomDelay|WakeSystem|CPUScheduling\w+|(CPU|IO)Weight|OOM\w+"
    r"|StartLimit\w+|Log(Level|Rate|Extra)\w+|IgnoreSIGPIPE"
)
"""These affect the order, priority or logging of a run, but not what it does."""
_OFF_BY_DEFAULT: Final = re.compile(
    r"(Protect|Private|Restrict)\w+|DynamicUser|NoNewPrivileges|LockPersonality|RemoveIPC|Restart"
    r"|MemoryDenyWriteExecute|RemainAfterExit|On(Clock|Timezone)Change|WakeSystem|FixedRandomDelay"
    r"|RefuseManual\w+|PermissionsStartOnly"
)
_TO_LOG: Final = frozenset({"journal", "journal+console", "syslog", "inherit", "null"})
_SAME_AS_A_JOB: Final[dict[str, Collection[str]]] = {
    "Type": {"oneshot", "simple", "exec", "idle"},
    "StandardInput": {"null"},
    "StandardOutput": _TO_LOG,
    "StandardError": _TO_LOG,
    "KillSignal": {"sigterm"},
}
_DEPENDENCIES: Final = frozenset({"After", "Before", "Wants", "Requires", "Conflicts"})
_BOOT_TARGET: Final = re.compile(
    r"(network(-online)?|(local|remote)-fs|time-(set|sync)|nss(-user)?-lookup|sysinit|basic"
    r"|multi-user|timers|shutdown|initrd-switch-root)\.target"
)
_HARMLESS_IN_TIMER: Final = re.compile(
    r"(On(Calendar|\w+Sec)|Unit|Persistent|RandomizedDelaySec|DeferReactivation|FixedRandomDelay"
    r"|After|Before|StartLimit\w+|Condition(Virtualization|Architecture|Capability))=.*"
    r"|ConditionPathExists=!/etc/initrd-release"
)
"""Its schedule, its place in the boot, and conditions that stay true on a host."""


def lost_with_timer(timer: Unit, service: str) -> list[str]:
    """Return the settings of a running timer that a job with its schedule does not replace."""
    settings = (
        f"{name}={value}"
        for key, values in timer.directives.items()
        if _has_effect(name := key.removeprefix("Unit."), values, [service, "%N.service"])
        for value in values
    )
    return [it for it in settings if not _HARMLESS_IN_TIMER.fullmatch(it)]


def waived_names(without: Collection[str]) -> set[str]:
    return {it.lower().removesuffix("=") for it in without}


def leave_out(unit: Unit, without: Collection[str]) -> list[str]:
    """Remove the directives that `without` names, except conditions, and return their names."""
    removed = {key: it for key, it in _waived(unit, without) if _group_of(it) != "conditions"}
    for key in removed:
        del unit.directives[key]
    return list(removed.values())


def leave_out_conditions(unit: Unit, without: Collection[str]) -> list[str]:
    """Remove the conditions that `without` names and the job does not test, and return them."""
    waived = [(key, it) for key, it in _waived(unit, without) if _group_of(it) == "conditions"]
    return [f"{name}={value}" for key, name in waived for value in unit.directives.pop(key)]


def _waived(unit: Unit, without: Collection[str]) -> list[tuple[str, str]]:
    """Return the key and name of each directive that `without` names, itself or by group."""
    wanted = waived_names(without)
    names = ((key, key.removeprefix("Unit.")) for key in unit.directives)
    return [(key, it) for key, it in names if {it.lower(), _group_of(it)} & wanted]


def check_remaining(timer: Unit, service: Unit) -> list[str]:
    """Return the names of the unread directives that deserve a note. Raises Refused for others."""
    own = (timer.name, service.name)
    names = dict.fromkeys(
        name
        for unit in (timer, service)
        for key, values in unit.directives.items()
        if _has_effect(name := key.removeprefix("Unit."), values, own)
    )
    if refused := [name for name in names if not _NOTED.fullmatch(name)]:
        option = ",".join(dict.fromkeys(map(_group_of, refused)))
        raise Refused(
            f"CronCord cannot keep {', '.join(refused)}; if the job is safe to run anyway, "
            f"import it with --without {option}"
        )
    return list(names)


def _group_of(name: str) -> str:
    return next((group for group, names in _GROUPS.items() if names.fullmatch(name)), name)


def _has_effect(name: str, values: Sequence[str], own: Collection[str]) -> bool:
    if name in _DEPENDENCIES:
        return not all(it in own or _BOOT_TARGET.fullmatch(it) for it in " ".join(values).split())
    harmless = NO if _OFF_BY_DEFAULT.fullmatch(name) else _SAME_AS_A_JOB.get(name, ())
    return not _IRRELEVANT.fullmatch(name) and values[-1].lower() not in harmless

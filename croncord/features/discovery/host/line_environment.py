"""The variables, limits and privileges that cron gives a line, and how its job gets them."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final, Literal

from msgspec.structs import replace

from croncord.domain.model import JobSpec
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab.conversion import ImportedLine
from croncord.features.imports.crontab.origin import field_digests, origin_of
from croncord.features.imports.crontab.pam.settings import with_pam

_BUILT_IN_PATH: Final = re.compile(rb"\0((?:/[a-z/]*bin:)+/[a-z/]*bin)\0")
_OWN: Final = Path("/proc/self")
_NAMESPACES: Final = {"ns/mnt": "other mounts", "ns/net": "another network namespace"}
_RESTRICTIONS: Final = {"NoNewPrivs": "NoNewPrivileges", "Seccomp": "a system call filter"}
_CAPABILITIES: Final = {
    16: "CAP_SYS_MODULE",
    22: "CAP_SYS_BOOT",
    32: "CAP_MAC_OVERRIDE",
    33: "CAP_MAC_ADMIN",
}
"""Those that a unit from an older Ansible role drops by default."""
_REGAIN_CAPABILITIES: Final = (
    "if the line needs them, first run the Ansible playbook `site` with "
    "`croncord_dropped_capabilities: []`, or remove CapabilityBoundingSet from the node's unit "
    "(see `systemctl cat croncord`) and restart it"
)
_GAINS_PRIVILEGES: Final = re.compile(r"\b(?:sudo|doas)\b")


class LineEnvironment:
    def __init__(self, machine: Machine, daemon: CronDaemon) -> None:
        self._machine = machine
        self._daemon = daemon

    def apply(self, spec: JobSpec, found: Found, item: ImportedLine, line: CronEntry) -> JobSpec:
        """Return the job with its environment, and with the digests of its fields."""
        if self._machine.is_sample:
            return with_pam(spec, line, item.pam)
        found.differences += self._sandbox_differences(spec.user, line.command)
        spec = replace(spec, environment=self._variables(line))
        # Runs start in $HOME by themselves, and each cron has its own rule for a missing one.
        spec = replace(spec, run_like=self._run_like(spec.user, item), working_directory="")
        origin = origin_of(spec, spec.origin.crontab, line)
        imported = origin.imported | field_digests(spec, ["run_like"])
        return replace(spec, origin=replace(origin, imported=imported))

    def _variables(self, line: CronEntry) -> dict[str, str]:
        fixed = {"LOGNAME"} if self._daemon.is_debian else {"LOGNAME", "USER"}
        assigned = {name: it for name, it in line.assigned.items() if name not in fixed}
        if self._daemon.is_debian:
            assigned = {name: _trimmed(it) for name, it in assigned.items()}
        return {"SHELL": line.shell, **self._path, **assigned}

    @cached_property
    def _path(self) -> dict[str, str]:
        """Cron's default, which depends on its version and its distribution."""
        daemon = self._daemon
        if daemon.process is not None and daemon.has_option("P"):
            if daemon.is_debian:
                return {}  # it comes from PAM
            variables = _read(daemon.process.program.with_name("environ"))
            if own := re.search(r"(?:^|\0)PATH=([^\0]*)", variables):
                return {"PATH": own[1]}
        built_in = _BUILT_IN_PATH.search(daemon.program)
        return {"PATH": built_in[1].decode() if built_in else daemon.cron.path}

    def _run_like(
        self, user: str, item: ImportedLine
    ) -> Literal["cron", "cronie", "cronie_without_pam"]:
        if self._daemon.is_debian:
            return "cron"
        program = self._daemon.program
        is_built_without_pam = bool(program) and b"libpam.so" not in program
        if is_built_without_pam or (item.crontab.system and user == "root"):
            return "cronie_without_pam"
        return "cronie"

    def _sandbox_differences(self, user: str, command: str) -> Iterator[Difference]:
        unlike, lacking = self._sandbox
        if lacking and (user == "root" or _GAINS_PRIVILEGES.search(command)):
            yield Difference(
                kind="sandbox",
                text=f"unlike cron, the node and its jobs have no {', '.join(lacking)}; "
                + _REGAIN_CAPABILITIES,
            )
        if unlike:
            yield Difference(
                kind="sandbox",
                text=f"unlike cron, the node and its jobs have {' and '.join(unlike)}; if the line "
                "depends on that, first change the node's unit (see `systemctl cat croncord`)",
            )

    @cached_property
    def _sandbox(self) -> tuple[list[str], list[str]]:
        """What surrounds this process differently, and the capabilities that only cron has."""
        if self._daemon.process is None:
            return [], []
        cron = self._daemon.process.program.parent
        try:
            own = _privileges(_OWN)
            of_cron = _privileges(cron)
        except OSError:  # cron has ended, so nothing is adopted
            return [], []
        unlike = [text for it, text in _RESTRICTIONS.items() if own.get(it) and not of_cron[it]]
        with suppress(OSError):  # a node that may not look is not root, or lacks capabilities
            unlike += [v for k, v in _NAMESPACES.items() if not (cron / k).samefile(_OWN / k)]
        return unlike, _capability_names(of_cron["CapBnd"] & ~own["CapBnd"])


def _trimmed(value: str) -> str:
    """Debian's cron also removes trailing blanks, and a second pair of quotes, inside the quotes."""
    return re.sub(r"""\A(["'])(.*)\1\Z""", r"\2", value.rstrip(" \t"))


def _privileges(process: Path) -> dict[str, int]:
    found = re.findall(r"\n(CapBnd|NoNewPrivs|Seccomp):\t(\w+)", (process / "status").read_text())
    return {name: int(value, 16) for name, value in found}


def _capability_names(mask: int) -> list[str]:
    numbers = (it for it in range(mask.bit_length()) if mask >> it & 1)
    return [_CAPABILITIES.get(it, f"capability {it}") for it in numbers]


def _read(path: Path) -> str:
    with suppress(OSError):  # only root can read it
        return os.fsdecode(path.read_bytes())
    return ""

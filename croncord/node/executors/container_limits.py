"""Verifies a created container's limits. Runtimes drop those that the host cannot enforce.

Imported by the container shim: standard library only.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from croncord.node.shim.rundir import StartRefused

_LIMITS: Final = {
    "--memory": ("Memory", "memory_bytes"),
    "--memory-swap": ("MemorySwap", "memory_bytes"),
    "--pids-limit": ("PidsLimit", "processes"),
    "--cpu-quota": ("CpuQuota", "cpu_percent"),
}
"""By option of `create`: its field in `HostConfig`, and in the job's `limits`."""


def check_limits(arguments: Sequence[str], host_config: Mapping[str, Any]) -> None:
    """Compare `create_arguments` with `HostConfig` of `inspect`. Raises StartRefused."""
    for argument in arguments[: arguments.index("--")]:
        option, _, wanted = argument.partition("=")
        if option not in _LIMITS or (option == "--memory-swap" and not _has_swap()):
            continue
        field, limit = _LIMITS[option]
        if host_config.get(field) != int(wanted) or host_config.get("Cgroups") == "disabled":
            raise StartRefused(
                f"cannot enforce limits.{limit} on this node: the container runtime ignores "
                f"{option}; enable that cgroup controller for the runtime, or remove the limit"
            )


def _has_swap() -> bool:
    with open("/proc/meminfo", "rb") as lines:  # noqa: PTH123  pathlib is slow to import
        return any(line.startswith(b"SwapTotal:") and int(line.split()[1]) for line in lines)

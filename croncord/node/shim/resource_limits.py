"""Applies resource limits, umask and priorities before a script starts.

Called in the forked child while it still runs as the shim's user, the only one allowed to raise
some of them.

Imported by the shim: standard library only.
"""

import ctypes
import os
import resource
from typing import Final

from croncord.node.shim.cgroup import Cgroup
from croncord.node.shim.cron_session import UMASK
from croncord.node.shim.order import Order
from croncord.node.shim.usage import threads_of_user

_IOPRIO_SET: Final = {
    "x86_64": 251,
    "aarch64": 30,
    "riscv64": 30,
    "loongarch64": 30,
    "ppc64le": 273,
    "s390x": 282,
    "armv7l": 314,
    "i686": 289,
}
"""System call numbers of `ioprio_set`, for which libc has no wrapper."""
_WHO_PROCESS = 1
_CLASS_SHIFT = 13
_IDLE = 3
_BEST_EFFORT = 2
_libc = ctypes.CDLL(None, use_errno=True)


def constrain(order: Order, group: Cgroup | None) -> None:
    """Apply a launch spec's limits to this process and its children. Raises OSError.

    Limits that the cgroup enforces are not set again.
    """
    if "run_like" not in order or order["umask"] != UMASK:
        os.umask(order["umask"])
    if order["nice"]:
        os.setpriority(os.PRIO_PROCESS, 0, order["nice"])
    if order["ionice"] != "none":
        _set_io_priority(order["ionice"])
    if order["open_files"] is not None:
        _lower(resource.RLIMIT_NOFILE, order["open_files"])
    uid = os.getuid() if order["uid"] is None else order["uid"]
    # RLIMIT_NPROC counts all of the user's threads, including other runs', and does not apply to
    # root. For root, and in a separate namespace, only the shim's polling enforces the limit.
    is_held = group is not None and group.holds_processes
    if order["processes"] is not None and not is_held and uid != 0:
        _lower(resource.RLIMIT_NPROC, threads_of_user(uid) + order["processes"])


def _lower(kind: int, limit: int) -> None:
    _, hard = resource.getrlimit(kind)
    if hard != resource.RLIM_INFINITY:
        limit = min(limit, hard)
    resource.setrlimit(kind, (limit, limit))


def _set_io_priority(wanted: str) -> None:
    name, _, level = wanted.partition(":")
    value = _IDLE << _CLASS_SHIFT if name == "idle" else _BEST_EFFORT << _CLASS_SHIFT | int(level)
    number = _IOPRIO_SET.get(os.uname().machine)
    if number is None:
        raise OSError(0, "setting the I/O priority is not supported on this CPU architecture")
    if _libc.syscall(number, _WHO_PROCESS, 0, value) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

"""Forks a process directly into a cgroup.

Moving a running process into a cgroup waits for an RCU grace period, which delays a script's start
by 8 to 40 ms. `clone3` with CLONE_INTO_CGROUP (Linux 5.7, cgroup v2) avoids that wait.

Imported by the zygote: standard library only.
"""

import ctypes
import os
import signal
from typing import Final

_SYS_CLONE3: Final = 435  # the same on all architectures that Python supports
_CLONE_CHILD_CLEARTID: Final = 0x00200000
_CLONE_CHILD_SETTID: Final = 0x01000000
_CLONE_INTO_CGROUP: Final = 0x200000000
_PR_GET_TID_ADDRESS: Final = 40

# Holds the GIL during each call, as `os.fork` does.
_python = ctypes.pythonapi
_syscall = ctypes.PyDLL(None, use_errno=True).syscall
_prctl = ctypes.CDLL(None, use_errno=True).prctl


class _CloneArgs(ctypes.Structure):
    """`struct clone_args` of linux/sched.h."""

    _fields_ = tuple(
        (name, ctypes.c_uint64)
        for name in (
            *("flags", "pidfd", "child_tid", "parent_tid", "exit_signal", "stack", "stack_size"),
            *("tls", "set_tid", "set_tid_size", "cgroup"),
        )
    )


def fork_into(group: str) -> int:
    """Fork like `os.fork`, with the child in the cgroup directory `group`.

    Only for single-threaded processes. Raises OSError, without forking, if the kernel or a system
    call filter does not allow it.
    """
    place = os.open(group, os.O_RDONLY | os.O_DIRECTORY)
    try:
        # Like libc's own fork, have the kernel write the child's thread ID where libc expects it.
        thread = ctypes.c_uint64(0)
        if _prctl(_PR_GET_TID_ADDRESS, ctypes.byref(thread)) != 0:
            raise _failure()
        wanted = _CloneArgs(
            flags=_CLONE_INTO_CGROUP | _CLONE_CHILD_SETTID | _CLONE_CHILD_CLEARTID,
            child_tid=thread.value,
            exit_signal=signal.SIGCHLD,
            cgroup=place,
        )
        _python.PyOS_BeforeFork()
        pid = int(_syscall(_SYS_CLONE3, ctypes.byref(wanted), ctypes.sizeof(wanted)))
        if pid == 0:
            _python.PyOS_AfterFork_Child()
        else:
            _python.PyOS_AfterFork_Parent()
        if pid < 0:
            raise _failure()
        return pid
    finally:
        os.close(place)


def _failure() -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number))

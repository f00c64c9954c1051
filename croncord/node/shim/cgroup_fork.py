"""Forks a process that is in a control group from its first moment.

To bring a living process into a group the kernel waits until each processor has passed a quiet
point, 8 to 40 ms during which a script that was asked for cannot start. One that is born there waits
for nothing: `clone3` with CLONE_INTO_CGROUP, since Linux 5.7, for groups of version 2.

Imported by the zygote: standard library only.
"""

import ctypes
import os
import signal
from typing import Final

_SYS_CLONE3: Final = 435  # the same on every kind of processor that Python is built for
_CLONE_CHILD_CLEARTID: Final = 0x00200000
_CLONE_CHILD_SETTID: Final = 0x01000000
_CLONE_INTO_CGROUP: Final = 0x200000000
_PR_GET_TID_ADDRESS: Final = 40

# Keeps the interpreter's lock over each call, as `os.fork` does.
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
    """Fork as `os.fork` does, with the child in the group of that directory.

    For processes with a single thread. Raises OSError where the kernel, or a filter before it, does
    not offer this; then nothing was forked.
    """
    place = os.open(group, os.O_RDONLY | os.O_DIRECTORY)
    try:
        # What the C library's own fork asks for: it knows each thread by the number written there.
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

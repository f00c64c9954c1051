"""Runs a command as on an old kernel or in a strict container. Only that command is restricted.

`restricted(...)` returns the prefix for `FleetNode.inside`. System calls are refused by a seccomp
filter, and file systems are changed in a private mount namespace.
"""

import ctypes
import errno
import json
import os
import platform
import sys

_OWN_NUMBERS = {
    "x86_64": {"kill": 62, "fallocate": 285, "signalfd4": 289},
    "aarch64": {"kill": 129, "fallocate": 47, "signalfd4": 74},
}
_NUMBERS = {"pidfd_send_signal": 424, "pidfd_open": 434, "clone3": 435, "close_range": 436}
_NUMBERS |= _OWN_NUMBERS.get(platform.machine(), {})

LINUX_4 = {str(number): errno.ENOSYS for number in range(424, 512)}
"""Every call that was added from Linux 5.1 on; they have the same numbers on all architectures."""

_libc = ctypes.CDLL(None, use_errno=True)


def restricted(*, refuse=None, hide=(), writable=None, tmpfs=None) -> list[str]:
    """Return the command prefix.

    `refuse` maps system calls to the errno that they fail with. `hide` names directories that
    appear empty and files that cannot be read or run. With `writable`, all but these directories are
    read-only. `tmpfs` maps directories to the size of a new file system there.
    """
    wanted = {
        "refuse": refuse or {},
        "hide": [str(path) for path in hide],
        "writable": None if writable is None else [str(path) for path in writable],
        "tmpfs": {str(path): size for path, size in (tmpfs or {}).items()},
    }
    prefix = [sys.executable, "-S", __file__, json.dumps(wanted)]
    if not hide and not tmpfs and writable is None:
        return prefix
    # Mapped to root, an ordinary user could not enter the home directory of its jobs.
    own_user = ["--map-current-user", "--keep-caps"] if os.geteuid() else []
    return ["unshare", "--mount", *own_user, *prefix]


def _checked(result: int, what: str) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), f"{what}: {os.strerror(ctypes.get_errno())}")


# Mounts

_READ_ONLY, _REMOUNT, _BIND = 1, 32, 4096
_KEPT_FLAGS = os.ST_NOSUID | os.ST_NODEV | os.ST_NOEXEC


def _mount(source: str, target: str, flags: int = 0, options: str = "") -> None:
    texts = [os.fsencode(text) for text in (source, target, "tmpfs", options)]
    _checked(_libc.mount(*texts[:3], ctypes.c_ulong(flags), texts[3]), f"mount {target}")


def _make_read_only(writable: list[str]) -> None:
    with open("/proc/self/mounts") as file:  # noqa: PTH123
        points = [fields[1] for fields in map(str.split, file) if fields[2] != "proc"]
    for directory in writable:
        _mount(directory, directory, _BIND)
    for point in filter(os.path.exists, points):
        kept = os.statvfs(point).f_flag & _KEPT_FLAGS
        _mount("none", point, _REMOUNT | _BIND | _READ_ONLY | kept)


# System calls


class _Instruction(ctypes.Structure):
    _fields_ = (
        ("code", ctypes.c_uint16),
        ("if_true", ctypes.c_uint8),
        ("if_false", ctypes.c_uint8),
        ("value", ctypes.c_uint32),
    )


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.POINTER(_Instruction)))


_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_FAIL, _ALLOW = 0x0005_0000, 0x7FFF_0000
_SET_SECCOMP, _SET_NO_NEW_PRIVS, _MODE_FILTER = 22, 38, 2


def _refuse(calls: dict[str, int]) -> None:
    code = [(_LOAD, 0, 0, 0)]
    for call, error in calls.items():
        number = int(call) if call.isdigit() else _NUMBERS[call]
        code += [(_JUMP_IF_EQUAL, 0, 1, number), (_RETURN, 0, 0, _FAIL | error)]
    code.append((_RETURN, 0, 0, _ALLOW))
    program = _Program(len(code), (_Instruction * len(code))(*code))
    _checked(_libc.prctl(_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0))), "no_new_privs")
    _checked(_libc.prctl(_SET_SECCOMP, _MODE_FILTER, ctypes.byref(program)), "seccomp")


def main() -> None:
    wanted = json.loads(sys.argv[1])
    if wanted["writable"] is not None:
        _make_read_only(wanted["writable"])
    for path in wanted["hide"]:
        if os.path.isdir(path):  # noqa: PTH112
            _mount("none", path, _READ_ONLY)
        else:
            _mount(os.devnull, path, _BIND)
    for path, size in wanted["tmpfs"].items():
        _mount("none", path, options=f"size={size}")
    _refuse(wanted["refuse"])
    os.execvp(sys.argv[2], sys.argv[2:])  # noqa: S606


if __name__ == "__main__":
    main()

"""Gives a script what this host's cron gives a command, for the job field `run_like`.

A command inherits the limits of cron's daemon, and gets the rest from a PAM session. The host's own
PAM modules open that session here too, so nothing of it is copied or imitated.

Limits that PAM does not set are the node's if cron is stopped. If cron's PAM file was uninstalled,
the account check, variables and limits of Debian's default file apply. A run also gets the
`CRONCORD_*` variables, but none of the defaults of other jobs.

Imported by the shim: standard library only.
"""

# No pathlib: every shim loads this module, and pathlib costs memory.
# ruff: noqa: PTH109, PTH110, PTH123

import contextlib
import ctypes
import itertools
import os
import re
import resource
import signal
from typing import Final, NoReturn

from croncord.node.shim.login_session import LoginSession
from croncord.node.shim.order import Order

UMASK: Final = 0o022
"""The default of jobs, which leaves the umask to the host."""

_PID_FILES: Final = ("/run/crond.pid", "/run/cron.pid")
_LIMIT_KINDS: Final = range(16)
_KEPT_BY_CRONIE: Final = r"LANG|LANGUAGE|LC_[A-Z]+|MAILFROM|RANDOM_DELAY"
_USUAL_STACK: Final = """\
auth required pam_permit.so
account required pam_unix.so broken_shadow
session optional pam_loginuid.so
session required pam_env.so
session optional pam_env.so envfile=/etc/default/locale
session required pam_limits.so
"""
_SILENT = 0x8000
_ESTABLISH = 2
_DELETE = 4
_REINITIALIZE = 8
_TTY = 3
_CONVERSATION_ERROR = 19
_Converse = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, *[ctypes.c_void_p] * 3)


class CronSession:
    """Opening it changes the limits of this process, which must be root's. Raises ValueError."""

    def __init__(self, order: Order) -> None:
        os.umask(UMASK)
        kind = order["run_like"]
        daemon = _inherit_from_daemon()
        self._login = LoginSession()
        self._pam = None if kind == "cronie_without_pam" else _Pam(kind, order["user"])
        self._passed_on = {} if kind == "cron" else _variables_of_cronie(daemon)
        self.note = ""
        """A message for the user; normally empty."""
        try:
            self._login.leave(order)
        except OSError as error:  # for example, the node's unit has made the cgroups read-only
            self.note = (
                "a shutdown ends this run at once, because it could not leave the cgroup of its "
                f"login session: {error.strerror}"
            )

    def enter(self) -> dict[str, str]:
        """Add PAM's groups to those of this process, and return the host's variables."""
        if self._pam is None:
            return self._passed_on
        self._pam.call("pam_setcred", _SILENT | _REINITIALIZE)  # cron ignores its result too
        return self._pam.variables() | self._passed_on

    def hold(self, script: int) -> NoReturn:
        """Close the session after this child has ended, and end in the same way."""
        code = os.waitstatus_to_exitcode(os.waitpid(script, 0)[1])
        if self._pam is not None:
            self._login.return_to_close()
            self._pam.close()
        if code < 0:
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            if -code != signal.SIGKILL:
                signal.signal(-code, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_SETMASK, [])
            signal.raise_signal(-code)
        os._exit(code)


def _inherit_from_daemon() -> int | None:
    """Take over the limits, priority and umask of cron's daemon. Return its PID, if it runs."""
    for number in filter(str.isdigit, (_text(it).strip() for it in _PID_FILES)):
        pid = int(number)
        status = _text(f"/proc/{number}/status")
        found = re.match(r"Name:\tcrond?\nUmask:\t(\d+)\n.*?\nUid:\t0\t", status, re.DOTALL)
        if found is None:
            continue
        os.umask(int(found[1], 8))
        with contextlib.suppress(ProcessLookupError):
            _copy_limits(pid)
            return pid
    return None


def _copy_limits(pid: int) -> None:
    """Come as close as allowed: in a container, even root cannot raise a priority or a hard limit."""
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, os.getpriority(os.PRIO_PROCESS, pid))
    for kind in _LIMIT_KINDS:
        soft, hard = resource.prlimit(pid, kind)
        try:
            resource.setrlimit(kind, (soft, hard))
        except ValueError:
            _, hard = resource.getrlimit(kind)
            resource.setrlimit(kind, (soft if 0 <= soft < hard else hard, hard))


def _variables_of_cronie(daemon: int | None) -> dict[str, str]:
    if daemon is None:  # systemd would start it with these
        lines = re.sub("[\"']", "", _text("/etc/locale.conf")).split("\n")
    else:
        lines = _text(f"/proc/{daemon}/environ").split("\0")
    pairs = (line.partition("=") for line in lines)
    return {name: value for name, _, value in pairs if re.fullmatch(_KEPT_BY_CRONIE, name)}


def _text(path: str) -> str:
    try:
        with open(path, "rb") as file:
            return os.fsdecode(file.read())
    except (FileNotFoundError, ProcessLookupError):
        return ""


class _Pam:
    """An open session, with the calls that Debian's cron and cronie make."""

    def __init__(self, kind: str, user: str) -> None:
        self._library = ctypes.CDLL("libpam.so.0", os.RTLD_GLOBAL)
        self._library.pam_strerror.restype = ctypes.c_char_p
        self._library.pam_getenvlist.restype = ctypes.POINTER(ctypes.c_char_p)
        self._handle = ctypes.c_void_p()
        self._conversation = (_Converse * 2)(_Converse(lambda *_: _CONVERSATION_ERROR))
        self._check(self._start(kind, user), "PAM cannot be started")
        self._check(self.call("pam_set_item", _TTY, b"cron"), "PAM cannot be started")
        self._check(
            self.call("pam_acct_mgmt", _SILENT),
            "the account or its password has expired, or it may not use cron; "
            f"see `chage -l {user}` and the host's authentication log",
        )
        self._check(self.call("pam_setcred", _SILENT | _ESTABLISH), "it got no credentials")
        self._check(self.call("pam_open_session", _SILENT), "its session cannot be opened")

    def _start(self, kind: str, user: str) -> int:
        arguments = (os.fsencode(user), self._conversation)
        handle = ctypes.byref(self._handle)
        services = ["cron", "crond"]
        if kind != "cron":  # cronie's own PAM file is `crond`
            services.reverse()
        for service in services:
            if any(os.path.exists(f"{it}/pam.d/{service}") for it in ("/etc", "/usr/lib")):
                return int(self._library.pam_start(service.encode(), *arguments, handle))
        # cron was uninstalled. PAM's own fallback, `other`, would set no variables.
        if not hasattr(self._library, "pam_start_confdir"):
            raise ValueError("cron's file in /etc/pam.d is missing; install cron again")
        with open("cron", "w", encoding="ascii") as file:
            file.write(_USUAL_STACK)
        return int(self._library.pam_start_confdir(b"cron", *arguments, os.getcwdb(), handle))

    def call(self, function: str, *arguments: int | bytes) -> int:
        return int(self._library[function](self._handle, *arguments))

    def _check(self, code: int, meaning: str) -> None:
        if code:
            cause = os.fsdecode(self._library.pam_strerror(self._handle, code))
            raise ValueError(f"{meaning} (PAM: {cause})")

    def variables(self) -> dict[str, str]:
        listed = self._library.pam_getenvlist(self._handle)
        pairs = (os.fsdecode(it).partition("=") for it in itertools.takewhile(bool, listed))
        return {name: value for name, _, value in pairs}

    def close(self) -> None:
        """Close it. Errors do not change the result of the script, and the modules log them."""
        self.call("pam_setcred", _SILENT | _DELETE)
        self.call("pam_close_session", _SILENT)
        self.call("pam_end", 0)

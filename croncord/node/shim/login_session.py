"""Takes a run back out of the login session into which `pam_systemd` has moved it.

systemd terminates a session's cgroup as soon as a shutdown begins, without waiting for the node. But
it also ends a session whose cgroup is empty, and removes /run/user/UID with the user's last one. So
a placeholder process stays there for as long as the run has processes.

Imported by the shim: standard library only.
"""

import contextlib
import os
import signal
import time
from typing import Final, NoReturn

from croncord.node.shim.cgroup import group_of, move_into
from croncord.node.shim.cgroup_mounts import hierarchies
from croncord.node.shim.kill import find_processes, is_running, marks_of
from croncord.node.shim.order import Order
from croncord.node.shim.spawn import close_from

_LOOK_SECONDS: Final = 1.0


class LoginSession:
    """Create it before PAM opens its session."""

    def __init__(self) -> None:
        self._before = _own_cgroups()
        self._of_session: set[str] = set()

    def leave(self, order: Order) -> None:
        """Return to the cgroups from before PAM, if it has changed any. Raises OSError.

        The shim must not be a subreaper meanwhile, or the placeholder would count as part of the run.
        """
        now = _own_cgroups()
        self._of_session = now - self._before
        if self._of_session:
            _start_placeholder(order)
            move_into(self._before - now)

    def return_to_close(self) -> None:
        """Since systemd 256, only a process in a session may close it."""
        with contextlib.suppress(OSError):  # systemd has ended the session already
            move_into(self._of_session)


def _own_cgroups() -> set[str]:
    """Return one directory for each hierarchy. A later mount of it may be a read-only copy."""
    return set({it.controllers: it.own for it in reversed(hierarchies())}.values())


def _start_placeholder(order: Order) -> None:
    # This process keeps the write end until it exits, which is after the script.
    script_end, _ = os.pipe()
    if go_between := os.fork():
        if code := os.waitstatus_to_exitcode(os.waitpid(go_between, 0)[1]):
            raise OSError(code, os.strerror(code))
        os.close(script_end)
        return
    try:
        if os.fork() == 0:
            _hold_place(order, script_end)
    except OSError as error:
        os._exit(error.errno or 1)
    finally:
        os._exit(0)


def _hold_place(order: Order, script_end: int) -> NoReturn:
    os.chdir("/")
    for descriptor in (1, 2):
        os.dup2(0, descriptor)
    os.dup2(script_end, 0)
    close_from(3)
    os.read(0, 1)
    # A SIGTERM was held back until now, so that a script keeps its session while the node waits.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])
    marks = marks_of(order["run_id"], order["attempt"])
    group = group_of(order)
    while left := list(find_processes(marks, group=group)):
        while any(is_running(it.pid, it.started) for it in left):
            time.sleep(_LOOK_SECONDS)
    os._exit(0)

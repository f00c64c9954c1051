"""Starts a script from a launch spec: fork, switch user, change directory, exec.

Scripts that need no setup in their own process are started by `spawn` instead.

Imported by the shim: standard library only.
"""

# No pathlib: every shim loads this module, and pathlib costs memory.
# ruff: noqa: PTH110

import contextlib
import errno
import json
import os
import select
import signal
import socket
from typing import Final, NamedTuple, NoReturn

from croncord.node.shim.cgroup import Cgroup
from croncord.node.shim.cron_session import CronSession
from croncord.node.shim.order import Order
from croncord.node.shim.resource_limits import constrain
from croncord.node.shim.spawn import (
    IGNORED,
    NeedsFork,
    SpawnError,
    Started,
    boottime,
    can_spawn,
    close_from,
    enter,
    set_subreaper,
    spawn,
    wait_for_start_time,
)

_STAGES: Final = {
    "fork": "cannot create a process for the script",
    "session": "cannot create a process session for the script",
    "cron": "cannot run the script as cron would for {user}",
    "group": "cannot move the script into its cgroup",
    "limits": "cannot apply the job's resource limits and priorities",
    "user": "cannot run the script as {user}",
    "directory": "cannot change to the working directory {directory}",
    "script": "{user} cannot read the script at {script}",
    "interpreter": "cannot start {interpreter}",
}
_FIRST_FREE_DESCRIPTOR = 3
_NO_STATUS = 127
_STATUS_BYTES = 65_536
_SESSION_IS_OPEN = b"+"
_SESSION_SECONDS = 120
"""For PAM, which may ask a directory service. The run cannot be killed meanwhile."""


class LaunchError(Exception):
    """The script could not be started; the message says why."""


class JoinError(LaunchError):
    """The script was not started because it could not be moved into its cgroup."""


class Launched(NamedTuple):
    """A started script."""

    pid: int
    stdout: int
    stderr: int
    notes: str
    """A message for the user; normally empty."""
    at: float
    """The start time, from `boottime`."""
    from_host: dict[str, str] | None = None
    """The variables that PAM has added."""


def launch(order: Order, group: Cgroup | None = None) -> Launched:
    """Start the script of a launch spec in the given cgroup.

    Raises LaunchError if it cannot be started; no process is left behind.
    """
    out_read, out_write = os.pipe()
    err_read, err_write = os.pipe()
    if order["uid"] is not None:
        with contextlib.suppress(OSError):  # only a pipe's owner can open it as /dev/stdout
            os.fchown(out_write, order["uid"], -1)
            os.fchown(err_write, order["uid"], -1)
    start = spawn if can_spawn(order) else _fork
    try:
        try:
            started = start(order, group, out_write, err_write)
        except (NeedsFork, NotImplementedError):  # the latter: Python for a system from before 2017
            started = _fork(order, group, out_write, err_write)
    except SpawnError as spawn_error:
        os.close(out_read)
        os.close(err_read)
        kind = JoinError if spawn_error.stage == "group" else LaunchError
        raise kind(_error_message(order, spawn_error)) from spawn_error
    finally:
        os.close(out_write)
        os.close(err_write)
    return Launched(started.pid, out_read, err_read, started.note, started.at, started.from_host)


def _fork(order: Order, group: Cgroup | None, out: int, err: int) -> Started:
    """Start a script that needs setup in its own process. Raises `SpawnError`."""
    status, childs_end = socket.socketpair()
    if "run_like" in order:  # what opening a session leaves in the background is not the script's
        set_subreaper(is_enabled=False)
    with status:
        with childs_end:
            try:
                pid = os.fork()
            except OSError as error:
                raise SpawnError("fork", error) from error
            if pid == 0:
                _become_script(order, group, out, err, childs_end.fileno())
        report = _wait_for_session(pid, status) if "run_like" in order else b""
        # Ends when exec closes the other end, or when the child exits.
        while part := status.recv(_STATUS_BYTES):
            report += part
    note, _, failure = report.decode(errors="replace").partition("\0")
    if failure:
        os.waitpid(pid, 0)
        stage, number, text = failure.split("\0", 2)
        raise SpawnError(stage, OSError(int(number), text) if int(number) else ValueError(text))
    note, from_host = json.loads(note or '["", {}]')  # empty if the child was killed
    return Started(pid, note, boottime(), from_host)


def _wait_for_session(pid: int, status: socket.socket) -> bytes:
    """Answer `_fork_in_session`, and return the start of the child's report. Raises `SpawnError`."""
    _wait_for_pam(pid, status)
    report = status.recv(_STATUS_BYTES).removeprefix(_SESSION_IS_OPEN)
    set_subreaper(is_enabled=True)
    status.shutdown(socket.SHUT_WR)
    _wait_for_pam(pid, status)
    return report


def _wait_for_pam(pid: int, status: socket.socket) -> None:
    if not select.select([status], (), (), _SESSION_SECONDS)[0]:
        os.killpg(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        raise SpawnError("cron", ValueError(f"PAM did not answer in {_SESSION_SECONDS} seconds"))


def _become_script(
    order: Order, group: Cgroup | None, out: int, err: int, status_fd: int
) -> NoReturn:
    stage = "session"
    try:
        os.setsid()
        _place_descriptors(out, err, status_fd)
        status_fd = _FIRST_FREE_DESCRIPTOR
        stage = "cron"
        session = _fork_in_session(order, status_fd) if "run_like" in order else None
        _reset_signals()
        stage = "group"
        if group is not None:
            group.join()
        wait_for_start_time(order)
        stage = "limits"
        constrain(order, group)
        stage = "user"
        if order["uid"] is not None:
            os.setgroups(order["groups"])
            os.setgid(order["gid"])
        from_host = session.enter() if session else {}
        if order["uid"] is not None:
            os.setuid(order["uid"])
        stage = "directory"
        notes = filter(None, (enter(order), session.note if session else ""))
        os.write(status_fd, json.dumps(["; ".join(notes), from_host]).encode())
        stage = "script"
        os.close(os.open(order["script"], os.O_RDONLY))
        stage = "interpreter"
        argv = order["argv"]
        os.execve(argv[0], argv, from_host | order["environment"])  # noqa: S606  running scripts is the trade
    # Report any error to the parent: this process must never return into the shim's code.
    except BaseException as error:  # noqa: BLE001
        number = error.errno if isinstance(error, OSError) and error.errno else 0
        with contextlib.suppress(OSError):
            os.write(status_fd, f"\0{stage}\0{number}\0{error}".encode(errors="replace"))
    os._exit(_NO_STATUS)


def _fork_in_session(order: Order, status_fd: int) -> CronSession:
    """Return in a child. As under cron, its parent remains root, in order to close the session."""
    signal.set_wakeup_fd(-1)  # it is closed, and PAM may reuse its number
    session = CronSession(order)
    os.write(status_fd, _SESSION_IS_OPEN)
    os.read(status_fd, 1)  # returns once the shim is a subreaper again
    if script := os.fork():
        for descriptor in range(1, _FIRST_FREE_DESCRIPTOR + 1):
            os.dup2(0, descriptor)
        session.hold(script)
    os.setsid()
    empty_input, other_end = os.pipe()  # some programs treat /dev/null like a terminal
    os.dup2(empty_input, 0)
    os.close(other_end)
    return session


def _reset_signals() -> None:
    # Ignored signals stay ignored across exec; handlers are reset.
    for number in IGNORED:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])


def _place_descriptors(out: int, err: int, status_fd: int) -> None:
    """Set descriptor 0 to /dev/null, 1 and 2 to the pipes, 3 to `status_fd`; close the rest."""
    # The shim keeps 0 to 2 open, so none of these descriptors collides with a target.
    nothing = os.open(os.devnull, os.O_RDONLY)
    for wanted, end in enumerate((nothing, out, err)):
        os.dup2(end, wanted)
    os.dup2(status_fd, _FIRST_FREE_DESCRIPTOR, inheritable=False)
    close_from(_FIRST_FREE_DESCRIPTOR + 1)


def _error_message(order: Order, spawn_error: SpawnError) -> str:
    cause = os.strerror(spawn_error.number) if spawn_error.number else str(spawn_error)
    interpreter = order["argv"][0]
    if spawn_error.stage == "interpreter":
        cause = _exec_failure_reason(interpreter, spawn_error.number) or cause
    what = _STAGES[spawn_error.stage].format(
        user=order["user"],
        directory=order["directory"],
        script=order["script"],
        interpreter=f"the interpreter {interpreter}",
    )
    return f"{what}: {cause}"


def _exec_failure_reason(interpreter: str, number: int) -> str:
    if number == errno.ENOENT:
        if os.path.exists(interpreter):
            return "its dynamic loader is missing; it may be built for another platform"
        return "no such file on this node"
    if number == errno.ENOEXEC:
        return "not an executable format that this node can run"
    if number == errno.E2BIG:
        return "the environment variables exceed this node's size limit"
    return ""

"""The shim: a small process that supervises one script until it exits.

The shim owns the script's pipes, timeout and exit status. It writes log frames to the spool and
finally the result. It keeps running if the daemon or the zygote exits or is upgraded.

The zygote imports this module, so it uses only the standard library and
`croncord.protocol.log_frames`, and no threads.
"""

# Paths are strings because importing pathlib would cost memory in every shim.

import contextlib
import ctypes
import functools
import json
import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple, NoReturn

from croncord.node.shim import rundir
from croncord.node.shim.cgroup import Cgroup, group_of
from croncord.node.shim.control_socket import Control, PollLoop, listen_at
from croncord.node.shim.kill import KillSequence, Process, boot_id, find_processes, look, marks_of
from croncord.node.shim.launch import JoinError, Launched, LaunchError, launch
from croncord.node.shim.log_capture import STDERR, STDOUT, Capture
from croncord.node.shim.order import Order, read_order
from croncord.node.shim.spawn import (
    WAIT_SECONDS_MAX,
    boottime,
    discard_output,
    fallback_note,
    script_oom_score,
    set_subreaper,
)
from croncord.node.shim.usage import Gauge, cpu_seconds

DRAIN_SECONDS: Final = 2.0
"""How long to keep reading after the script exits while another process holds its pipes open."""

_READY_SECONDS = 0.1
"""Lead time for preparing the script's process, which is slow on some kernels."""
_PIPE_BYTES = 65_536  # all of it, or the other stream could get between the parts of a write
_LAST_READS = 17  # a pipe holds at most 1 MiB
_NAMED_LEFTOVERS = 10
# The result has to fit into its reserved room and into one frame.
_NAMED_SURVIVORS = 100
_DETAIL_CHARACTERS = 1000
_PR_SET_NAME = 15
_prctl = ctypes.CDLL(None, use_errno=True).prctl


def become_shim(
    directory: str,
    report: Callable[[str, dict[str, Any]], None],
    *,
    is_inside: bool,
    kind: "type[Shim] | None" = None,
) -> NoReturn:
    """Turn this newly forked process into the shim of `directory`. Never returns.

    Ignored signals and the no-op SIGCHLD handler are inherited from the zygote. `is_inside` means
    that the process was created in the run's cgroup. `kind` is an executor's subclass of `Shim`.

    `report` is called once: with "" and the shim's `meta` when the script is running or its start
    failure is recorded, or with an error message if no result can be written. If the directory is
    already taken, the process exits without calling it.
    """
    hold_sigterm()
    os.setsid()
    os.umask(0o077)
    set_subreaper(is_enabled=True)
    set_process_name()
    try:
        os.chdir(directory)
        redirect_descriptors()
        me = look(os.getpid())
        meta = {"boot": boot_id(), "pid": os.getpid(), "started": me.started if me else 0}
        shim = _new_shim(kind or Shim, is_inside=is_inside) if rundir.take(".", meta) else None
    except OSError as error:
        report(f"cannot use the run directory: {error.strerror}", {})
        os._exit(1)
    if shim is not None:
        shim.supervise(lambda: report("", meta))
    os._exit(0)


def hold_sigterm() -> None:
    """Keep a SIGTERM pending for the result: it shows that the system has stopped the script."""
    signal.pthread_sigmask(signal.SIG_SETMASK, [signal.SIGTERM])


def set_process_name(name: bytes = b"croncord-shim") -> None:
    """Set the process name shown by `ps` and `top`."""
    _prctl(_PR_SET_NAME, name, 0, 0, 0)


def redirect_descriptors() -> None:
    """Redirect stdin to /dev/null, and stdout and stderr to the shim's error file."""
    null_device = os.open(os.devnull, os.O_RDONLY)
    error_file = os.open(rundir.ERRORS_FILE, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
    for wanted, file in enumerate((null_device, error_file, error_file)):
        os.dup2(file, wanted)
    os.close(null_device)
    os.close(error_file)


def _new_shim(kind: "type[Shim]", *, is_inside: bool) -> "Shim":
    order = read_order(".")
    if not order:
        raise FileNotFoundError(0, "the file with the run's settings is missing or corrupted")
    return kind(order, open_files(), is_inside=is_inside)


class Files(NamedTuple):
    """The files that a shim keeps open in its run directory."""

    result: int
    spool: int
    server: socket.socket


def open_files() -> Files:
    """Create the shim's files and reserve space for the result. Raises OSError."""
    result = os.open(rundir.RESULT, os.O_CREAT | os.O_WRONLY, 0o600)
    try:
        os.posix_fallocate(result, 0, rundir.RESULT_BYTES)
    except OSError:  # unsupported here, or the disk is full and the write below fails too
        at = 0
        while at < rundir.RESULT_BYTES:
            at += os.pwrite(result, bytes(rundir.RESULT_BYTES - at), at)
    spool = os.open(rundir.SPOOL, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
    # Use a relative path, because the absolute one may be too long for a socket.
    return Files(result, spool, listen_at(rundir.CONTROL))


class Shim:
    """Supervises one script. The working directory is the run directory."""

    def __init__(self, order: Order, files: Files, *, is_inside: bool) -> None:
        self._order = order
        variables, secrets = rundir.take_secrets(".")
        order["environment"] |= variables
        self._secrets = secrets
        self._marks = marks_of(order["run_id"], order["attempt"])
        self._result = files.result
        self._spool = files.spool
        self._capture = Capture(files.spool, order, secrets)
        self._loop = PollLoop()
        on_kill = functools.partial(self._begin_ending, "killed")
        self._control = Control(files.server, self._loop, on_kill)
        self._pipes: dict[int, int] = {}
        """Maps each open pipe to its stream."""
        self._main = 0
        self._status: int | None = None
        self._started_ms = 0
        self._started = 0.0
        self._ended: float | None = None
        self._has_children = True
        self._cpu_seconds = 0.0
        self._max_rss_bytes = 0
        self._outcome = "exited"
        self._ending: KillSequence | None = None
        self._signalled_ms: int | None = None
        self._sigterm_from: int | None = None
        self._notes: list[str] = []
        self._is_inside = is_inside
        self._group: Cgroup | None = None
        self._gauge = Gauge(order["memory_bytes"], order["processes"])

    def supervise(self, report_ready: Callable[[], None]) -> None:
        """Start the script, supervise it until it exits, and write the result."""
        self._watch_children()
        self._begin(boottime())
        try:
            self._make_group()
            self._wait_ahead()
            with script_oom_score():
                launched = self._launch() if self._ending is None else None
        except LaunchError as error:
            self._outcome = "start_failed"
            self._notes = [str(error)]
            launched = None
        if launched is None:
            self._has_children = False
            self._write_result()
            report_ready()
            return
        self._begin(launched.at)
        self._adopt(launched)
        report_ready()
        self._run_to_end()

    def go_on(self, handoff: dict[str, Any]) -> None:
        """Take over a running script from the compiled shim (`hand_over` in `compiled/shim.c`)."""
        self._watch_children()
        self._group = group_of(self._order, is_inside=self._is_inside)
        self._gauge = Gauge(None, None, self._group)
        self._main = handoff["main"]
        self._started = handoff["started"]
        self._started_ms = handoff["started_ms"]
        self._cpu_seconds = handoff["cpu_seconds"]
        self._max_rss_bytes = max(handoff["max_rss_bytes"], handoff["peak_bytes"])
        if handoff["home_errno"]:
            self._notes.append(fallback_note(self._order, handoff["home_errno"]))
        if handoff["has_ended"]:
            self._status = handoff["status"]
            self._ended = handoff["ended"]
        self._capture.go_on(handoff)
        for listener, is_notified, is_owed in handoff["listeners"]:
            connected = socket.socket(fileno=listener)
            self._control.welcome(connected, is_notified=bool(is_notified), is_owed=bool(is_owed))
        for name, stream in (("stdout", STDOUT), ("stderr", STDERR)):
            if handoff[name] >= 0:
                self._follow(handoff[name], stream)
        self._reap()
        self._check_kernel_limits()
        self._run_to_end()

    def _run_to_end(self) -> None:
        while not self._is_over():
            self._step()
        self._drain_pipes()
        self._write_result()

    def _wait_ahead(self) -> None:
        """Wait until shortly before the start time, or until a kill is requested."""
        give_up_at = time.monotonic() + WAIT_SECONDS_MAX
        start_at = min(self._order["not_before"], give_up_at) - _READY_SECONDS
        while self._ending is None and (wait_seconds := start_at - time.monotonic()) > 0:
            self._loop.poll_once(wait_seconds)
        if self._ending is not None:
            self._notes.append("the run was killed before the script started")

    def _begin(self, at: float) -> None:
        self._started = at
        self._started_ms = time.time_ns() // 1_000_000 - int((boottime() - at) * 1000)

    def _make_group(self) -> None:
        group = group_of(self._order, is_inside=self._is_inside)
        if group is None:
            return
        try:
            group.make(self._order)
        except OSError as error:
            group.remove()
            if self._order["cpu_percent"] is not None:
                message = f"cannot enforce limits.cpu_percent: {error.strerror}"
                raise LaunchError(message) from error
            # Other features work without a cgroup, by polling and scanning the process tree.
            self._notes.append(f"the script ran without a cgroup: {error.strerror}")
            return
        self._group = group
        self._gauge = Gauge(self._order["memory_bytes"], self._order["processes"], group)

    def _launch(self) -> Launched:
        try:
            return launch(self._order, self._group)
        except JoinError as error:
            if self._group is None or self._order["cpu_percent"] is not None:
                raise
            self._notes.append(f"the script ran without a cgroup: {error}")
            self._group.remove()
        self._group = None
        self._gauge = Gauge(self._order["memory_bytes"], self._order["processes"])
        return launch(self._order)

    def _adopt(self, launched: Launched) -> None:
        if launched.from_host:
            self._capture = Capture(self._spool, self._order, self._secrets, launched.from_host)
        self._main = launched.pid
        main = look(launched.pid)
        known = {
            "pid": launched.pid,
            "started": main.started if main else 0,
            "started_ms": self._started_ms,
        }
        with contextlib.suppress(OSError):  # only needed if this shim is killed
            rundir.write_json(".", rundir.MAIN, known)
        if launched.notes:
            self._notes.append(launched.notes)
        for pipe, stream in ((launched.stdout, STDOUT), (launched.stderr, STDERR)):
            self._follow(pipe, stream)

    def _follow(self, pipe: int, stream: int) -> None:
        self._pipes[pipe] = stream
        self._loop.add(pipe, functools.partial(self._read, pipe))

    def _read(self, pipe: int) -> bool:
        """Read what the pipe holds, and return False at end of file."""
        data = os.read(pipe, _PIPE_BYTES)
        if data:
            self._take(self._pipes[pipe], data)
        else:
            self._loop.remove(pipe)
            os.close(pipe)
            del self._pipes[pipe]
        return bool(data)

    def _take(self, stream: int, data: bytes) -> None:
        self._capture.take(stream, data)
        self._control.notify_listeners()
        if self._capture.is_over_limit and self._order["on_limit"] == "kill":
            self._enforce_limit("limit_log", self._order["kill_grace_seconds"])

    def _drain_pipes(self) -> None:
        """Drain the pipes without blocking, so that no data is lost if the host stalled."""
        for pipe in list(self._pipes):
            os.set_blocking(pipe, False)
            with contextlib.suppress(BlockingIOError):
                for _ in range(_LAST_READS):
                    if not self._read(pipe):
                        break

    # Main loop and timers

    def _step(self) -> None:
        self._loop.poll_once(self._wait_seconds())
        self._reap()
        self._note_sigterm()
        if self._capture.glimpse():
            self._control.notify_listeners()
        if self._is_watching and time.monotonic() >= self._gauge.next_at:
            broken = self._gauge.look()
            if broken:  # no grace period, to protect the host
                self._enforce_limit(broken, 0.0)
        limit_at = self._limit_at()
        if limit_at is not None and boottime() >= limit_at:
            self._begin_ending("timed_out", self._order["kill_grace_seconds"])
        if self._ending is not None and not self._ending.is_over:
            if not self._has_children or time.monotonic() >= self._ending.next_step_at:
                self._ending.step()
            if self._ending.is_over:
                self._ended = boottime()

    def _wait_seconds(self) -> float:
        """Return the poll timeout. Periodic checks bound the delay after a host suspend."""
        if self._ending is not None and not self._ending.is_over:
            return self._ending.next_step_at - time.monotonic()
        if self._ended is not None:
            return self._ended + DRAIN_SECONDS - boottime()
        checks = (self._gauge.next_at, self._capture.preview_due_at)
        wait_seconds = min(at for at in checks if at is not None) - time.monotonic()
        limit_at = self._limit_at()
        return wait_seconds if limit_at is None else min(wait_seconds, limit_at - boottime())

    @property
    def _is_watching(self) -> bool:
        return self._ending is None and self._ended is None

    def _enforce_limit(self, outcome: str, grace_seconds: float) -> None:
        if self._is_watching:
            self._begin_ending(outcome, grace_seconds)
            if self._gauge.detail:
                self._notes.append(self._gauge.detail)

    def _limit_at(self) -> float | None:
        limit = self._order["timeout_seconds"]
        if limit is None or self._status is not None or self._ending is not None:
            return None
        return self._started + float(limit)

    def _is_over(self) -> bool:
        is_ended = self._status is not None if self._ending is None else self._ending.is_over
        if not is_ended or self._ended is None:
            return False
        return not self._pipes or boottime() >= self._ended + DRAIN_SECONDS

    # Processes

    def _watch_children(self) -> None:
        woken, wake = os.pipe()
        for end in (woken, wake):
            os.set_blocking(end, False)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        self._loop.add(woken, lambda: _empty(woken))

    def _reap(self) -> None:
        while True:
            try:
                pid, status, used = os.wait4(-1, os.WNOHANG)
            except ChildProcessError:
                self._has_children = False
                return
            self._has_children = True
            if pid == 0:
                return
            self._cpu_seconds += used.ru_utime + used.ru_stime
            self._max_rss_bytes = max(self._max_rss_bytes, used.ru_maxrss * 1024)
            if pid == self._main:
                self._status = status
                self._ended = boottime()
                self._check_kernel_limits()

    def _note_sigterm(self) -> None:
        """Record the sender of a SIGTERM. Init's SIGKILL may follow before there is a result."""
        if sigterm := signal.sigtimedwait([signal.SIGTERM], 0):
            self._sigterm_from = sigterm.si_pid
            with contextlib.suppress(OSError):  # the result has it too
                rundir.write_json(".", rundir.SIGTERM, {"sigterm_from": sigterm.si_pid})

    def _check_kernel_limits(self) -> None:
        """Kill the tree if the kernel enforced a limit, even if only a child process hit it."""
        broken = self._gauge.ask() if self._ending is None else ""
        if broken:
            self._begin_ending(broken, 0.0)
            self._outcome = broken
            self._notes.append(self._gauge.detail)

    def _find(self) -> Iterator[Process]:
        return find_processes(self._marks, roots=(os.getpid(),), group=self._group)

    def _first(self) -> int:
        """Return the script's main PID, or 0 once it is reaped and the PID may be reused."""
        return self._main if self._status is None else 0

    def _begin_ending(self, outcome: str, grace_seconds: float) -> None:
        if self._ending is not None:
            self._ending.hasten(grace_seconds)
            return
        if self._status is None:
            self._outcome = outcome
        self._signalled_ms = self._milliseconds(boottime())
        self._ending = KillSequence(
            self._find, grace_seconds, self._group, self._first, lambda: self._has_children
        )

    def _milliseconds(self, at: float) -> int:
        """Convert `boottime` to Unix milliseconds, so that clock changes do not skew durations."""
        return self._started_ms + int((at - self._started) * 1000)

    # Result

    def _write_result(self) -> None:
        self._note_leftovers()
        self._release_pipes()
        about_log = self._capture.finish()
        survivors = list(self._ending.survivors) if self._ending else []
        if len(survivors) > _NAMED_SURVIVORS:
            self._notes.append(f"{len(survivors)} processes could not be killed")
        ended = boottime() if self._ended is None else self._ended
        result: dict[str, Any] = {
            "outcome": self._outcome,
            "started_ms": self._started_ms if self._main else None,
            "finished_ms": self._milliseconds(ended),
            "exit_code": None,
            "signal": None,
            "cpu_seconds": round(self._total_cpu_seconds(), 3) if self._main else None,
            "max_rss_bytes": self._peak_bytes() if self._main else None,
            "signalled_ms": self._signalled_ms,
            "survivors": survivors[:_NAMED_SURVIVORS],
            "unseen": self._ending.unseen if self._ending else "",
            "detail": "; ".join([*self._capture.notes, *self._notes])[:_DETAIL_CHARACTERS],
        }
        result |= self._exit_fields() | about_log
        self._note_sigterm()
        if self._sigterm_from is not None:
            result["sigterm_from"] = self._sigterm_from
        text = json.dumps(result).encode()
        os.pwrite(self._result, text, 0)
        os.ftruncate(self._result, len(text))
        self._capture.end(text)
        if self._group is not None:
            self._group.remove()

    def _exit_fields(self) -> dict[str, Any]:
        if self._status is None:
            return {}
        if os.WIFEXITED(self._status):
            return {"exit_code": os.WEXITSTATUS(self._status)}
        return {"signal": os.WTERMSIG(self._status)}

    def _total_cpu_seconds(self) -> float:
        """Return the tree's CPU time from its cgroup, or else from the reaped processes.

        Without cgroup v2, it covers only those and the processes that the script left running.
        """
        counted = self._group.cpu_seconds() if self._group is not None else None
        return self._cpu_seconds if counted is None else max(counted, self._cpu_seconds)

    def _peak_bytes(self) -> int:
        """Return the larger of the kernel's per-process peak RSS and the sampled tree peak.

        Without limits, samples can be ten seconds apart and miss a short peak across many processes.
        """
        return max(self._max_rss_bytes, self._gauge.peak_bytes)

    def _note_leftovers(self) -> None:
        left = []
        if self._ending is None and self._has_children:
            try:
                left = sorted(process.pid for process in self._find())
            except OSError as error:
                self._notes.append(f"could not check for leftover processes: {error.strerror}")
        if left:
            self._cpu_seconds += cpu_seconds(left)
            named = ", ".join(str(pid) for pid in left[:_NAMED_LEFTOVERS])
            self._notes.append(
                f"{len(left)} processes started by the script are still running and were not killed (pid {named})"
            )

    def _release_pipes(self) -> None:
        """Let background processes go on writing after this shim has exited.

        A `cat` process reads and discards their output.
        """
        if not self._pipes:
            return
        try:
            for pipe in self._pipes:
                discard_output(pipe)
        except OSError as error:
            self._notes.append(f"background processes fail at their next output: {error.strerror}")
            return
        if self._ending is None and self._has_children:
            self._notes.append("later output is discarded; redirect it to a file to keep it")


def _empty(descriptor: int) -> None:
    with contextlib.suppress(BlockingIOError):
        while os.read(descriptor, 512):
            pass

"""The shim of a container job, and the zygote that it is forked from.

It differs from the plain shim in three ways. Its child is the driver instead of a script. It asks
the driver to stop the container instead of killing a process tree, which would include the
runtime's monitor and shared helpers. And its result comes from the driver's report.

Standard library only. Nothing is imported after the fork, so an upgrade cannot affect a run.
"""

import contextlib
import json
import math
import os
import re
import signal
import socket
import sys
import time
from collections.abc import Callable
from typing import Any

from croncord.node.executors.container_driver import (
    CALLS_TO_END,
    LOG_GAP,
    REMOVED_BEFORE_START,
    Driver,
    Report,
    become_runtime_user,
    cleanup_note,
    result_fields,
)
from croncord.node.executors.container_runtime import last_error
from croncord.node.shim import rundir, zygote
from croncord.node.shim.control_socket import PollLoop
from croncord.node.shim.launch import Launched, LaunchError
from croncord.node.shim.order import Order
from croncord.node.shim.spawn import IGNORED, boottime, set_subreaper, wait_for_start_time
from croncord.node.shim.supervisor import Files, Shim, set_process_name
from croncord.protocol.log_frames import STDERR

_MESSAGE_BYTES = 65_536
_STDERR_BYTES = 4096
_CHECK_SECONDS = 1.0
_INIT_FAILURE = re.compile(
    rb"(?:ERROR \(catatonit:\d+\): failed to exec pid1|\[FATAL tini \(\d+\)\] exec .* failed): (.*)\n"
    rb"(?:ERROR \(catatonit:\d+\): .*\n)*"
)
"""The only sign that init could not execute the command. The runtime reports an ordinary exit."""
_DIAGNOSTIC = re.compile(rb'^(?:time="[^"]*" level=\w+ msg=|WARNING: ).*\n', re.MULTILINE)
_TIME = re.compile(r'^time="[^"]*" ')
_REMOVED = re.compile(
    rb"\AError.*(no such container|marked for removal|has already been removed)", re.IGNORECASE
)
_LIMIT_NOTES = {
    "limit_memory": "the container tried to exceed its memory limit of {memory_bytes} bytes",
    "limit_processes": "the container tried to exceed its limit of {processes} processes and threads",
}


class DriverProcess:
    """A forked driver. The constructor raises OSError."""

    def __init__(
        self,
        work: Callable[[socket.socket], None],
        descriptors: tuple[int, ...],
        loop: PollLoop,
        on_message: Callable[[Any], None],
    ) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self.pid = os.fork()
            if self.pid == 0:
                try:
                    _become_driver({theirs.fileno(), *descriptors})
                    work(theirs)
                # The child must never return into the shim's code.
                except BaseException:  # noqa: BLE001
                    sys.excepthook(*sys.exc_info())
                finally:
                    os._exit(0)
        self.has_exited = False
        self._loop = loop
        self._on_message = on_message
        self._socket.setblocking(False)
        loop.add(self._socket.fileno(), self._receive)

    def request_stop(self, grace_seconds: float) -> None:
        if not self.has_exited:
            os.kill(self.pid, signal.SIGCONT)
            with contextlib.suppress(BlockingIOError, ConnectionError):  # stuck or exiting
                self._socket.send(b"%f" % grace_seconds)

    def _receive(self) -> None:
        try:
            message = self._socket.recv(_MESSAGE_BYTES)
        except ConnectionResetError:  # it left a request unread; its own messages still follow
            return
        if message:
            self._on_message(json.loads(message))
            return
        self._loop.remove(self._socket.fileno())
        self._socket.close()
        os.waitpid(self.pid, 0)
        self.has_exited = True


def _become_driver(descriptors: set[int]) -> None:
    os.setsid()
    set_process_name(b"croncord-driver")
    signal.set_wakeup_fd(-1)
    for number in IGNORED:  # unlike an ignored signal, a handler is not inherited by the runtime
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - {0, 1, 2, *descriptors}:  # noqa: PTH208
        os.closerange(descriptor, descriptor + 1)


class ContainerShim(Shim):
    def __init__(self, order: Order, files: Files, *, is_inside: bool) -> None:
        super().__init__(order, files, is_inside=is_inside)
        set_subreaper(is_enabled=False)
        self._spec = order["container"]
        self._driver: DriverProcess | None = None
        self._report = Report()
        self._kill_at = math.inf
        self._stderr = b""
        self._output_bytes = 0

    def _launch(self) -> Launched:
        wait_for_start_time(self._order)
        try:
            stdout, out = os.pipe()
            stderr, err = os.pipe()
            driver = self._fork(lambda it: it.run(out, err), out, err)
        except OSError as error:
            raise LaunchError(f"cannot create a process for the container: {error}") from error
        os.close(out)
        os.close(err)
        return Launched(driver.pid, stdout, stderr, "", boottime())

    def _fork(self, work: Callable[[Driver], None], *descriptors: int) -> DriverProcess:
        def drive(shim: socket.socket) -> None:
            become_runtime_user(self._spec["runtime"]["ids"])
            work(Driver(self._order, ".", self._report, shim))

        self._driver = DriverProcess(drive, descriptors, self._loop, self._on_message)
        return self._driver

    def _on_message(self, message: str | list[str] | dict[str, Any]) -> None:
        if isinstance(message, dict):
            had_gap = self._report.has_log_gap
            self._report = Report(**message)
            if self._report.has_log_gap and not had_gap:
                self._capture.mark_gap(LOG_GAP)
                self._control.notify_listeners()
            if self._report.exit_code is not None and self._ended is None:
                self._ended = boottime()
            return
        text = message if isinstance(message, str) else "".join(f"{it}\n" for it in message)
        data = text.encode(errors="surrogateescape")
        # After the start, a message in stderr could split a secret that is being masked.
        if isinstance(message, list) or self._report.may_run or self._output_bytes:
            self._capture.note(data)
        else:
            self._capture.take(STDERR, data, is_searched=False)
        self._control.notify_listeners()

    def _take(self, stream: int, data: bytes) -> None:
        if stream == STDERR and not self._stderr and not (data := _without_warnings(data)):
            return
        super()._take(stream, data)
        self._output_bytes += len(data)
        if stream == STDERR:
            self._stderr = (self._stderr + data)[-_STDERR_BYTES:]

    def _enforce_limit(self, outcome: str, grace_seconds: float) -> None:
        if self._signalled_ms is None:
            self._begin_ending(outcome, grace_seconds)

    def _begin_ending(self, outcome: str, grace_seconds: float) -> None:
        if self._driver is None:
            super()._begin_ending(outcome, grace_seconds)
            return
        if self._signalled_ms is None:
            self._outcome = outcome
            self._signalled_ms = self._milliseconds(boottime())
        self._kill_at = min(self._kill_at, time.monotonic() + grace_seconds)
        self._driver.request_stop(grace_seconds)

    def _run_to_end(self) -> None:
        self._wait_for_driver()
        if not self._report.is_complete:
            self._replace_driver()
        self._drain_pipes()
        self._conclude()
        self._write_result()

    def _wait_for_driver(self) -> None:
        assert self._driver is not None
        patience_seconds = CALLS_TO_END * self._spec["runtime"]["call_seconds"]
        while not self._driver.has_exited:
            limit_at = self._limit_at() if self._kill_at == math.inf else None
            left = math.inf if limit_at is None else limit_at - boottime()
            if left <= 0:
                self._begin_ending("timed_out", self._order["kill_grace_seconds"])
            if time.monotonic() >= self._kill_at + patience_seconds:
                os.kill(self._driver.pid, signal.SIGKILL)
            if self._capture.glimpse():
                self._control.notify_listeners()
            self._loop.poll_once(min(left, _CHECK_SECONDS))
            self._note_sigterm()

    def _replace_driver(self) -> None:
        if self._report.exit_code is None:
            self._report = self._report._replace(
                lost="the process that supervises the container (croncord-driver) died",
                is_interrupted=self._signalled_ms is not None,
            )
        left = max(0.0, self._kill_at - time.monotonic())
        grace_seconds = min(left, self._order["kill_grace_seconds"])
        self._kill_at = time.monotonic() + grace_seconds
        try:
            self._fork(Driver.recover).request_stop(grace_seconds)
        except OSError as error:
            self._report = self._report._replace(runtime_error=f"cannot create a process: {error}")
        self._wait_for_driver()

    def _conclude(self) -> None:
        report = self._report
        cause = ""
        is_stopped = report.is_interrupted and self._signalled_ms is not None
        if not is_stopped and (cause := self._start_error()):
            self._outcome = "start_failed"
            self._capture.note(f"{cause}\n".encode())
        elif is_stopped or self._outcome == "limit_log":
            cause = report.lost
        elif report.limit:
            self._outcome = report.limit
            cause = _LIMIT_NOTES[report.limit].format(**self._order)
        elif report.lost or report.exit_code is None:
            self._outcome = "runner_killed"
            cause = report.lost or f"the container's exit code is unknown: {report.runtime_error}"
        else:
            self._outcome = "exited"
        if leftover := cleanup_note(self._order, report):  # a retry replaces the run's `detail`
            self._capture.note(f"{leftover}\n".encode())
        notes = (cause, leftover, report.note, LOG_GAP if report.has_log_gap else "")
        self._notes += [
            self._capture.masked(it.encode()).decode(errors="replace") for it in notes if it
        ]
        self._has_children = False

    def _start_error(self) -> str:
        if self._report.is_start_rejected:
            return (
                f"cannot start the container: {last_error(self._capture.masked(self._stderr))}. "
                "Check the job's working_directory, user, limits and container settings"
            )
        if self._output_bytes != len(self._stderr):
            return self._report.start_error
        stderr = _DIAGNOSTIC.sub(b"", self._stderr)
        if self._report.is_removed and self._report.exit_code != 0 and _REMOVED.match(stderr):
            return REMOVED_BEFORE_START
        return self._exec_error(stderr) if self._report.exit_code else self._report.start_error

    def _exec_error(self, stderr: bytes) -> str:
        """Recognize a log that has nothing but the error of executing the command."""
        program = self._report.program
        has_prelude = self._report.has_prelude
        advice = "Name a program of the image in the script's #! line or in container.command"
        if program != self._order["argv"][0]:
            advice = "Check the image's ENTRYPOINT and CMD, and container.args"
        failure = _INIT_FAILURE.fullmatch(stderr)
        if failure and has_prelude and program != "/bin/sh":
            program = "/bin/sh"
            advice = (
                "A shell is needed for long or multi-line variables, and for umask with Docker; "
                "use an image that has one"
            )
        elif has_prelude and self._report.exit_code in (126, 127):
            pattern = rb"(?:sh: .* %s: (.*)\n){1,2}" % re.escape(os.fsencode(program))
            failure = re.fullmatch(pattern, stderr)
        if not failure:
            return ""
        cause = failure[1].decode(errors="replace")
        return f"cannot start {program!r} in the image {self._spec['image']}: {cause}. {advice}"

    def _exit_fields(self) -> dict[str, Any]:
        # The runtime keeps no usage figures of an exited container.
        fields = result_fields(self._report) | {"cpu_seconds": None, "max_rss_bytes": None}
        if self._outcome == "start_failed":
            fields["started_ms"] = None
        elif self._outcome != "runner_killed":
            fields["exit_code"] = self._report.exit_code
        return fields


def _without_warnings(data: bytes) -> bytes:
    """Remove the leading lines that `create` printed too, which the log already has as notes."""
    # The file, because the driver's message may still be unread.
    warnings = (rundir.read_json(".", rundir.CONTAINER) or {}).get("warnings", ())
    known = {_TIME.sub("", it) for it in warnings}
    lines = data.splitlines(keepends=True)
    while lines and _TIME.sub("", lines[0].decode(errors="replace").rstrip("\n")) in known:
        del lines[0]
    return b"".join(lines)


def main() -> None:
    zygote.main(ContainerShim)

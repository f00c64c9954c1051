"""Starts `python ARGUMENTS` by forking a process that has already imported CronCord.

Imports are most of the CPU time that a test node or a CLI call ever uses. The forked process is
a real one, with its own PID, environment, signals and exit status. Where a fork would differ from
a new interpreter, `start` executes a new interpreter.
"""

import atexit
import gc
import importlib
import itertools
import json
import os
import pkgutil
import resource
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

import croncord
from tests import ROOT

_SERVER_COUNT = 3
"""Forks share a hash seed. Members need different ones, or replicated code could depend on it."""
_STARTUP_VARIABLES = ("PYTHON", "LD_", "LANG", "LC_", "TZ", "OPENSSL", "AIOHTTP")
"""Prefixes of the variables that are read before or during the imports."""
_MESSAGE_BYTES = 200_000

_context_of_servers = None
cpu_seconds = 0.0
"""Used by the forked processes that have ended. `os.times` does not count them as children."""


def enable() -> None:
    """Fork from now on, while this process has the context that it has now."""
    global _context_of_servers  # noqa: PLW0603 - one pool per process
    _context_of_servers = _context(os.environ)


def start(arguments, *, env=None, cwd=None, stdin=None, stdout=None, stderr=None):
    """Like `Popen([sys.executable, *arguments])`, for `-m` and `-c`. The streams are files."""
    arguments = [str(it) for it in arguments]
    environment = {name: str(it) for name, it in (os.environ if env is None else env).items()}
    directory = Path(cwd or Path.cwd())
    # `-m` and `-c` import from the working directory first.
    package = directory / "croncord" / "__init__.py"
    is_other_copy = package.exists() and not package.samefile(croncord.__file__)
    if is_other_copy or not _context(environment) == _context(os.environ) == _context_of_servers:
        command = [sys.executable, *arguments]
        streams = {"stdin": stdin, "stdout": stdout, "stderr": stderr}
        return subprocess.Popen(command, env=env, cwd=cwd, **streams)
    request = json.dumps([arguments, environment, str(directory)]).encode()
    streams = [n if it is None else it.fileno() for n, it in enumerate((stdin, stdout, stderr))]
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        socket.send_fds(next(_servers()), [request], [theirs.fileno(), *streams])
    return ForkedProcess(arguments, ours)


def run(arguments, *, stdin="", timeout=None, **options) -> subprocess.CompletedProcess:
    """Like `subprocess.run` with captured text. `stdin` is the text of the standard input."""
    with ExitStack() as stack:
        given, out, err = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
        given.write(stdin)
        given.seek(0)
        process = start(arguments, stdin=given, stdout=out, stderr=err, **options)
        try:
            process.wait(timeout)
        finally:
            process.kill()
            process.wait()
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(arguments, process.returncode, out.read(), err.read())


class ForkedProcess:
    """The part of `Popen` that tests use."""

    def __init__(self, arguments: list[str], reports: socket.socket) -> None:
        self.args = arguments
        self.returncode: int | None = None
        self._reports = reports
        self.pid: int = json.loads(reports.recv(100))

    def poll(self) -> int | None:
        return self._wait(0)

    def wait(self, timeout: float | None = None) -> int:
        if self._wait(timeout) is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # ended, and not yet reported
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _wait(self, seconds: float | None) -> int | None:
        global cpu_seconds  # noqa: PLW0603 - a total for this process
        if self.returncode is not None:
            return self.returncode
        reports = select.poll()
        reports.register(self._reports, select.POLLIN)
        if reports.poll(None if seconds is None else seconds * 1000):
            with self._reports:
                self.returncode, used = json.loads(self._reports.recv(100))
            cpu_seconds += used
        return self.returncode


def _context(environment) -> tuple:
    """Return what a new interpreter would inherit, and a fork cannot take over."""
    status = Path("/proc/thread-self/status").read_text().splitlines()
    return (
        {name: it for name, it in environment.items() if name.startswith(_STARTUP_VARIABLES)},
        [it for it in status if it.startswith(("Umask", "Uid", "Gid", "Groups", "CapEff"))],
        [Path("/proc/thread-self/ns", it).readlink() for it in ("net", "mnt", "uts", "user")],
        [resource.getrlimit(it) for it in (resource.RLIMIT_AS, resource.RLIMIT_FSIZE)],
    )


@cache
def _servers() -> Iterator[socket.socket]:
    """Start all servers together, so that a cluster's nodes do too. Yields them in turn."""
    servers = []
    for _ in range(_SERVER_COUNT):
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            server = subprocess.Popen([sys.executable, "-m", __name__], stdin=theirs, cwd=ROOT)
        atexit.register(server.wait)
        atexit.register(ours.close)
        servers.append(ours)
    return itertools.cycle(servers)


def _serve() -> list[str]:
    """Fork for each request until the test process ends. Returns only in a forked process."""
    gc.disable()
    for module in pkgutil.walk_packages(croncord.__path__, "croncord."):
        importlib.import_module(module.name)
    del sys.modules["croncord.__main__"], croncord.__main__  # or `runpy` warns
    gc.freeze()
    gc.enable()
    requests = socket.socket(fileno=0)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # leaves no zombies
    while True:
        request, descriptors, *_ = socket.recv_fds(requests, _MESSAGE_BYTES, 4)
        if not request:
            os._exit(0)
        if os.fork() == 0:
            break
        for it in descriptors:
            os.close(it)
    requests.detach()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    reports, *streams = descriptors
    if pid := os.fork():
        _report(pid, reports)
    for number, it in enumerate(streams):
        os.dup2(it, number)
    for it in descriptors:
        os.close(it)
    arguments, environment, directory = json.loads(request)
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)
    return arguments


def _report(pid: int, reports: int) -> None:
    """As the parent of a started process, send its PID and later its exit status."""
    try:
        os.write(reports, json.dumps(pid).encode())
        _, status, used = os.wait4(pid, 0)
        result = os.waitstatus_to_exitcode(status), used.ru_utime + used.ru_stime
        os.write(reports, json.dumps(result).encode())
    finally:
        os._exit(0)


def _run_program(arguments: list[str]) -> None:
    option, program, *rest = arguments
    sys.orig_argv = [sys.executable, *arguments]
    sys.argv = [option, *rest]
    sys.stdin = open(0, closefd=False)  # noqa: SIM115 - the server's was a socket
    if option == "-m":
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        exec(program, {"__name__": "__main__"})  # noqa: S102 - as `python -c` does


if __name__ == "__main__":
    _run_program(_serve())

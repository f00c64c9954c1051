"""Starts a shim for each run: the compiled shim for most scripts, otherwise the Python one.

The compiled shim handles scripts that need no setup beyond user, directory and umask. If it was not
built or fails on this host, the node logs why and uses the Python shim. The Python zygote is a
whole interpreter, so it starts only when it is needed.
"""

import asyncio
import contextlib
import fcntl
import itertools
import logging
import os
import platform
import subprocess
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

from croncord.node.process.forker import Declined, Forker, Meta
from croncord.node.process.shim_code import BASE_PYTHON, copy_code, python_forker
from croncord.node.shim.order import Order, head_bytes
from croncord.node.shim.spawn import is_plain, user_argument

log = logging.getLogger(__name__)

PROGRAM: Final = Path(__file__).parents[1] / "compiled" / f"zygote-{platform.machine()}"
"""Built by setup.py."""
REQUEST_BYTES: Final = 60_000
"""A larger environment is read from the launch spec file."""

Answer = Callable[[], Awaitable[Meta | None]]
"""Waits until a shim has started its script; see `Forker.answer`."""

_ZYGOTE: Final = "from croncord.node.shim.zygote import main; main()"
_USAGE_STATUS = 2
_GROUPS_MAX = 256


class Launcher:
    """Manages the zygote processes that fork shims."""

    def __init__(self, directory: Path | None = None) -> None:
        """`directory` holds the anonymous file with the shim's code; None for the temp directory."""
        self._directory = directory
        self._logged: set[str] = set()
        self._python: Forker | None = None
        self._is_python_expected = False
        self._compiled: Forker | None = None
        self._code: IO[bytes] | None = None
        self._latches = itertools.count()

    @property
    def pid(self) -> int:
        """The PID of the zygote that forks most shims; 0 if there is none."""
        return next((it.pid for it in (self._compiled, self._python) if it and it.pid), 0)

    @property
    def switch_program(self) -> str:
        """The value of `Order.switch_program`."""
        return str(PROGRAM) if self._compiled and not self._compiled.has_given_up else ""

    async def start(self) -> None:
        """Start the zygote that forks most shims, and log which that is. Raises OSError."""
        self._code = copy_code(self._directory)  # a thread could leave it open after a cancellation
        self._python = python_forker(self._code, _ZYGOTE)
        self._compiled = await _start_compiled(self._code)
        if self._compiled is None or self._is_python_expected:
            self._python.start()

    def expect_python_shims(self) -> None:
        """Start the Python zygote now, so that its first run does not wait for it."""
        if self._is_python_expected:
            return
        self._is_python_expected = True
        if self._python is not None:
            with contextlib.suppress(OSError):  # that run tries again, and reports the error
                self._python.start()

    def _log_fallback(self, reason: str) -> None:
        """Log each reason once: most of them apply to every run on this host."""
        if reason not in self._logged:
            self._logged.add(reason)
            log.warning(
                "the compiled shim (run supervisor) failed, so the affected runs use the Python shim: %s",
                reason,
            )

    def ask(self, directory: str, cgroup: str = "") -> Answer:
        """Request a Python shim, from the thread that wrote its directory."""
        assert self._python is not None, "it was started"
        return partial(self._python.answer, self._python.ask(directory, cgroup))

    @contextlib.contextmanager
    def ask_ahead(
        self, directory: str, cgroup: str, plan: Sequence[str]
    ) -> Iterator[Answer | None]:
        """Fork a compiled shim while its directory is being written; yield None if impossible.

        The shim waits for its latch, a lock on one byte of the code file, so it reads the directory
        only after this context exits or this process dies. Await the result even if the write
        failed.
        """
        compiled = self._compiled
        code = self._code
        latch = next(self._latches)
        if not plan or compiled is None or code is None or compiled.has_given_up:
            yield None
            return
        try:
            fcntl.lockf(code, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, latch)
        except OSError as error:
            self._log_fallback(f"the data directory does not support file locks ({error.strerror})")
            yield None
            return

        async def answer() -> Meta | None:
            try:
                return await compiled.answer(number)
            except Declined as error:
                if not compiled.has_given_up:  # giving up was already logged
                    where = " into a cgroup" if cgroup else ""
                    self._log_fallback(f"fork{where} failed ({error})")
            return await self.ask(directory, cgroup)()

        try:
            number = compiled.ask(directory, cgroup, str(latch), *plan)
            yield answer
        finally:
            if not code.closed:
                fcntl.lockf(code, fcntl.LOCK_UN, 1, latch)

    async def stop(self) -> None:
        """Stop the zygotes. Shims and scripts keep running."""
        forkers, self._compiled = (self._python, self._compiled), None
        for forker in filter(None, forkers):
            await forker.stop()
        if self._code is not None:
            self._code.close()


async def _start_compiled(code: IO[bytes]) -> Forker | None:
    if not PROGRAM.exists():
        log.info(
            "using the Python shim (run supervisor) because the compiled shim was not built for this platform"
        )
        return None
    command = [str(PROGRAM), str(code.fileno()), BASE_PYTHON]
    try:
        await asyncio.to_thread(_check_programs, BASE_PYTHON)
        compiled = Forker(command, [code.fileno()], is_optional=True)
        compiled.start()
    except OSError as error:
        log.warning(
            "using the Python shim (run supervisor) because the compiled shim cannot be used: %s",
            error,
        )
        return None
    log.info(
        "using the compiled shim (run supervisor); jobs with secrets, credentials, limits or log texts use the Python shim instead"
    )
    return compiled


def plan_of(order: Order, *, has_secrets: bool) -> tuple[str, ...]:
    """Encode a launch spec for the compiled shim; empty if that shim cannot handle it."""
    if has_secrets or order["log_texts"] or not is_plain(order):
        return ()
    head = head_bytes(order)
    timeout_seconds = -1 if order["timeout_seconds"] is None else order["timeout_seconds"]
    numbers = (order["not_before"], timeout_seconds, head, order["umask"], len(order["argv"]))
    plan = (
        order["directory"],
        order["script"],
        " ".join(map(str, (*numbers, user_argument(order)))),
        *order["argv"],
        "",
        *(f"{name}={value}" for name, value in order["environment"].items()),
    )
    has_few_groups = len(order["groups"]) <= _GROUPS_MAX
    return plan if has_few_groups and _can_be_sent(plan, order["environment"]) else ()


def _can_be_sent(plan: tuple[str, ...], environment: Mapping[str, Any]) -> bool:
    """Check that the plan fits and has no invalid values, which the Python shim must report."""
    text = "".join(plan)
    if "" in environment or "=" in "".join(environment) or "\0" in text:
        return False
    try:
        size = len(text.encode(errors="surrogateescape")) + len(plan)
    except UnicodeEncodeError:
        return False
    return size <= REQUEST_BYTES


def _check_programs(python: str) -> None:
    """Raise OSError unless the compiled shim runs here and can exec this Python."""
    status = subprocess.run([PROGRAM], check=False).returncode  # noqa: S603
    if status != _USAGE_STATUS:
        raise OSError(f"{PROGRAM} exited with code {status}")
    if not os.access(python, os.X_OK):
        raise OSError(f"{python} cannot be executed")

"""The real `FileCheck`: one `scan` process for each Unix user whose jobs wait for files."""

import asyncio
import logging
import os
import sys
from asyncio.subprocess import PIPE
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from croncord.node.process.job_users import JobUsers
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.file_checks import JobWatch, Listing

log = logging.getLogger(__name__)

LIFETIME_SECONDS: Final = 60.0
"""A process then takes no more requests: an idle node has none, and group changes take effect."""
_EXIT_SECONDS: Final = 1.0
_LINE_BYTES_MAX: Final = 512 * 1024 * 1024
_PROGRAM: Final = (
    "import sys; sys.path.append(sys.argv[1]); "
    "from croncord.node.files.scan import main; main(sys.argv[2:])"
)
_ROOT: Final = str(Path(__file__).parents[3])
_decode = msgspec.json.Decoder(list[tuple[int, list[Listing]]]).decode
_Answer = asyncio.Future[Sequence[Listing]]


class _Scanner:
    """One process and its unanswered requests. Those of one loop iteration form a batch."""

    def __init__(self, users: JobUsers, user: str, *, needs_own_user: bool) -> None:
        self._users = users
        self._unsent: list[tuple[int, JobWatch]] = []
        self._has_unsent = asyncio.Event()
        self._unanswered: dict[int, tuple[JobWatch, _Answer]] = {}
        self._numbers = count()
        self.is_open = True
        self.task = asyncio.create_task(self._run(user, needs_own_user=needs_own_user))
        self.task.add_done_callback(self._answer_the_rest)

    def check(self, watch: JobWatch) -> _Answer:
        number = next(self._numbers)
        answer = self.task.get_loop().create_future()
        self._unanswered[number] = watch, answer
        self._unsent.append((number, watch))
        self._has_unsent.set()
        return answer

    def _answer(self, number: int, listings: Sequence[Listing]) -> None:
        _, answer = self._unanswered.pop(number)
        if not answer.cancelled():
            answer.set_result(listings)

    def _answer_the_rest(self, task: asyncio.Task[str]) -> None:
        for number, (watch, answer) in list(self._unanswered.items()):
            if task.cancelled():
                answer.cancel()
            elif error := task.exception():
                if not answer.cancelled():
                    answer.set_exception(error)
            else:
                listing = Listing(status=task.result())
                self._answer(number, [listing for run in watch.runs for _ in run.queries])

    async def _run(self, user: str, *, needs_own_user: bool) -> str:
        """Serve requests, and return the status of those that got no answer."""
        try:
            account = await asyncio.to_thread(
                self._users.account, user, needs_own_user=needs_own_user
            )
            await self._serve(account.identity.ids)
        except StartRefused:
            return "user_refused"
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("cannot check files as %s: %s", user or "the job user", error)
        finally:
            self.is_open = False
        return "failed"

    async def _serve(self, ids: Sequence[int]) -> None:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-I", "-S", "-X", "utf8", "-c", _PROGRAM, _ROOT, *map(str, ids)),
            stdin=PIPE,
            stdout=PIPE,
            cwd="/",
            env={name: it for name, it in os.environ.items() if name == "LD_LIBRARY_PATH"},
            limit=_LINE_BYTES_MAX,
            start_new_session=True,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        writing = asyncio.create_task(self._write(process.stdin))
        try:
            async for line in process.stdout:
                for number, listings in _decode(line):
                    self._answer(number, listings)
            self.is_open = False
            if status := await process.wait():
                raise ChildProcessError(f"the checking process ended with status {status}")
        finally:
            writing.cancel()
            with suppress(ProcessLookupError, TimeoutError):  # a mount can delay even SIGKILL
                process.kill()
                await asyncio.wait_for(process.wait(), _EXIT_SECONDS)

    async def _write(self, stdin: asyncio.StreamWriter) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(LIFETIME_SECONDS):
                while True:
                    await self._has_unsent.wait()
                    self._send(stdin)
        self.is_open = False
        self._send(stdin)
        stdin.close()

    def _send(self, stdin: asyncio.StreamWriter) -> None:
        stdin.write(msgspec.json.encode(self._unsent) + b"\n")
        self._unsent.clear()
        self._has_unsent.clear()


class ScanProcesses:
    def __init__(self, users: JobUsers) -> None:
        self._users = users
        self._current: dict[tuple[str, bool], _Scanner] = {}
        self._tasks: set[asyncio.Task[str]] = set()

    def check(self, watch: JobWatch) -> _Answer:
        key = watch.user, watch.needs_own_user
        scanner = self._current.get(key)
        if scanner is None or not scanner.is_open:
            self._current = {user: it for user, it in self._current.items() if it.is_open}
            scanner = self._current[key] = _Scanner(
                self._users, watch.user, needs_own_user=watch.needs_own_user
            )
            self._tasks.add(scanner.task)
            scanner.task.add_done_callback(self._tasks.discard)
        return scanner.check(watch)

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

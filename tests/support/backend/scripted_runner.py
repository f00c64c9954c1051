"""Fake runner for tests and simulations, which starts no real processes.

`ScriptedMachine` holds the state that survives a daemon restart, like real shims and run
directories. `ScriptedRunner` lasts as long as one daemon process. Time advances only through the
injected clock.
"""

import asyncio
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path

import msgspec

from croncord.clock import Clock
from croncord.domain.runs.record import LogInfo, Run
from croncord.errors import Conflict, NotFound
from croncord.protocol.log_frames import END, STDOUT, encode_frame
from croncord.protocol.ports import (
    LaunchRequest,
    LogKey,
    Outcome,
    ProcessEnd,
    ScriptOutputs,
    UpstreamFiles,
)


class Play(msgspec.Struct, frozen=True, kw_only=True):
    """The behavior of a simulated script."""

    seconds: float = 0.0
    """Run time, unless the script is killed first."""
    exit_code: int = 0
    output: bytes = b""
    term_seconds: float | None = 0.0
    """Time to exit after SIGTERM. None means that the script ignores SIGTERM."""
    start_error: str = ""
    """If set, the script fails to start with this message."""


class Part:
    """One simulated attempt."""

    def __init__(self, request: LaunchRequest, play: Play, started_at: datetime) -> None:
        self.request = request
        self.play = play
        self.started_at = started_at
        self.signalled_at: datetime | None = None
        self.outcome: Outcome | None = None
        self.ended_at: datetime | None = None
        self.over = asyncio.Event()
        self.tasks: list[asyncio.Task[None]] = []


class ScriptedMachine:
    """Simulated host state that survives a daemon restart."""

    def __init__(self, clock: Clock, play: Callable[[LaunchRequest], Play]) -> None:
        self.clock = clock
        self._play = play
        self.parts: dict[LogKey, Part] = {}
        self.starts: list[LogKey] = []
        """Every actual start, in order. Tests use it to detect duplicate launches."""

    def reboot(self) -> None:
        """Simulate a power failure: all running attempts are lost."""
        for part in self.parts.values():
            self._finish(part, "lost")

    def running(self) -> list[LogKey]:
        return [key for key, part in self.parts.items() if not part.over.is_set()]

    def start(self, request: LaunchRequest) -> None:
        """Start the simulated script, at most once per attempt."""
        if request.key in self.parts:
            return
        play = self._play(request)
        part = self.parts[request.key] = Part(request, play, self.clock.now())
        if play.start_error:
            self._finish(part, "start_failed")
            return
        self.starts.append(request.key)
        self._after(part, play.seconds, "exited")
        if request.timeout_seconds is not None:
            self._after(part, request.timeout_seconds, "timed_out")

    def end(self, part: Part, grace_seconds: float, outcome: Outcome) -> None:
        """Simulate SIGTERM, then SIGKILL after the grace period."""
        if part.over.is_set() or part.outcome:
            return
        part.outcome = outcome
        part.signalled_at = self.clock.now()
        term_seconds = part.play.term_seconds
        takes = grace_seconds if term_seconds is None else min(term_seconds, grace_seconds)
        if takes <= 0:
            self._finish(part, outcome)
        else:
            self._after(part, takes, outcome)

    def _after(self, part: Part, seconds: float, outcome: Outcome) -> None:
        async def act() -> None:
            await self.clock.sleep(seconds)
            if outcome == "timed_out" and not part.outcome:
                self.end(part, part.request.kill_grace_seconds, outcome)
            elif outcome in ("exited", part.outcome):
                self._finish(part, part.outcome or outcome)

        part.tasks.append(asyncio.create_task(act()))

    def _finish(self, part: Part, outcome: Outcome) -> None:
        if part.over.is_set():
            return
        part.outcome = outcome
        part.ended_at = self.clock.now()
        part.over.set()
        own = asyncio.current_task()
        for task in part.tasks:
            if task is not own:
                task.cancel()


class ScriptedRunner:
    """The runner of one daemon process on a `ScriptedMachine`."""

    def __init__(self, machine: ScriptedMachine, logs: ScriptOutputs) -> None:
        self._machine = machine
        self._logs = logs

    async def start(self) -> Sequence[LogKey]:
        """Return the attempts from before a restart."""
        return sorted(self._machine.parts)

    async def launch(self, request: LaunchRequest) -> None:
        await self._machine.clock.sleep(request.not_before - self._machine.clock.monotonic())
        self._machine.start(request)

    async def fetch_files(self, key: LogKey, before: Sequence[Run]) -> UpstreamFiles:
        """Raise NotFound, because simulated scripts have no artifacts."""
        names = ", ".join(run.job for run in before)
        raise NotFound(f"no node has the artifacts of {names} for run {key.run_id}")

    async def fetch_input_files(self, key: LogKey, run: Run) -> Path:
        """Raise NotFound, because simulated scripts have no input files."""
        raise NotFound(f"no node has the input files of run {run.id} for run {key.run_id}")

    async def wait(self, key: LogKey) -> ProcessEnd:
        """Wait for the simulated script to finish. Raises NotFound."""
        part = self._part(key)
        await part.over.wait()
        info = await self._store_log(part)
        outcome = part.outcome or "lost"
        was_started = outcome != "start_failed"
        return ProcessEnd(
            key=key,
            outcome=outcome,
            started_at=part.started_at if was_started else None,
            finished_at=part.ended_at or part.started_at,
            exit_code=part.play.exit_code if outcome == "exited" else None,
            signal=15 if outcome in ("killed", "timed_out") else None,
            cpu_seconds=0.0 if was_started else None,
            max_rss_bytes=0 if was_started else None,
            signalled_at=part.signalled_at,
            detail=part.play.start_error,
            log=info,
            excerpt=part.play.output.decode(errors="replace").rstrip("\n"),
        )

    def is_alive(self, key: LogKey) -> bool:
        part = self._machine.parts.get(key)
        return part is not None and not part.over.is_set()

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """Kill the simulated script. Raises NotFound."""
        self._machine.end(self._part(key), grace_seconds, "killed")

    async def forget(self, *keys: LogKey) -> None:
        """Remove finished attempts. Raises Conflict if one is still running."""
        parts = self._machine.parts
        running = [key for key in keys if key in parts and not parts[key].over.is_set()]
        for key in set(keys) - set(running):
            parts.pop(key, None)
        if running:
            raise Conflict(f"these runs have not finished: {running}")

    async def stop(self) -> None:
        """Do nothing: simulated scripts continue to run."""

    def _part(self, key: LogKey) -> Part:
        part = self._machine.parts.get(key)
        if part is None:
            raise NotFound(f"attempt {key.attempt} of run {key.run_id} was not found on this node")
        return part

    async def _store_log(self, part: Part) -> LogInfo:
        key = part.request.key
        frames = encode_frame(STDOUT, part.play.output, 0) if part.play.output else b""
        held = await self._logs.open(key, started_at=part.started_at)
        await self._logs.append(key, held, (frames + encode_frame(END, b"{}", 0))[held:])
        return await self._logs.close(key)

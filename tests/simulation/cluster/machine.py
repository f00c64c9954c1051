"""Machines of the simulation: what outlives a daemon, and the witness of what really ran.

`Machine.started` is written by the scripts, so to speak, never by CronCord: every process that
began, where and when, and how it ended. `tests/simulation/contracts` compares these parts with the
real ones.
"""

import asyncio
import hashlib
import signal
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from croncord.domain.runs.record import LogInfo, Messages
from croncord.errors import Conflict, NotFound, StoreError
from croncord.node.agent.journal import Note
from croncord.protocol.ports import LaunchRequest, LogKey, ProcessEnd

UNFLUSHED_SECONDS = 5.0
"""So long the directory of a run, its result and its removal are in memory only."""
LOG_SECONDS = 0.05
"""A result waits at most so long for its log to be stored."""


@dataclass
class Witness:
    """One process: what its script saw, in true time."""

    key: LogKey
    node: str
    job_id: str
    nominal: str
    trigger: str
    fence: int
    shard: tuple[int, int]
    began: float
    clock: datetime
    """What its machine's clock said then."""
    environment: Mapping[str, str]
    outputs: dict[str, str] = field(default_factory=dict)
    """The outputs that the script printed just before it exited."""
    items: tuple[str, ...] = ()
    """The values of its `::item` lines."""
    ended: float | None = None
    how: str = ""
    """`exited 0`, `killed`, `timed_out`, `node_stopped`, `power`; empty while it runs."""
    is_forgotten: bool = False
    """Whether its machine lost its disk before it had told of the end."""


@dataclass
class Part:
    """What the shim knows of one attempt."""

    request: LaunchRequest
    over: asyncio.Event
    ordered: float
    """When its directory was made, in true time."""
    is_taken: bool = False
    """Whether its shim runs, so that a restart of the daemon no longer cancels it."""
    concluded: float | None = None
    """When its result was written, in true time."""
    is_synced: bool = False
    has_rebooted: bool = False
    witness: Witness | None = None
    started_at: datetime | None = None
    ended_at: datetime | None = None
    signalled_at: datetime | None = None
    outcome: str = ""
    exit_code: int | None = None
    signal: int | None = None


class Script:
    """A simulated script: `play SECONDS FAIL_PERCENT TERM_SECONDS [OUTPUT...]`.

    The run ID and attempt decide whether it fails. Each OUTPUT is the name of an output, in which
    `{node}` stands for the node. Its value identifies the attempt.
    """

    items: tuple[str, ...] = ()

    def __init__(self, request: LaunchRequest) -> None:
        words = request.script.decode().split()
        self.seconds = float(words[1])
        chance = hashlib.blake2b(f"{request.key}".encode(), digest_size=2).digest()
        self.exit_code = 3 if int.from_bytes(chance) % 100 < int(words[2]) else 0
        self.term_seconds = float(words[3])
        node, key = request.environment["CRONCORD_NODE"], request.key
        self.outputs = {name.format(node=node): f"{key.run_id}/{key.attempt}" for name in words[4:]}


class Machine:
    """A host. Scripts run on it whatever becomes of the daemon; a power cut ends them all."""

    def __init__(self, name: str, world) -> None:
        self.name = name
        self._world = world
        self.parts: dict[LogKey, Part] = {}
        self._removed: deque[tuple[float, LogKey, Part]] = deque()
        """The latest removals, which a power cut undoes."""
        self._moved_aside: list[Part] = []
        """They may still run, but no daemon finds them."""
        self.notes: dict[LogKey, str] = {}
        """What the agent's journal holds on disk."""
        self.noted_in: dict[LogKey, str] = {}
        """Which boot each note was made in."""
        self.has_whole_notes = False
        self.script_type = Script
        self.lost_log_seconds = 5.0
        """In place of `LOG_SECONDS` after a reboot, so that the leader may plan before the result."""
        self._starts = 1

    @property
    def boot(self) -> str:
        """Name of its last start, as Linux gives one."""
        return f"{self.name} {self._starts}"

    def now(self) -> datetime:
        """The machine's clock, which the daemon shares."""
        return self._world.clock_of(self.name)

    def script_seconds(self) -> dict[str, float]:
        """For how long each running script has run."""
        return {
            key.run_id: self._world.time - part.witness.began
            for key, part in self.parts.items()
            if part.witness is not None and not part.over.is_set()
        }

    def order(self, request: LaunchRequest, seconds: float, early_seconds: float = 0.0) -> Part:
        """Make a directory. A shim takes it after `seconds`, and waits `early_seconds` more."""
        part = self.parts.get(request.key)
        if part is None:
            part = self.parts[request.key] = Part(request, asyncio.Event(), self._world.time)
            self._world.later(seconds, self._take, part, early_seconds)
        return part

    def take_orders(self) -> None:
        """Drop the orders that no shim has taken; from now on none will."""
        for key in [key for key, part in self.parts.items() if not part.is_taken]:
            self.parts.pop(key).over.set()

    def date_lost_runs(self) -> None:
        """A daemon cannot know when the power failed, so it writes the time at which it looks."""
        for part in self.parts.values():
            if part.over.is_set() and part.ended_at is None:
                part.ended_at, part.concluded = self.now(), self._world.time

    def _take(self, part: Part, early_seconds: float) -> None:
        if part.over.is_set():
            return
        part.is_taken = True
        if early_seconds:
            self._world.later(early_seconds, self._start, part)
        else:
            self._start(part)

    def _start(self, part: Part) -> None:
        if part.over.is_set():
            return
        request = part.request
        key, said = request.key, request.environment
        part.witness = Witness(
            key=key,
            node=self.name,
            job_id=said["CRONCORD_JOB_ID"],
            nominal=said["CRONCORD_NOMINAL_TIME"],
            trigger=said["CRONCORD_TRIGGER"],
            fence=int(said["CRONCORD_FENCE"]),
            shard=(int(said["CRONCORD_SHARD_INDEX"]), int(said["CRONCORD_SHARD_COUNT"])),
            began=self._world.time,
            clock=self.now(),
            environment=said,
            is_forgotten=any(it is part for it in self._moved_aside),
        )
        part.started_at = self.now()
        self._world.began(part.witness)
        script = self.script_type(request)
        self._world.later(script.seconds, self._exit, part, script)
        if request.timeout_seconds is not None:
            self._world.later(request.timeout_seconds, self._time_out, part)

    def _exit(self, part: Part, script: Script) -> None:
        if not part.over.is_set() and not part.outcome:
            part.exit_code, part.witness.outputs = script.exit_code, script.outputs
            part.witness.items = script.items
            self._finish(part, "exited", f"exited {script.exit_code}")

    def _time_out(self, part: Part) -> None:
        self.end(part, part.request.kill_grace_seconds, "timed_out")

    def end(self, part: Part, grace_seconds: float, outcome: str) -> None:
        """TERM, then KILL after the grace. A second call can only shorten the grace."""
        if part.over.is_set():
            return
        if not part.outcome:
            part.outcome, part.signalled_at = outcome, self.now()
        if part.witness is None:
            self._finish(part, part.outcome, part.outcome)
            return
        term_seconds = self.script_type(part.request).term_seconds
        number = signal.SIGTERM if term_seconds <= grace_seconds else signal.SIGKILL
        self._world.later(min(term_seconds, grace_seconds), self._die, part, number)

    def _die(self, part: Part, number: int) -> None:
        if not part.over.is_set():
            part.signal = int(number)
            self._finish(part, part.outcome, part.outcome)

    def _finish(self, part: Part, outcome: str, how: str) -> None:
        if part.over.is_set():
            return
        part.outcome, part.ended_at, part.concluded = outcome, self.now(), self._world.time
        if part.witness is not None:
            part.witness.ended, part.witness.how = self._world.time, how
        part.over.set()

    def power_cut(self) -> None:
        """Everything on the machine stops at once; it starts anew."""
        self._starts += 1
        self.take_orders()
        self.has_whole_notes = False
        for part in self._moved_aside:
            self._finish(part, "lost", "power")
        self._moved_aside.clear()
        unflushed = self._world.time - UNFLUSHED_SECONDS
        self.parts = {key: part for at, key, part in self._removed if at > unflushed} | self.parts
        self._removed.clear()
        for key, part in list(self.parts.items()):
            if not part.is_synced:
                self._lose_unflushed(key, part, unflushed)

    def _lose_unflushed(self, key: LogKey, part: Part, unflushed: float) -> None:
        self._finish(part, "lost", "power")
        part.has_rebooted = True
        if part.ordered > unflushed:
            del self.parts[key]
            self._disown(part)
        elif part.concluded is not None and part.concluded > unflushed:
            if part.outcome != "lost":
                self._disown(part)
            part.outcome = "lost"
            part.ended_at = part.concluded = part.signalled_at = None
            part.exit_code = part.signal = None

    def move_aside(self, keys: Sequence[LogKey]) -> None:
        """Move directories where no daemon looks. That does not stop their scripts."""
        for part in map(self.parts.pop, keys):
            self._disown(part)
            self._moved_aside.append(part)
        self._removed.clear()

    @staticmethod
    def _disown(part: Part) -> None:
        if part.witness is not None:
            part.witness.is_forgotten = True

    def wipe(self) -> None:
        """A new disk."""
        self._removed.clear()
        self.power_cut()
        for part in self.parts.values():
            self._disown(part)
        self.parts.clear()
        self.notes.clear()

    def forget(self, keys: Sequence[LogKey]) -> None:
        parts, now = self.parts, self._world.time
        while self._removed and self._removed[0][0] <= now - UNFLUSHED_SECONDS:
            self._removed.popleft()
        running = [key for key in keys if key in parts and not parts[key].over.is_set()]
        for key in keys:
            if key in parts and key not in running:
                self._removed.append((now, key, parts.pop(key)))
        if running:
            raise Conflict(f"these have not ended: {running}")


class SimulatedRunner:
    """Port `Runner`: one life of a daemon's runner on a machine."""

    def __init__(self, machine: Machine, rng) -> None:
        self._machine = machine
        self._rng = rng

    async def start(self) -> Sequence[LogKey]:
        self._machine.take_orders()
        self._machine.date_lost_runs()
        return sorted(self._machine.parts)

    async def launch(self, request: LaunchRequest) -> None:
        # Known at once, as the real one does it: a kill that comes now waits for the shim.
        early_seconds = max(0.0, request.not_before - asyncio.get_running_loop().time())
        self._machine.order(request, self._rng.uniform(0, 0.06), early_seconds)
        await asyncio.sleep(early_seconds + 0.06)

    async def fetch_files(self, key, before):
        raise NotFound(f"scripts of the simulation leave no files: {key}, {before}")

    async def fetch_input_files(self, key, run):
        raise NotFound(f"scripts of the simulation read no files: {key}, {run}")

    async def wait(self, key: LogKey) -> ProcessEnd:
        part = self._part(key)
        await part.over.wait()
        most_seconds = self._machine.lost_log_seconds if part.outcome == "lost" else LOG_SECONDS
        await asyncio.sleep(self._rng.uniform(0, most_seconds))
        printed = part.witness if part.outcome == "exited" else None
        return ProcessEnd(
            key=key,
            outcome=part.outcome,
            started_at=part.started_at,
            finished_at=part.ended_at,
            exit_code=part.exit_code,
            signal=part.signal,
            signalled_at=part.signalled_at,
            messages=Messages(
                outputs=printed.outputs if printed else {},
                items=printed.items if printed else (),
            ),
            log=LogInfo(complete=True),  # simulated scripts have no logs
            is_host_shutdown=part.has_rebooted,
        )

    def is_alive(self, key: LogKey) -> bool:
        part = self._machine.parts.get(key)
        return part is not None and not part.over.is_set()

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        await self._end(key, grace_seconds, "killed")

    async def terminate(self, key: LogKey, *, grace_seconds: int) -> None:
        await self._end(key, grace_seconds, "node_stopped")

    async def _end(self, key: LogKey, grace_seconds: int, outcome: str) -> None:
        part = self._part(key)
        while not part.is_taken and not part.over.is_set():
            await asyncio.sleep(0.02)
        self._machine.end(part, grace_seconds, outcome)

    async def forget(self, *keys: LogKey) -> None:
        self._machine.forget(keys)

    async def stop(self) -> None:
        """Scripts go on."""

    def _part(self, key: LogKey) -> Part:
        part = self._machine.parts.get(key)
        if part is None:
            raise NotFound("this machine does not know the attempt")
        return part


class SimulatedJournal:
    """Port `AgentJournal`: what is synced survives, what was taken away may come back."""

    def __init__(self, machine: Machine, rng) -> None:
        self._machine = machine
        self._disk = machine.notes
        self._rng = rng
        self._notes = dict(machine.notes)
        self._forgotten: set[LogKey] = set()
        self.broken = False

    @property
    def is_whole(self) -> bool:
        return self._machine.has_whole_notes

    async def make_whole(self, unknown: Sequence[LogKey]) -> None:
        await self.write(Note.UNKNOWN, unknown)
        self._machine.has_whole_notes = True

    def note(self, key: LogKey) -> str | None:
        return self._notes.get(key)

    def is_of_this_boot(self, key: LogKey) -> bool:
        return key not in self._notes or self._machine.noted_in.get(key) == self._machine.boot

    def keys(self) -> list[LogKey]:
        return list(self._notes)

    async def write(self, note, keys: Sequence[LogKey]) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.02))
        if self.broken:
            raise StoreError("no room")
        for key in self._forgotten:
            self._disk.pop(key, None)
        self._forgotten.clear()
        self._disk.update(dict.fromkeys(keys, note))
        self._machine.noted_in.update(dict.fromkeys(keys, self._machine.boot))
        await asyncio.sleep(self._rng.uniform(0, 0.005))
        self._notes.update(dict.fromkeys(keys, note))

    async def forget(self, keys) -> None:
        for key in keys:
            if self._notes.pop(key, None) is not None:
                self._forgotten.add(key)


class SkewedClock:
    """Port `MachineClock`: true time, off by what the world says for this machine."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def now(self) -> datetime:
        return self._machine.now()

    def monotonic(self) -> float:
        return asyncio.get_running_loop().time()

    def boottime(self) -> float:
        return self.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(max(0.0, seconds))


def later_than(start: datetime, seconds: float) -> datetime:
    """An instant of the simulation, in whole milliseconds."""
    return start + timedelta(milliseconds=int(seconds * 1000))

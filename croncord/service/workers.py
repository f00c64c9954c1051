"""What a member does for the workers that are connected to it.

It tells each what concerns its runs, proposes on its behalf, takes its outputs into the store, and passes
on how its machine is doing with its own report.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain.run import Run, milliseconds
from croncord.errors import Conflict, CronCordError, Forbidden, Malformed, NoLeader
from croncord.ports import LogChunk, LogKey, RunLogs
from croncord.state.commands import (
    AnyCommand,
    ClaimRuns,
    FinishRuns,
    PutNode,
    ReconnectRuns,
    ReportKill,
    decode_command,
)
from croncord.state.port import Replica
from croncord.state.state import Outcome
from croncord.state.worker_orders import OrderBook, addresses_of, is_worker
from croncord.vitals import Vitals
from croncord.worker_messages import (
    Answer,
    AppendOutput,
    Asked,
    Attach,
    CatchUp,
    CloseOutput,
    Decided,
    DeleteOutput,
    Dismissed,
    OpenOutput,
    Pieces,
    Propose,
    Question,
    ReadOutput,
    Report,
    Told,
    failure_of,
)

RETRY_SECONDS: Final = 0.5
TOGETHER_SECONDS: Final = 0.01
"""Changes that follow each other so closely go into the same orders."""
PIECES_BYTES: Final = 256 * 1024

_OF_OWN_RUNS = ClaimRuns | FinishRuns | ReportKill

Tell = Callable[[Told], Awaitable[None]]


class WorkerDesk:
    """What all connected workers share."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        logs: RunLogs,
        clock: Clock,
        ended_run: Callable[[str], Run | None],
        leader_now: Callable[[], datetime],
    ) -> None:
        """`ended_run` finds a row of the ledger, `leader_now` tells the time that counts."""
        self.name = name
        self.replica = replica
        self.logs = logs
        self.clock = clock
        self.ended_run = ended_run
        self.leader_now = leader_now
        self.feeding: dict[LogKey, ConnectedWorker] = {}
        """Outputs that workers hand over now, and over which connection."""
        self._vitals: dict[str, Vitals] = {}
        self._members: tuple[int, dict[str, str]] = (0, {})

    def note(self, vitals: Vitals) -> None:
        """Take how a worker is doing."""
        self._vitals[vitals.name] = vitals

    def _take_vitals(self) -> tuple[Vitals, ...]:
        """Return what workers have reported since this was asked last."""
        taken, self._vitals = self._vitals, {}
        return tuple(taken.values())

    def added_to(self, measure: Callable[[int, int], Vitals]) -> Callable[[int, int], Vitals]:
        """Return a measurement of this node that has the workers' reports with it."""

        def with_workers(running_runs: int, applied_index: int) -> Vitals:
            own = measure(running_runs, applied_index)
            return msgspec.structs.replace(own, workers=self._take_vitals())

        return with_workers

    def members(self) -> dict[str, str]:
        """Return the members' addresses, worked out once for all workers."""
        nodes = self.replica.state.nodes
        if self._members[0] != nodes.digest:
            self._members = nodes.digest, addresses_of(self.replica.state)
        return self._members[1]


class ConnectedWorker:
    """One connection."""

    def __init__(
        self, desk: WorkerDesk, greeting: Attach, tell: Tell, certificate_end: datetime | None
    ) -> None:
        """`certificate_end` is when the certificate ends that it showed.

        Raises Conflict when another cluster let the worker in.
        """
        cluster_id = desk.replica.state.cluster_id
        if greeting.cluster_id != cluster_id:
            raise Conflict(
                f"cluster ID mismatch: {desk.name} belongs to cluster "
                f"{cluster_id or '(not joined yet)'}, but {greeting.name} belongs to cluster "
                f"{greeting.cluster_id}",
                hint=f"To add {greeting.name} to this cluster, move its data directory away and "
                "join the node again.",
            )
        self._certificate_end = certificate_end
        self._desk = desk
        self._greeting = greeting
        self._name = greeting.name
        self._tell = tell
        self._book = OrderBook(greeting.name, greeting.in_hand, desk.ended_run)
        self._telling = asyncio.Lock()
        self._is_up_to_date = False
        """Whether this member has caught up since the worker came: before, its copy may be old."""

    async def run(self) -> None:
        """Tell orders until the worker is removed; cancel to stop."""
        if not self._greeting.wants_orders:
            return
        news = asyncio.Event()
        replica = self._desk.replica

        def note(_: int, command: AnyCommand, __: Outcome) -> None:
            if self._concerns(command):
                news.set()

        stops = (
            replica.subscribe(note),
            replica.on_restored(news.set),
        )
        try:
            while not self._is_up_to_date:
                try:
                    await self._catch_up()
                except CronCordError:  # nobody leads: what the worker has goes on to count
                    await self._desk.clock.sleep(RETRY_SECONDS)
            while not self._is_dismissed():
                news.clear()
                await self._tell_news()
                await news.wait()
                await self._desk.clock.sleep(TOGETHER_SECONDS)
            await self._tell(Dismissed())
        finally:
            for stop in stops:
                stop()

    def _concerns(self, command: AnyCommand) -> bool:
        """Whether the command may change the worker's orders.

        What another node says of its own runs does not, unless a run here waits for them. Each of many
        nodes says it at the instant of a job that runs on all.
        """
        is_of_others = isinstance(command, _OF_OWN_RUNS) and command.node != self._name
        return not is_of_others or self._book.holds_back

    def leave(self) -> None:
        """Note that the connection is gone: nobody feeds its outputs at present."""
        for key in [key for key, by in self._desk.feeding.items() if by is self]:
            del self._desk.feeding[key]
            self._desk.logs.rest(key)

    async def _catch_up(self) -> None:
        await self._desk.replica.barrier()
        self._is_up_to_date = True
        await self._tell_news()

    async def _tell_news(self) -> None:
        async with self._telling:
            if not self._is_up_to_date or self._is_dismissed():
                return
            orders = self._book.news(self._desk.replica.state, self._desk.members())
            if orders is not None:
                await self._tell(orders)

    def _is_dismissed(self) -> bool:
        """Whether the name is nobody's any more, or another machine's."""
        state = self._desk.replica.state
        node = state.nodes.get(self._name)
        if node is None or not is_worker(node):
            return True
        return node.disk not in {"", self._greeting.disk}

    async def answer(self, asked: Asked) -> Answer:
        """Do what the worker asks for."""
        try:
            value = await self._do(asked.question)
        except CronCordError as error:
            return Answer(number=asked.number, failure=failure_of(error))
        return Answer(number=asked.number, value=msgspec.Raw(msgspec.msgpack.encode(value)))

    async def _do(self, question: Question) -> object:
        match question:
            case Report():
                if question.vitals.name != self._name:
                    raise Forbidden(
                        f"worker {self._name} is not allowed to report status for "
                        f"{question.vitals.name}"
                    )
                self._desk.note(
                    msgspec.structs.replace(
                        question.vitals,
                        member=self._desk.name,
                        certificate_expires_at=self._certificate_end,
                    )
                )
                if not self._desk.replica.status().has_quorum:
                    raise NoLeader(f"{self._desk.name} cannot reach a leader")
                return milliseconds(self._desk.leader_now())
            case Propose():
                return await self._propose(question.command)
            case CatchUp():
                if self._greeting.wants_orders:
                    await self._catch_up()
                    if self._is_dismissed():  # what it knows is not true any more
                        raise Forbidden(f"{self._name} is no longer in the cluster")
                return None
            case _:
                return await self._do_with_output(question)

    async def _propose(self, data: bytes) -> Decided:
        try:
            command = decode_command(data)
        except ValueError as error:
            raise Malformed(f"invalid command: {error}") from error
        if not _may_say(command, self._name):
            raise Forbidden(
                f"worker {self._name} is not allowed to submit the command {type(command).__name__}"
            )
        outcome = await self._desk.replica.propose(command)
        await self._tell_news()
        refusal = outcome.refusal
        return Decided() if refusal is None else Decided(refusal.code, refusal.message)

    async def _do_with_output(self, question: Question) -> object:
        logs = self._desk.logs
        match question:
            case OpenOutput():
                end = await logs.open(question.key, started_at=question.started_at)
                self._desk.feeding[question.key] = self
                return end
            case AppendOutput():
                return await logs.append(question.key, question.offset, question.frames)
            case CloseOutput():
                info = await logs.close(question.key)
                self._desk.feeding.pop(question.key, None)
                return info
            case DeleteOutput():
                await logs.delete(question.keys)
                return None
            case ReadOutput():
                return await self._read(question)
        raise Malformed(
            f"{type(question).__name__} is only valid as the first message of a connection"
        )

    async def _read(self, question: ReadOutput) -> Pieces:
        chunks: list[LogChunk] = []
        size = 0
        found = self._desk.logs.read(question.key, holders=question.holders, offset=question.offset)
        async for chunk in found:
            chunks.append(chunk)
            size += len(chunk.data)
            if size >= PIECES_BYTES:
                break
        return Pieces(tuple(chunks))


def _may_say(command: AnyCommand, name: str) -> bool:
    """Whether a command is about the worker that proposes it."""
    if isinstance(command, PutNode):
        return command.node.name == name and is_worker(command.node)
    about_runs = ClaimRuns | ReconnectRuns | FinishRuns | ReportKill
    return isinstance(command, about_runs) and command.node == name

"""The member side of worker connections.

A member sends each worker the updates for its runs, proposes commands on its behalf, stores its
logs, and forwards its status reports with the member's own.
"""

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from datetime import datetime
from functools import partial
from typing import Final, Protocol, TypeVar

import msgspec

from croncord import __version__
from croncord.clock import Clock, to_milliseconds
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.domain.runs.record import Run, milliseconds
from croncord.errors import Conflict, CronCordError, Malformed, NoLeader, Unreachable
from croncord.protocol.file_checks import JobWatch
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from croncord.protocol.ports import LogKey, RunLogs, Vault
from croncord.protocol.secret_checks import WORKER_SECONDS
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import (
    KEY_BYTES,
    Answer,
    AskHost,
    Attach,
    CatchUp,
    CheckSecret,
    Decided,
    Dismissed,
    FileWatches,
    HostAnswered,
    MemberMessage,
    NumberedRequest,
    Orders,
    Propose,
    RenewKey,
    Report,
    SecretChecked,
    WorkerRequest,
    failure_of,
    masked,
)
from croncord.scheduler.file_watches import WatchFeed
from croncord.service.cluster.worker_access import Peer, WorkerAccess
from croncord.service.cluster.worker_keys import WorkerKeys
from croncord.service.cluster.worker_logs import LogRequests
from croncord.service.cluster.worker_permissions import own_command, own_reports, own_vitals
from croncord.service.cluster.worker_queues import (
    CLAIMS,
    LOGS,
    RESULTS,
    BacklogTurns,
    RequestQueue,
    StartBurst,
)
from croncord.service.cluster.worker_refusals import RefusedWorkers
from croncord.service.cluster.worker_reports import ReportFilter
from croncord.service.cluster.worker_token import without_reserved_labels
from croncord.service.cluster.worker_values import TEXT_CHARACTERS_MAX
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.python_shims import PythonShimTargets
from croncord.state.cluster.worker_orders import OrderChanges, OrderTracker, addresses_of
from croncord.state.command import Command
from croncord.state.commands import decode_command
from croncord.state.delegations.reports import ReportRuns
from croncord.state.port import Replica
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.results import FinishRuns
from croncord.state.state import ClusterState

RETRY_SECONDS: Final = 0.5
BATCH_SECONDS: Final = 0.01
"""Changes within this interval are batched into one `Orders` message."""
REPLY_SECONDS: Final = 0.05
"""Heartbeats within this time share one reading of the Raft status and the leader's clock."""
PROBLEM_CHARACTERS_MAX: Final = 1000

_Reply = TypeVar("_Reply", SecretChecked, HostAnswered)
SendMessage = Callable[[MemberMessage], Awaitable[None]]


class SessionCipher(Protocol):
    """Re-encrypts secrets for one worker process."""

    def for_worker(self, orders: Orders, state: ClusterState) -> Orders:
        """Return the orders with only the secrets of the worker's own runs, readable by it."""

    def from_worker(self, command: FinishRuns) -> FinishRuns:
        """Return the results with their encrypted outputs under the cluster secret."""


class AccessEnded(Exception):
    """The connection's credential or process is no longer valid, so it must be closed."""


class WorkerSessions:
    """State and dependencies shared by all worker connections."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        logs: RunLogs,
        clock: Clock,
        ended_run: Callable[[str], Run | None],
        leader_now: Callable[[], datetime],
        vault: Vault,
        cipher: Callable[[Vault, bytes], SessionCipher],
        cluster_secrets: Sequence[bytes],
    ) -> None:
        """`ended_run` looks up a run in the run history, and `leader_now` is the leader's clock.

        `cipher` is called with the vault and a session key. `cluster_secrets` lists all accepted
        secrets, the current one first.
        """
        self.name = name
        self.replica = replica
        self.logs = logs
        self.clock = clock
        self.ended_run = ended_run
        self._leader_now = leader_now
        self._replied_at = -math.inf
        self._replied_ms = 0
        self.keys = WorkerKeys(replica, vault, self.now)
        self.cipher = partial(cipher, vault)
        self.cluster_secrets = cluster_secrets
        self.refused = RefusedWorkers(replica, clock)
        self.uploads: dict[LogKey, LogRequests] = {}
        """Logs that workers are currently uploading, and the connection of each."""
        self.reporting: dict[str, ConnectedWorker] = {}
        """The connection on which each worker sends its status reports."""
        self._vitals: dict[str, Vitals] = {}
        self._members: tuple[int, dict[str, str]] = (0, {})
        self.watches = WatchFeed(replica, clock)
        self.changes = OrderChanges()
        self.python_shims = PythonShimTargets()
        self.news: dict[OrderTracker, asyncio.Event] = {}
        burst = StartBurst(replica, clock, self.now)
        self.log_queue = RequestQueue(LOGS, clock, burst.is_active)
        self._backlogs = BacklogTurns(replica, clock, burst.is_active)
        self._command_queues: dict[type[Command], RequestQueue] = {
            **dict.fromkeys((ClaimRuns, ReportRuns), RequestQueue(CLAIMS, clock, lambda: False)),
            FinishRuns: RequestQueue(RESULTS, clock, burst.is_active),
        }
        replica.subscribe(self._wake_connections)
        replica.on_restored(self._wake_connections)

    def queue_for(self, name: str, command: Command) -> AbstractAsyncContextManager[None]:
        if isinstance(command, ReportRuns):
            batches = [it.entries for it in command.reports if it.entries]
            if batches and all(it[0].is_overdue(self.now()) for it in batches):
                return self._backlogs.turn(name, sum(map(len, batches)))
        return self._command_queues.get(type(command), nullcontext())

    def _wake_connections(self, *_: object) -> None:
        state = self.replica.state
        concerned = self.changes.take(state, self.members())
        if self.python_shims.update(state):
            untold = (it for it in self.news if not it.expects_python_shim)
            concerned.update(it for it in untold if self.python_shims.include(state, it.name))
        for tracker in concerned:
            self.news[tracker].set()

    def now(self) -> datetime:
        """Return the leader's time."""
        return to_milliseconds(self._leader_now())

    def heartbeat_reply(self) -> int:
        """Return the leader's time in milliseconds. Raises NoLeader."""
        elapsed = self.clock.monotonic() - self._replied_at
        if elapsed > REPLY_SECONDS:
            if not self.replica.status().has_quorum:
                raise NoLeader(f"{self.name} cannot reach a leader")
            self._replied_ms = milliseconds(self.now())
            elapsed = 0.0
            self._replied_at = self.clock.monotonic()
        return self._replied_ms + int(elapsed * 1000)

    def connection_of(self, name: str) -> "ConnectedWorker":
        """Return a worker's connection to this member. Raises Unreachable."""
        if name not in self.reporting:
            raise Unreachable(f"{name} is not connected to {self.name}")
        return self.reporting[name]

    def note(self, vitals: Vitals) -> None:
        """Store a worker's status report."""
        self._vitals[vitals.name] = vitals

    def _take_vitals(self) -> tuple[Vitals, ...]:
        """Return and clear the status reports received since the last call."""
        taken, self._vitals = self._vitals, {}
        return tuple(taken.values())

    def added_to(self, measure: Callable[[int, int], Vitals]) -> Callable[[int, int], Vitals]:
        """Wrap `measure` so that this node's status report includes those of its workers."""

        def with_workers(running_runs: int, applied_index: int) -> Vitals:
            own = measure(running_runs, applied_index)
            checks = (*own.checks, *self.refused.checks())
            return msgspec.structs.replace(own, workers=self._take_vitals(), checks=checks)

        return with_workers

    def members(self) -> dict[str, str]:
        """Return the members' addresses, cached for all workers."""
        nodes = self.replica.state.nodes
        if self._members[0] != nodes.digest:
            self._members = nodes.digest, addresses_of(self.replica.state)
        return self._members[1]


def _supported_level(greeting: Attach, state: ClusterState) -> int:
    """Return the highest feature level that a connecting worker supports."""
    if greeting.level:
        return greeting.level
    # Release 0.7.0 sends the same greeting as earlier ones, so only its registration tells them apart.
    node = state.nodes.get(greeting.name)
    if node is None or node.joining:
        return OLDEST_LEVEL
    return min(node.level, OLDEST_LEVEL)


class ConnectedWorker:
    """One worker connection."""

    def __init__(
        self, sessions: WorkerSessions, greeting: Attach, send: SendMessage, peer: Peer
    ) -> None:
        """Raise Conflict for a worker of another cluster or an earlier release, or Malformed."""
        cluster_id = sessions.replica.state.cluster_id
        if greeting.cluster_id != cluster_id:
            raise Conflict(
                f"{greeting.name} belongs to another cluster ({greeting.cluster_id}) than "
                f"{sessions.name} ({cluster_id or 'not joined yet'})",
                hint=f"To add {greeting.name} to this cluster, run `croncord join --replace-data` "
                "there with a new join token.",
            )
        level = sessions.replica.state.level
        if _supported_level(greeting, sessions.replica.state) < level:
            raise Conflict(
                f"{greeting.name} runs a release that does not support cluster feature level {level}",
                hint=f"Install CronCord {__version__} on {greeting.name}. The worker keeps its "
                "identity, and then reports its runs.",
            )
        if max(len(greeting.instance), len(greeting.disk)) > TEXT_CHARACTERS_MAX:
            raise Malformed("the worker's process or disk ID is too long")
        if len(greeting.session_key) != KEY_BYTES:
            raise Malformed(f"a session key must have {KEY_BYTES} bytes")
        self._cipher = sessions.cipher(masked(greeting.session_key, peer.secret, greeting.salt))
        self._peer = peer
        self._sessions = sessions
        self._greeting = greeting
        self._name = greeting.name
        self._send = send
        self._access = WorkerAccess(
            greeting,
            peer,
            replica=sessions.replica,
            keys=sessions.keys,
            cluster_secrets=sessions.cluster_secrets,
            now=sessions.now,
        )
        self._logs = LogRequests(
            greeting.name,
            member=sessions.name,
            replica=sessions.replica,
            logs=sessions.logs,
            ended_run=sessions.ended_run,
            queue=sessions.log_queue,
            uploads=sessions.uploads,
        )
        self._order_tracker = OrderTracker(greeting.name, greeting.in_hand, sessions.ended_run)
        self._news = asyncio.Event()
        """Set while the worker's orders may be outdated."""
        self._reports = ReportFilter(greeting.name)
        self._send_lock = asyncio.Lock()
        self._question_numbers = itertools.count(1)
        self._questions: dict[int, asyncio.Queue[WorkerRequest | None]] = {}
        """Each question to the worker receives its reply, or None when the connection closes."""
        self._is_up_to_date = False
        """Whether this member has caught up since the worker connected. Until then, its state may
        be stale."""

    async def admit(self) -> None:
        """Give this process the worker's identity, and activate its new key. Raises CronCordError."""
        access = self._access
        if access.error() is not None:
            await self._sessions.replica.barrier()
        if access.is_removed():
            return  # `run` notifies it
        await access.take_identity()
        if (error := access.error()) is not None:
            self._sessions.refused.note(self._name, self._greeting.disk, self._peer.address)
            raise error
        await access.confirm_key()

    async def run(self) -> None:
        """Send orders until the connection has lost its access; cancel to stop."""
        sessions = self._sessions
        sessions.news[self._order_tracker] = self._news
        sessions.changes.put(self._order_tracker)
        while not self._is_up_to_date:
            try:
                await self._catch_up()
            except CronCordError:  # no leader: the worker's current orders stay valid
                await sessions.clock.sleep(RETRY_SECONDS)
        while self._access.error() is None:
            await self._send_orders()
            await self._news.wait()
            await sessions.clock.sleep(BATCH_SECONDS)
        if self._access.is_removed():
            removed = sessions.replica.state.removed.get(self._greeting.disk)
            await self._send(Dismissed(may_rejoin=bool(removed and removed.has_deregistered)))

    async def send_file_watches(self) -> None:
        """Send the files that the worker must check, until cancelled."""

        async def send(watches: tuple[JobWatch, ...]) -> None:
            if self._access.error() is None:
                await self._send(FileWatches(watches))

        if not self._greeting.wants_orders:
            await asyncio.Event().wait()
        await self._sessions.watches.follow(self._name, send)

    async def check_secret(self, reference: str) -> str | None:
        """Return why the worker cannot read an external secret, or None. Raises CronCordError."""
        result = await self._ask(
            lambda it: CheckSecret(it, reference), SecretChecked, WORKER_SECONDS
        )
        return result.problem and result.problem[:PROBLEM_CHARACTERS_MAX]

    async def ask_host(self, data: bytes, *, is_change: bool, seconds: float) -> bytes:
        """Return the reply to a request about the worker's crontabs. Raises CronCordError."""
        reply = await self._ask(lambda it: AskHost(it, data, is_change), HostAnswered, seconds)
        if reply.error or len(reply.data) > REPLY_BYTES_MAX:
            raise Unreachable(reply.error[:PROBLEM_CHARACTERS_MAX] or "the reply is too large")
        return reply.data

    async def _ask(
        self, question: Callable[[int], MemberMessage], kind: type[_Reply], seconds: float
    ) -> _Reply:
        if (error := self._access.error()) is not None:
            raise error
        number = next(self._question_numbers)
        results = self._questions[number] = asyncio.Queue(1)
        try:
            async with asyncio.timeout(seconds):
                await self._send(question(number))
                result = await results.get()
        except OSError as failure:  # includes TimeoutError
            raise Unreachable(f"{self._name} did not respond to the check") from failure
        finally:
            self._questions.pop(number, None)
        if not isinstance(result, kind):
            raise Unreachable(f"{self._name} disconnected during the check")
        return result

    def leave(self) -> None:
        """End this connection's questions and mark its log uploads as idle after it has closed."""
        self._sessions.changes.remove(self._order_tracker)
        self._sessions.news.pop(self._order_tracker, None)
        if self._sessions.reporting.get(self._name) is self:
            del self._sessions.reporting[self._name]
        while self._questions:
            self._questions.popitem()[1].put_nowait(None)
        self._logs.leave()

    async def _catch_up(self) -> None:
        await self._sessions.replica.barrier()
        self._is_up_to_date = True
        self._news.set()  # a missing upstream record can arrive without a command
        await self._send_orders()

    async def _send_orders(self) -> None:
        async with self._send_lock:
            if not (self._news.is_set() and self._is_up_to_date) or self._access.error():
                return
            self._news.clear()
            if not self._greeting.wants_orders:
                return
            state = self._sessions.replica.state
            tracker = self._order_tracker
            tracker.expects_python_shim = self._sessions.python_shims.include(state, self._name)
            orders = tracker.news(state, self._sessions.members())
            self._sessions.changes.put(self._order_tracker)
            if orders is not None:
                orders = msgspec.structs.replace(orders, member=self._sessions.name)
                await self._send(self._cipher.for_worker(orders, state))

    async def answer(self, asked: NumberedRequest) -> Answer:
        """Handle a request from the worker. Raises AccessEnded."""
        if self._access.error() is not None:
            raise AccessEnded
        try:
            value = await self._dispatch(asked.question)
        except CronCordError as error:
            return Answer(number=asked.number, failure=failure_of(error))
        return Answer(number=asked.number, value=msgspec.Raw(msgspec.msgpack.encode(value)))

    async def _dispatch(self, question: WorkerRequest) -> object:
        match question:
            case Report():
                self._sessions.reporting[self._name] = self
                node_count = len(self._sessions.replica.state.nodes)
                self._sessions.note(
                    self._reports.accept(question.vitals, node_count, self._validated)
                )
                return self._sessions.heartbeat_reply()
            case Propose():
                return await self._propose(question.command)
            case SecretChecked() | HostAnswered():
                if (results := self._questions.pop(question.number, None)) is not None:
                    results.put_nowait(question)
                return None
            case RenewKey():
                return await self._access.next_key()
            case CatchUp():
                if self._greeting.wants_orders:
                    await self._catch_up()
                    if (error := self._access.error()) is not None:  # its orders are outdated
                        raise error
                return None
            case _:
                return await self._logs.answer(question)

    def _validated(self, vitals: Vitals) -> Vitals:
        sessions = self._sessions
        return msgspec.structs.replace(
            own_vitals(vitals, sessions.replica.state, self._name, sessions.now()),
            member=sessions.name,
            certificate_expires_at=self._peer.certificate_end,
        )

    async def _propose(self, data: bytes) -> Decided:
        try:
            command = decode_command(data)
        except ValueError as error:
            raise Malformed(f"invalid command: {error}") from error
        if isinstance(command, ReportRuns) and not self._is_up_to_date:
            await self._sessions.replica.barrier()  # its terms may come from another member
        async with self._sessions.queue_for(self._name, command):
            outcome = await self._sessions.replica.propose(self._permitted(command))
        if isinstance(command, PutNode):
            await self._access.accept_labels_if_trusted()
        await self._send_orders()
        refusal = outcome.refusal
        return Decided() if refusal is None else Decided(refusal.code, refusal.message)

    def _permitted(self, command: Command) -> Command:
        if self._access.error() is not None:  # it may have ended while the request was queued
            raise AccessEnded
        command = own_command(command, self._name, self._greeting.disk, self._sessions.now())
        if isinstance(command, PutNode):
            node = without_reserved_labels(self._sessions.replica.state, command.node)
            command = msgspec.structs.replace(command, node=node)
        if isinstance(command, ReportRuns):
            command = own_reports(command, self._sessions.replica.state)
            member = self._sessions.name
            instance = self._greeting.instance
            command = msgspec.structs.replace(command, member=member, instance=instance)
        if isinstance(command, FinishRuns):
            command = self._cipher.from_worker(command)
        return command

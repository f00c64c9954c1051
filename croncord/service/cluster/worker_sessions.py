"""The member side of worker connections.

A member sends each worker the updates for its runs, proposes commands on its behalf, stores its
logs, and forwards its status reports with the member's own.
"""

import asyncio
import hmac
import itertools
import math
import shlex
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from datetime import datetime
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeVar

import msgspec

from croncord.clock import Clock, to_milliseconds
from croncord.domain.feature_level import Rule
from croncord.domain.health import HealthCheck
from croncord.domain.runs.record import LogInfo, Run, milliseconds
from croncord.errors import (
    Conflict,
    CronCordError,
    Forbidden,
    Malformed,
    NoLeader,
    Unauthenticated,
    Unreachable,
    Unsupported,
)
from croncord.protocol.file_checks import JobWatch
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from croncord.protocol.join import OwnKey
from croncord.protocol.ports import LogChunk, LogKey, RunLogs, Vault
from croncord.protocol.secret_checks import WORKER_SECONDS
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import (
    KEY_BYTES,
    Answer,
    AppendOutput,
    AskHost,
    Attach,
    CatchUp,
    CheckSecret,
    CloseOutput,
    Decided,
    DeleteOutput,
    Dismissed,
    DuplicateNode,
    FileWatches,
    HostAnswered,
    MemberMessage,
    NextKey,
    NumberedRequest,
    OpenOutput,
    Orders,
    Pieces,
    Propose,
    ReadOutput,
    RenewKey,
    Report,
    SecretChecked,
    StoreOutput,
    WorkerRequest,
    cluster_secret_proof,
    failure_of,
    masked,
)
from croncord.scheduler.file_watches import WatchFeed
from croncord.service.cluster.worker_keys import InvalidKey, WorkerKeys
from croncord.service.cluster.worker_permissions import (
    may_read,
    may_write,
    own_command,
    own_reports,
    own_vitals,
)
from croncord.service.cluster.worker_queues import (
    CLAIMS,
    LOGS,
    RESULTS,
    BacklogTurns,
    RequestQueue,
    StartBurst,
)
from croncord.service.cluster.worker_reports import ReportFilter
from croncord.service.cluster.worker_token import without_reserved_labels
from croncord.service.cluster.worker_values import TEXT_CHARACTERS_MAX
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.worker_orders import OrderChanges, OrderTracker, addresses_of, is_worker
from croncord.state.cluster.workers import (
    AcceptLabels,
    TakeIdentity,
    identity_of,
    is_held_by_other,
    worker_policy,
)
from croncord.state.command import Command
from croncord.state.commands import decode_command
from croncord.state.delegations.reports import ReportRuns
from croncord.state.port import Replica
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.logs import awaits_result
from croncord.state.runs.results import FinishRuns
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import FindRun

RETRY_SECONDS: Final = 0.5
BATCH_SECONDS: Final = 0.01
"""Changes within this interval are batched into one `Orders` message."""
REPLY_SECONDS: Final = 0.05
"""Heartbeats within this time share one reading of the Raft status and the leader's clock."""
PIECES_BYTES: Final = 256 * 1024
PROBLEM_CHARACTERS_MAX: Final = 1000

_REFUSALS_SHOWN: Final = 20
DUPLICATE_SECONDS: Final = 8.0
"""A process rejected for this long is a duplicate: a rebooted worker is marked down sooner."""
DUPLICATE_FORGOTTEN_SECONDS: Final = 15.0

_Reply = TypeVar("_Reply", SecretChecked, HostAnswered)
SendMessage = Callable[[MemberMessage], Awaitable[None]]


class SessionCipher(Protocol):
    """Re-encrypts secrets for one worker process."""

    def for_worker(self, orders: Orders, state: ClusterState) -> Orders:
        """Return the orders with only the secrets of the worker's own runs, readable by it."""

    def from_worker(self, command: FinishRuns) -> FinishRuns:
        """Return the results with their encrypted outputs under the cluster secret."""


class Peer(NamedTuple):
    """The authenticated identity of a connection."""

    secret: bytes
    """The worker key or cluster secret that signs its messages."""
    key_id: str
    """Empty for the cluster secret."""
    address: str
    certificate_end: datetime | None = None


class _Rejections(NamedTuple):
    first_at: float
    last_at: float
    address: str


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
        self._replied_at, self._replied_ms = -math.inf, 0
        self.keys = WorkerKeys(replica, vault, self.now)
        self.cipher = partial(cipher, vault)
        self.cluster_secrets = cluster_secrets
        self._rejected: dict[str, _Rejections] = {}
        self.feeding: dict[LogKey, ConnectedWorker] = {}
        """Logs that workers are currently uploading, and the connection of each."""
        self.reporting: dict[str, ConnectedWorker] = {}
        """The connection on which each worker sends its status reports."""
        self._vitals: dict[str, Vitals] = {}
        self._members: tuple[int, dict[str, str]] = (0, {})
        self.watches = WatchFeed(replica, clock)
        self.changes = OrderChanges()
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
        for tracker in self.changes.take(self.replica.state, self.members()):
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
            self._replied_ms, elapsed = milliseconds(self.now()), 0.0
            self._replied_at = self.clock.monotonic()
        return self._replied_ms + int(elapsed * 1000)

    def connection_of(self, name: str) -> "ConnectedWorker":
        """Return a worker's connection to this member. Raises Unreachable."""
        if name not in self.reporting:
            raise Unreachable(f"{name} is not connected to {self.name}")
        return self.reporting[name]

    def note_refused(self, name: str, disk: str, address: str) -> None:
        """Record a refused connection, if it came from a worker's data directory or a copy of it."""
        node = self.replica.state.nodes.get(name)
        if node is not None and is_worker(node) and node.disk == disk:
            now = self.clock.monotonic()
            first_at = self._rejected[name].first_at if name in self._rejected else now
            self._rejected[name] = _Rejections(first_at, now, address)

    def _duplicates(self) -> tuple[HealthCheck, ...]:
        oldest = self.clock.monotonic() - DUPLICATE_FORGOTTEN_SECONDS
        self._rejected = {name: it for name, it in self._rejected.items() if it.last_at > oldest}
        refused = sorted(
            (name, it.address)
            for name, it in self._rejected.items()
            if it.last_at - it.first_at >= DUPLICATE_SECONDS
        )
        checks = [self._refusal_check(*it) for it in refused[:_REFUSALS_SHOWN]]
        if len(refused) > len(checks):
            text = f"refusing {len(refused)} workers in total"
            advice = "Fix the listed workers to see the others."
            checks.append(HealthCheck("worker keys", "warning", text, advice))
        return tuple(checks)

    def _refusal_check(self, name: str, address: str) -> HealthCheck:
        node = self.replica.state.nodes.get(name)
        if node is not None and not node.up:  # so there is no first process
            return HealthCheck(
                "worker keys",
                "warning",
                f"refusing the worker {name} from {address}: its key is outdated, as after a "
                "restore from a snapshot",
                f"Run `croncord cluster join-token --role worker --name {shlex.quote(name)}`, and "
                "then the printed command with --replace-data on the worker.",
            )
        return HealthCheck(
            "duplicate-node",
            "warning",
            f"refusing a second process that runs as the worker {name}, from {address}",
            f"That host has a copy of the data directory of {name}. Stop CronCord there, delete "
            "the data directory, and join the host under its own name.",
        )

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
            checks = (*own.checks, *self._duplicates())
            return msgspec.structs.replace(own, workers=self._take_vitals(), checks=checks)

        return with_workers

    def members(self) -> dict[str, str]:
        """Return the members' addresses, cached for all workers."""
        nodes = self.replica.state.nodes
        if self._members[0] != nodes.digest:
            self._members = nodes.digest, addresses_of(self.replica.state)
        return self._members[1]


class ConnectedWorker:
    """One worker connection."""

    def __init__(
        self, sessions: WorkerSessions, greeting: Attach, send: SendMessage, peer: Peer
    ) -> None:
        """Raise Conflict if another cluster admitted the worker, Malformed for an invalid greeting."""
        cluster_id = sessions.replica.state.cluster_id
        if greeting.cluster_id != cluster_id:
            raise Conflict(
                f"{greeting.name} belongs to another cluster ({greeting.cluster_id}) than "
                f"{sessions.name} ({cluster_id or 'not joined yet'})",
                hint=f"To add {greeting.name} to this cluster, run `croncord join --replace-data` "
                "there with a new join token.",
            )
        if max(len(greeting.instance), len(greeting.disk)) > TEXT_CHARACTERS_MAX:
            raise Malformed("the worker's process or disk ID is too long")
        self._cipher: SessionCipher | None = None
        """None for a worker of a release before 0.4, which decrypts with the cluster secret."""
        if peer.key_id or greeting.session_key:
            if len(greeting.session_key) != KEY_BYTES:
                raise Malformed(f"a session key must have {KEY_BYTES} bytes")
            self._cipher = sessions.cipher(masked(greeting.session_key, peer.secret, greeting.salt))
        self._peer = peer
        self._sessions = sessions
        self._greeting = greeting
        self._name = greeting.name
        self._send = send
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
        sessions, greeting = self._sessions, self._greeting
        if self._access_error() is not None:
            await sessions.replica.barrier()
        if self._is_removed():
            return  # `run` notifies it
        node = sessions.replica.state.nodes[self._name]
        is_free = not is_held_by_other(node, greeting.instance, sessions.now())
        is_wanted = greeting.wants_orders and node.instance != greeting.instance
        if (
            is_free
            and is_wanted
            and self._has_credential()
            and sessions.replica.state.has(Rule.WORKER_KEYS)
        ):
            await sessions.replica.propose(
                TakeIdentity(
                    at=sessions.now(),
                    by=f"node:{node.name}",
                    name=node.name,
                    instance=greeting.instance,
                )
            )
        if (error := self._access_error()) is not None:
            sessions.note_refused(self._name, greeting.disk, self._peer.address)
            raise error
        await sessions.keys.confirm(self._name, self._peer.key_id, self._peer.address)
        if self._peer.key_id and any(map(self._proves, sessions.cluster_secrets[:1])):
            await sessions.keys.note_cluster_secret(self._name)

    def _proves(self, cluster_secret: bytes) -> bool:
        proof = cluster_secret_proof(cluster_secret, self._peer.secret)
        return hmac.compare_digest(proof, self._greeting.secret_proof)

    def _access_error(self) -> CronCordError | None:
        """Return the error if this member's state forbids the connection to act as the worker."""
        name = self._name
        if self._is_removed():
            return Forbidden(f"{name} is no longer in the cluster")
        if not self._has_credential():
            if self._peer.key_id:
                return InvalidKey(name)
            return Unauthenticated(
                f"the cluster secret is no longer accepted from the worker {name}",
                hint="This data directory is a copy, or has lost worker.key. Run `croncord join --replace-data` "
                "with a new join token.",
            )
        if self._sessions.replica.state.nodes[name].instance not in ("", self._greeting.instance):
            return DuplicateNode(
                f"another process is already running as the worker {name}",
                hint="If this host has just rebooted, that clears within seconds. If its data "
                "directory is a copy, stop CronCord, delete the directory and join under another name.",
            )
        return None

    def _has_credential(self) -> bool:
        state = self._sessions.replica.state
        identity = identity_of(state, self._name)
        if not self._peer.key_id:
            return identity.current is None and not worker_policy(state).requires_keys
        keys = (identity.current, identity.pending)
        return any(key is not None and key.id == self._peer.key_id for key in keys)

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
        while self._access_error() is None:
            await self._send_orders()
            await self._news.wait()
            await sessions.clock.sleep(BATCH_SECONDS)
        if self._is_removed():
            removed = sessions.replica.state.removed.get(self._greeting.disk)
            await self._send(Dismissed(may_rejoin=bool(removed and removed.has_deregistered)))

    async def send_file_watches(self) -> None:
        """Send the files that the worker must check, until cancelled."""

        async def send(watches: tuple[JobWatch, ...]) -> None:
            if self._access_error() is None:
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
        if not self._greeting.knows_ask_host:
            raise Unsupported(f"the release on {self._name} cannot read crontabs; upgrade it")
        reply = await self._ask(lambda it: AskHost(it, data, is_change), HostAnswered, seconds)
        if reply.error or len(reply.data) > REPLY_BYTES_MAX:
            raise Unreachable(reply.error[:PROBLEM_CHARACTERS_MAX] or "the reply is too large")
        return reply.data

    async def _ask(
        self, question: Callable[[int], MemberMessage], kind: type[_Reply], seconds: float
    ) -> _Reply:
        if (error := self._access_error()) is not None:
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
        for key in [key for key, by in self._sessions.feeding.items() if by is self]:
            del self._sessions.feeding[key]
            self._sessions.logs.rest(key)

    async def _catch_up(self) -> None:
        await self._sessions.replica.barrier()
        self._is_up_to_date = True
        self._news.set()  # a missing upstream record can arrive without a command
        await self._send_orders()

    async def _send_orders(self) -> None:
        async with self._send_lock:
            if not (self._news.is_set() and self._is_up_to_date) or self._access_error():
                return
            self._news.clear()
            if not self._greeting.wants_orders:
                return
            state = self._sessions.replica.state
            orders = self._order_tracker.news(state, self._sessions.members())
            self._sessions.changes.put(self._order_tracker)
            if orders is not None:
                orders = msgspec.structs.replace(orders, member=self._sessions.name)
                await self._send(self._cipher.for_worker(orders, state) if self._cipher else orders)

    def _is_removed(self) -> bool:
        """Check whether the worker was removed or its name now belongs to another machine."""
        state = self._sessions.replica.state
        node = state.nodes.get(self._name)
        if node is None or not is_worker(node) or self._greeting.disk in state.removed:
            return True
        return node.disk not in {"", self._greeting.disk}

    async def answer(self, asked: NumberedRequest) -> Answer:
        """Handle a request from the worker. Raises AccessEnded."""
        if self._access_error() is not None:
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
                return await self._next_key()
            case CatchUp():
                if self._greeting.wants_orders:
                    await self._catch_up()
                    if (error := self._access_error()) is not None:  # its orders are outdated
                        raise error
                return None
            case _:
                return await self._dispatch_log_request(question)

    def _validated(self, vitals: Vitals) -> Vitals:
        sessions = self._sessions
        return msgspec.structs.replace(
            own_vitals(vitals, sessions.replica.state, self._name, sessions.now()),
            member=sessions.name,
            certificate_expires_at=self._peer.certificate_end,
        )

    async def _next_key(self) -> NextKey:
        key = await self._sessions.keys.next_key(self._name, self._peer.key_id)
        return NextKey(key and OwnKey(id=key.id, key=masked(key.key, self._peer.secret, key.id)))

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
            await self._accept_labels_if_trusted()
        await self._send_orders()
        refusal = outcome.refusal
        return Decided() if refusal is None else Decided(refusal.code, refusal.message)

    def _permitted(self, command: Command) -> Command:
        if self._access_error() is not None:  # it may have ended while the request was queued
            raise AccessEnded
        command = own_command(command, self._name, self._greeting.disk, self._sessions.now())
        if isinstance(command, PutNode):
            node = without_reserved_labels(self._sessions.replica.state, command.node)
            command = msgspec.structs.replace(command, node=node)
        if isinstance(command, ReportRuns):
            command = own_reports(command, self._sessions.replica.state)
            member, instance = self._sessions.name, self._greeting.instance
            command = msgspec.structs.replace(command, member=member, instance=instance)
        if isinstance(command, FinishRuns) and self._cipher is not None:
            command = self._cipher.from_worker(command)
        return command

    async def _accept_labels_if_trusted(self) -> None:
        """Let a worker with the cluster secret choose its labels: it could act as an admin anyway."""
        sessions, peer = self._sessions, self._peer
        node = sessions.replica.state.nodes.get(self._name)
        if node is None or node.requested_labels is None:
            return
        has_proof = any(map(self._proves, sessions.cluster_secrets))
        if (has_proof or not peer.key_id) and not worker_policy(
            sessions.replica.state
        ).requires_keys:
            await sessions.replica.propose(
                AcceptLabels(
                    at=sessions.now(),
                    by=f"node:{node.name}",
                    name=node.name,
                    labels=node.requested_labels,
                )
            )

    async def _dispatch_log_request(self, question: WorkerRequest) -> object:
        logs = self._sessions.logs
        match question:
            case OpenOutput():
                return await self._open_log(question.key, question.started_at)
            case AppendOutput():
                await self._require(may_write, question.key)
                return await logs.append(question.key, question.offset, question.frames)
            case CloseOutput():
                async with self._sessions.log_queue:
                    await self._require(may_write, question.key)
                    return await self._close_log(question.key)
            case StoreOutput():
                async with self._sessions.log_queue:
                    await self._open_log(question.key, question.started_at)
                    await logs.append(question.key, 0, question.frames)
                    return await self._close_log(question.key)
            case DeleteOutput():
                keys = tuple(dict.fromkeys(question.keys))
                for key in keys:
                    await self._require(may_write, key)
                await logs.delete(keys)
                return None
            case ReadOutput():
                await self._require(may_read, question.key)
                return await self._read(question)
        raise Malformed(
            f"{type(question).__name__} is only valid as the first message of a connection"
        )

    async def _open_log(self, key: LogKey, started_at: datetime) -> int:
        sessions = self._sessions
        await self._require(may_write, key)
        if awaits_result(sessions.replica.state, key.run_id, key.attempt):
            await sessions.logs.reopen_recovered(key)
        end = await sessions.logs.open(key, started_at=started_at)
        sessions.feeding[key] = self
        return end

    async def _close_log(self, key: LogKey) -> LogInfo:
        info = await self._sessions.logs.close(key)
        self._sessions.feeding.pop(key, None)
        return info

    async def _require(
        self, rule: Callable[[ClusterState, str, LogKey, FindRun], bool], key: LogKey
    ) -> None:
        replica, ended_run = self._sessions.replica, self._sessions.ended_run
        if rule(replica.state, self._name, key, ended_run):
            return
        # The worker may have its orders from a member that is further ahead.
        await replica.barrier()
        if not rule(replica.state, self._name, key, ended_run):
            raise Forbidden(
                f"worker {self._name} has no access to the logs and artifacts of run {key.run_id[:64]}"
            )

    async def _read(self, question: ReadOutput) -> Pieces:
        chunks: list[LogChunk] = []
        size = 0
        holders = tuple(dict.fromkeys(question.holders))
        found = self._sessions.logs.read(question.key, holders=holders, offset=question.offset)
        async for chunk in found:
            chunks.append(chunk)
            size += len(chunk.data)
            if size >= PIECES_BYTES:
                break
        return Pieces(tuple(chunks))

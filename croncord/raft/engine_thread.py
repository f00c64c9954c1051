"""The thread that runs the Raft engine, and its interface to the event loop."""

import asyncio
import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from pathlib import Path
from typing import Final

import msgspec
from pysyncobj.poller import POLL_EVENT_TYPE as EVENTS

from croncord.errors import CronCordError, DuplicateMember, StoreError
from croncord.metrics import Family
from croncord.raft.disk_retry import DiskRetryPolicy
from croncord.raft.engine import Engine
from croncord.raft.engine.membership import founding_entry, voter
from croncord.raft.engine.proposals import FollowUp, Proposal
from croncord.raft.engine.pysyncobj_base import CANDIDATE, LEADER, NO_OP
from croncord.raft.engine_settings import EngineSettings
from croncord.raft.journal import LmdbJournal
from croncord.raft.loop_watch import LoopWatch
from croncord.raft.metrics import stall_transfers, storage_metrics
from croncord.raft.snapshotfile import SnapshotFiles
from croncord.raft.wakeup import WakeupSocket
from croncord.raft.wire.transport import WireTransport
from croncord.state.cluster.roster import Roster, disk_name
from croncord.state.commands import decode_command
from croncord.state.envelope import unwrap
from croncord.state.image import Restored
from croncord.state.port import DisconnectedNode, RaftPeer, ReplicaStatus
from croncord.state.runs.manual import TriggerRun
from croncord.tls.node_certificate import NodeTls
from croncord.upgrades.old_log import OldLog

_log = logging.getLogger(__name__)

_SNAPSHOT_ASK_SECONDS: Final = 0.5
_ANSWERS_WITHIN: Final = 3
"""In heartbeat intervals, so 0.3 seconds. A member that has not responded for longer may be down.

The leader claims a manual or urgent run only for a member that has responded within this time, and
whose connection has not closed.
"""
_watched = attrgetter(
    "role", "leader", "term", "has_quorum", "members", "is_expelled", "superseded_by"
)


class LoopItem(msgspec.Struct, frozen=True):
    """A committed entry or a restored state, passed to the event loop."""

    index: int
    entry: bytes = b""
    restored: Restored | OldLog | None = None


class _PublishedStatus(msgspec.Struct, frozen=True):
    """The status that the engine thread last published."""

    role: str
    leader: str | None
    term: int
    commit_index: int
    contact_at: float
    """When this node last heard from a leader, or as the leader from a quorum."""
    has_quorum: bool
    members: tuple[str, ...]
    reachable: tuple[str, ...]
    learners: tuple[str, ...] = ()
    is_settled: bool = False
    is_expelled: bool = False
    rolled_back: bool = False
    own_term: int = 0
    superseded_by: RaftPeer | None = None


class EngineThread:
    """Owns the journal, snapshots, transport and engine, and mediates all access to them."""

    def __init__(
        self,
        *,
        name: str,
        listen: str,
        members: Mapping[str, str],
        directory: Path,
        secret: bytes | None,
        accepted: Sequence[bytes],
        tls: NodeTls | None,
        settings: EngineSettings,
        wants: str,
        advertise: str,
        decode: Callable[[Iterable[bytes]], Restored | OldLog],
        make_room: Callable[[], bool],
        instance: str,
        cluster_id: str,
    ) -> None:
        self._cluster_id = cluster_id
        self._name = name
        self._members = dict(members)
        self._directory = directory
        self._settings = settings
        self._decode = decode
        self._wants = wants
        self._joins = name not in members
        self._transport = WireTransport(
            name=name, listen=listen, secret=secret, accepted=accepted, tls=tls, instance=instance
        )
        self._transport.advertised = advertise
        self._patience = DiskRetryPolicy(make_room, self._announce_status)
        self._transport.hints = self._members.copy()
        self._handed: deque[LoopItem] = deque()
        self._posted: deque[Callable[[Engine], object]] = deque()
        self._drain_scheduled = False
        self._thread: threading.Thread | None = None
        self._stopping = False
        self._stopped = threading.Event()
        self._bell: WakeupSocket | None = None
        self._quiet_index = 0
        self._topology = -1
        self.restored_index = 0
        self.recovered_index = 0
        """Entries up to this index were committed before startup, and are applied without a
        leader."""
        self._snapshot_asked_at = 0.0
        self._ticked_at = time.monotonic()
        self._known = _PublishedStatus(
            "follower", None, 0, 0, 0.0, False, tuple(sorted(members)), (name,)
        )
        self._engine: Engine | None = None
        self._began_at = 0.0
        self.loop_watch = LoopWatch()

    # Lifecycle

    async def start(
        self,
        drain: Callable[[], None],
        notify: Callable[[], None],
        fail: Callable[[CronCordError], None],
        give_snapshot: Callable[[], None],
        compare: Callable[[int, str], None],
        *,
        complete: Callable[[bytes, TriggerRun], None],
    ) -> None:
        """Open the storage and transport, and start the thread. Raises StoreError, ConfigError."""
        self._loop = asyncio.get_running_loop()
        self._drain = drain
        self._notify = notify
        self._fail = fail
        self._give_snapshot = give_snapshot
        self._compare = compare
        self._complete = complete
        bound = self._transport.bind()
        self._members[self._name] = self._transport.advertised or bound
        try:
            await asyncio.to_thread(self._open)
        except BaseException:
            self._patience.end()
            self._transport.destroy()
            raise
        self._patience.begin()
        self._thread = threading.Thread(target=self._run, name=f"raft-{self._name}", daemon=True)
        self._thread.start()
        threading.Thread(target=self._beat, name=f"raft-{self._name}-heart", daemon=True).start()

    def _open(self) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        journal = LmdbJournal(self._directory / "journal", patience=self._patience)
        try:
            if not journal.entries and self._joins:
                journal.add(NO_OP, 0, 0)
            elif not journal.entries or self._awaits_founding(journal):
                journal.replace([(founding_entry(self._members), 1, 0)])
            if not journal.cluster_id and (self._joins or journal.last_index > 1):
                journal.sync()
                journal.bind_to_cluster(self._cluster_id)
            self._snapshots = SnapshotFiles(self._directory, self._decode)
            nodes = {n: voter(n, a) for n, a in self._members.items()}
            me = nodes.pop(self._name)
            engine = Engine(
                me,
                nodes.values(),
                conf=self._settings.conf(),
                log=journal,
                machine=self,
                transport=self._transport,
                snapshots=self._snapshots,
            )
        except BaseException:
            journal.close()
            raise
        engine.entries_kept = self._settings.entries_kept
        engine.wants = "observer"  # until `allow_promotion`
        self._transport.disk = disk_name(engine.log.identity)
        for node in engine.peers:
            self._transport.addNode(node)
        engine.addOnTickCallback(self._transport.on_tick)
        engine.addOnTickCallback(self._publish)
        self._bell = bell = WakeupSocket()
        self._transport.poller.subscribe(
            bell.fileno(), lambda _descriptor, _events: bell.silence(), EVENTS.READ
        )
        self.recovered_index = engine.commit_index
        self._began_at = engine.now()
        self._engine = engine

    def _awaits_founding(self, journal: LmdbJournal) -> bool:
        """Whether no cluster was founded with an earlier peer list, which may have been wrong."""
        has_peer_list = not self._joins and len(self._members) > 1
        return has_peer_list and not journal.founded and journal.last_index == 1

    def _run(self) -> None:
        engine = self._engine
        assert engine is not None
        try:
            self._tick_until_stopped(engine)
        except CronCordError as error:
            if self._stopping:
                _log.warning("shutting down while disk writes are failing: %s", error.message)
            else:
                self._report(error)
        except Exception as error:  # noqa: BLE001 - the fallback is named below
            # Continuing after any unexpected error could lose committed entries, so stop and report
            # it.
            _log.exception("the consensus thread failed")
            self._report(
                StoreError(
                    f"The consensus thread failed: {error!r}",
                    hint="Report this as a bug and include the daemon log. You can start the node again.",
                )
            )
        finally:
            self._close(engine)

    def _tick_until_stopped(self, engine: Engine) -> None:
        try:
            while not self._stopping:
                while self._posted:
                    self._posted.popleft()(engine)
                    engine.note_work()
                engine.loop_lag_seconds = self.loop_watch.lag_seconds(engine.now())
                engine.doTick(engine.wait_seconds())
        except DuplicateMember:
            # The other process votes and acknowledges under this name, and this disk has no record of it.
            if engine.is_founded():
                engine.log.roll_back()
            raise

    def _beat(self) -> None:
        """Send the leader's heartbeats while the engine thread is blocked on a slow disk."""
        engine = self._engine
        assert engine is not None
        while not self._stopped.wait(self._settings.heartbeat_seconds):
            if engine.turn.acquire(blocking=False):
                try:
                    engine.beat()
                finally:
                    engine.turn.release()
            else:
                engine.turn_released.wait()
                engine.turn_released.clear()

    def _report(self, error: CronCordError) -> None:
        self._stopping = True
        self._call_on_loop(lambda: self._fail(error))

    def _call_on_loop(self, call: Callable[[], None]) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(call)

    def _close(self, engine: Engine) -> None:
        self._stopped.set()
        engine.turn_released.set()  # so that the heartbeat thread exits
        self._snapshots.close()
        try:
            engine.destroy()
        except Exception:  # noqa: BLE001 - the fallback is named below
            # The journal's last sync failed. The lost entries were never acknowledged.
            _log.exception("could not close the Raft journal cleanly")
        if self._bell is not None:
            self._transport.poller.unsubscribe(self._bell.fileno())
            self._bell.close()

    def halt(self) -> None:
        """Request a stop without waiting for it."""
        self._stopping = True
        self._patience.end()
        self._wake()

    async def stop(self) -> None:
        """Stop, and wait until the journal is durable."""
        if self._thread is None:
            return
        self.halt()
        await asyncio.to_thread(self._thread.join)
        self._thread = None

    @property
    def is_running(self) -> bool:
        """Whether the thread was started and is not stopping."""
        return self._thread is not None and not self._stopping

    def is_working(self, within_seconds: float) -> bool:
        """Check that the thread is alive and has ticked recently or is waiting for its disk."""
        thread = self._thread
        if thread is None or not thread.is_alive():
            return False
        return (
            self._patience.refusal is not None
            or time.monotonic() - self._ticked_at <= within_seconds
        )

    def metric_families(self) -> Iterable[Family]:
        """Return the Raft metrics, which are empty before the start."""
        engine = self._engine
        if engine is None:
            return ()
        return *storage_metrics(engine.log, self._snapshots), stall_transfers(
            engine.stall_transfers
        )

    # Called from the event loop

    def _wake(self) -> None:
        if self._bell is not None:
            self._bell.ring()

    def _post(self, call: Callable[[Engine], object]) -> None:
        self._posted.append(call)
        self._wake()

    def submit(self, proposal: Proposal) -> None:
        if self._engine is not None:
            self._engine.submit(proposal)
            self._wake()

    def submit_forwarded(self, entry: bytes, sequel: FollowUp | None) -> None:
        """Queue an entry that another node forwarded, with its follow-up (`sequel`)."""
        if self._engine is not None:
            self._engine.submit_forwarded(entry, sequel)
            self._wake()

    def is_free(self, index: int) -> bool:
        """Check whether the log ends before `index`. The result may be stale."""
        end = (
            [] if self._engine is None else self._engine.log.entries[-1:]
        )  # the engine thread may clear the list
        return all(entry[1] < index for entry in end)

    def own_term(self, applied_index: int) -> int:
        """Return the leader's term if the state at that index is current, otherwise 0."""
        engine = self._engine
        known = self._known
        if engine is None or not known.has_quorum or engine.commit_index > applied_index:
            return 0
        return known.own_term

    def answering(self) -> frozenset[str]:
        """Return the leader and the connected members that responded recently. Empty on others."""
        engine = self._engine
        if engine is None or engine.role != LEADER:
            return frozenset()
        since = engine.now() - _ANSWERS_WITHIN * self._settings.heartbeat_seconds
        # The engine thread may modify both.
        heard = engine.last_response.copy()
        connected = engine.connected.copy()
        recent = (node.id for node, at in heard.items() if at > since and node in connected)
        return frozenset({self._name, *recent})

    def forget(self, proposal: Proposal) -> None:
        """Stop retrying a proposal that has no waiter any more."""
        if not proposal.withdraw():
            return
        request_id = proposal.request_id
        if self._engine is not None and request_id in self._engine.outstanding:
            self._posted.append(lambda engine: engine.outstanding.pop(request_id, None))

    async def read_index(self) -> int | None:
        """Return an index to wait for before a linearizable read; None when no leader answers."""
        future: asyncio.Future[int | None] = self._loop.create_future()

        def answer(index: int | None) -> None:
            if not self._loop.is_closed():
                self._loop.call_soon_threadsafe(settle, index)

        def settle(index: int | None) -> None:
            if not future.done():
                future.set_result(index)

        self._post(lambda engine: engine.ask_read_index(answer))
        return await future

    async def hand_leadership_over(self) -> None:
        """Start a leadership transfer."""
        self._post(lambda engine: engine.hand_leadership_over())

    def announce_digest(self, index: int, digest: str) -> None:
        """Broadcast the state digest at an index. Only a leader sends it."""
        self._posted.append(lambda engine: engine.announce_digest(index, digest))

    def remove_member(self, name: str) -> None:
        """Ask the leader to remove a voter."""
        self._post(lambda engine: engine.ask_removal(name))

    def follow_roster(self, roster: Roster) -> None:
        """Pass the current membership from the replicated state to the engine."""
        self._post(lambda engine: engine.follow_roster(roster))

    def allow_promotion(self) -> None:
        """Ask for the configured role. No cluster must depend on a voter that cannot read its log."""
        self._post(lambda engine: setattr(engine, "wants", self._wants))

    def hint_address(self, name: str, address: str) -> None:
        """Give the transport an address for a node that is not at its committed address."""
        self._post(lambda _engine: self._transport.hints.update({name: address}))

    def take_snapshot(self, index: int, encode: Callable[[], Iterable[bytes]]) -> None:
        """Request a snapshot of the state as of `index`."""
        self._post(lambda engine: engine.take_snapshot(index, encode))

    def handed(self) -> Iterator[LoopItem]:
        """Yield and remove the items queued for the event loop."""
        self._drain_scheduled = False
        while self._handed:
            yield self._handed.popleft()

    def drain_later(self) -> None:
        """Continue draining in the next iteration of the event loop."""
        if not self._drain_scheduled:
            self._drain_scheduled = True
            self._loop.call_soon(self._drain)

    def quiet_index(self) -> int:
        """Return the engine's applied index, including no-ops, or 0 while entries are queued."""
        index = self._quiet_index
        return 0 if self._handed else index

    def status(self, applied_index: int) -> ReplicaStatus:
        known = self._known
        refusal = self._patience.refusal
        if refusal is not None or not self.is_running:
            known = msgspec.structs.replace(known, role="follower", leader=None, has_quorum=False)
        age = 0.0
        if not known.has_quorum:
            # Count from startup if no leader has been in contact yet.
            since = known.contact_at or self._began_at
            age = max(self._engine.now() - since, 0.0) if self._engine else 0.0
        fresh = known.role == "leader" or age <= self._settings.election_max_seconds
        return ReplicaStatus(
            name=self._name,
            role=known.role,  # type: ignore[arg-type]  # one of the four, from _publish
            leader=known.leader if fresh else None,
            term=known.term,
            commit_index=known.commit_index,
            applied_index=applied_index,
            has_quorum=known.has_quorum if known.role == "leader" else fresh and bool(known.leader),
            contact_age_seconds=age,
            members=known.members,
            reachable=known.reachable,
            unreached=self._unreached(),
            refused_copies=self._transport.refused_copies(),
            learners=known.learners,
            disk=self._transport.disk,
            is_settled=known.is_settled,
            is_expelled=known.is_expelled,
            rolled_back=known.rolled_back,
            foreign_nodes=self._transport.foreign_nodes(),
            unproven_host=self._transport.unproven_host(),
            superseded_by=known.superseded_by,
            refusal="" if refusal is None else refusal.message,
        )

    def _unreached(self) -> dict[str, DisconnectedNode]:
        now = time.monotonic()
        failures = self._transport.unreached()
        return {
            name: DisconnectedNode(reason, now - since)
            for name, (reason, since) in failures.items()
        }

    # The `Machine` interface, called on the engine thread

    def committed(self, index: int, term: int, entry: bytes) -> None:  # noqa: ARG002 - Machine
        """Queue a committed entry for the event loop, which is woken at the end of the tick."""
        self._handed.append(LoopItem(index, entry))

    def restored(self, index: int, state: Restored | OldLog) -> None:
        """Queue a restored state for the event loop."""
        self.restored_index = index
        self._handed.append(LoopItem(index, restored=state))
        self._wake_loop()

    def _wake_loop(self) -> None:
        if not self._drain_scheduled:
            self._drain_scheduled = True
            self._loop.call_soon_threadsafe(self._drain)

    def snapshot_wanted(self) -> None:
        """Ask the event loop for a snapshot, with rate limiting."""
        now = time.monotonic()
        if now - self._snapshot_asked_at > _SNAPSHOT_ASK_SECONDS:
            self._snapshot_asked_at = now
            self._loop.call_soon_threadsafe(self._give_snapshot)

    def digest_announced(self, index: int, digest: str) -> None:
        """Have the event loop compare the digest once it has applied that index."""
        self._loop.call_soon_threadsafe(self._compare, index, digest)

    def acceptable(self, entry: bytes) -> bool:
        """Check whether to append a forwarded proposal. `TriggerRun` goes via the loop instead."""
        try:
            command = decode_command(unwrap(entry)[1])
        except ValueError as error:
            _log.warning("rejected a Raft proposal from another node: %s", error)
            return False
        if isinstance(command, TriggerRun):
            self._loop.call_soon_threadsafe(self._complete, entry, command)
            return False
        return True

    def _publish(self) -> None:
        """Publish the engine's status after each tick."""
        engine = self._engine
        self._ticked_at = time.monotonic()
        if engine is None:
            return
        before = self._known
        members = before.members
        reachable = before.reachable
        learners = before.learners
        if engine.topology != self._topology:
            self._topology = engine.topology
            members = tuple(engine.members())
            reachable = tuple(
                sorted({self._name} | {n.id for n in engine.peers & engine.connected})
            )
            learners = tuple(sorted(node.id for node in engine.observers))
        role = {LEADER: "leader", CANDIDATE: "candidate"}.get(engine.role, "follower")
        if self._name not in members:
            role = "observer"
        rival = engine.superseded_by
        has_quorum = role == "leader" and engine.hears_majority()
        contact_at = max(before.contact_at, engine.last_contact)
        if has_quorum:
            contact_at = engine.majority_heard_at()
        known = _PublishedStatus(
            role,
            None if engine.leader is None else engine.leader.id,
            engine.term,
            engine.commit_index,
            contact_at,
            has_quorum,
            members,
            reachable,
            learners,
            engine.is_founded() or self._name not in members,
            engine.expelled,
            engine.rolled_back,
            engine.own_term(),
            None if rival is None else RaftPeer(rival.id, rival.address),
        )
        self._known = known
        if engine.applied_index != self._quiet_index:
            self._quiet_index = engine.applied_index
            self._wake_loop()
        if _watched(before) != _watched(known):
            self._announce_status()

    def _announce_status(self) -> None:
        self._loop.call_soon_threadsafe(self._notify)

"""The Raft implementation of `Replica`: this node's copy of the replicated state.

The engine runs on its own thread and passes committed entries to the event loop in batches. They
are applied in slices of a few tens of milliseconds, so the loop stays responsive and only its
thread accesses the state.
"""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock import SystemClock, to_milliseconds
from croncord.domain.divergence import superseded_check
from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.node_model import NodeRole
from croncord.errors import (
    ConfigError,
    CronCordError,
    LeaderChanged,
    NoLeader,
    NotReady,
    OutcomeUnknown,
)
from croncord.metrics import Family
from croncord.raft.applier import Applier
from croncord.raft.engine.proposals import FollowUp, Proposal
from croncord.raft.engine_settings import EngineSettings
from croncord.raft.engine_thread import EngineThread, LoopItem
from croncord.raft.opening import LogOpener
from croncord.raft.scratch_file import ScratchFile
from croncord.raft.wire.resolve import is_loopback
from croncord.state.cluster.feature_level import EnterLevel, check_level
from croncord.state.cluster.roster import roster_of
from croncord.state.command import Command
from croncord.state.commands import encode_command
from croncord.state.envelope import REQUEST_ID_BYTES, wrap
from croncord.state.port import (
    AppliedListener,
    FollowUpPlanner,
    ReplicaStatus,
    no_follow_ups,
    nothing_to_wait_for,
)
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import ClusterState, Outcome, R_co
from croncord.state.tables.packed_table import Store
from croncord.tls.node_certificate import NodeTls
from croncord.upgrades.old_log import ConversionFailed, read_image

_log = logging.getLogger(__name__)

APPLY_SECONDS: Final = 0.03
"""Time spent applying entries before yielding to the event loop."""
SNAPSHOT_BYTES: Final = 32 * 1024 * 1024
DIGEST_SECONDS: Final = 1.0
"""Minimum interval between the leader's state digest announcements."""
_READ_ATTEMPT_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 0.05

StatusListener = Callable[[ReplicaStatus], None]


class RaftReplica:
    """One member of the Raft group. Raises ConfigError for unsafe settings.

    - `members`: the initial voters and their Raft addresses, including this node. An existing
      journal takes precedence. If this node is not listed, they are nodes of a group to join.
    - `joins_as`: voter, observer, or "auto" (a voter while there are fewer than five).
    - `advertise`: the address that other nodes connect to, if it differs from `listen`.
    - `on_failure`: called once, on the event loop, if this node must stop participating.
    - `before_snapshot`: awaited before the journal is compacted. Data that listeners derived from
      its commands must be on disk when it returns.
    - `make_room`: releases the emergency disk reserve and returns whether there was any.
    - `instance`: identifies this process, so that other members can reject a duplicate.
    - `cluster_id`: the cluster that admitted this node, for a journal that records none yet.
    """

    def __init__(
        self,
        *,
        name: str,
        listen: str,
        members: Mapping[str, str],
        data_dir: Path,
        secret: bytes | None,
        accepted: Sequence[bytes] = (),
        tls: NodeTls | None = None,
        settings: EngineSettings | None = None,
        joins_as: NodeRole = "auto",
        advertise: str = "",
        on_failure: Callable[[CronCordError], None] | None = None,
        before_snapshot: Callable[[], Awaitable[None]] = nothing_to_wait_for,
        make_room: Callable[[], bool] = lambda: False,
        instance: str = "",
        cluster_id: str = "",
    ) -> None:
        if not members:
            raise ConfigError(
                "Cannot create or join a cluster: the list of Raft members is empty",
                hint="To create a cluster, list every initial member with its address. To join an existing cluster, list any node of that cluster.",
            )
        exposed = [a for a in (listen, *members.values()) if not is_loopback(a)]
        if secret is None and exposed:
            raise ConfigError(
                f"The Raft address {exposed[0]} is reachable from other hosts, but no cluster secret is set",
                hint="Configure the same cluster secret on every node.",
            )
        self._name = name

        def new_store() -> Store:
            return ScratchFile(data_dir / "raft").store

        self._applier = Applier(new_store(), level=OLDEST_LEVEL)
        self._opener = LogOpener(self._applier, new_store)
        self._opened = asyncio.Event()
        self._conversion: asyncio.Task[None] | None = None
        self._opening_entry: Proposal | None = None
        self._on_failure = on_failure
        self._before_snapshot = before_snapshot
        self._snapshot_task: asyncio.Task[None] | None = None
        self._failure: CronCordError | None = None
        self._status_listeners: list[StatusListener] = []
        self._what_follows: FollowUpPlanner = no_follow_ups
        self._barriers: set[asyncio.Future[None]] = set()
        self._snapshot_index = 0
        self._snapshot_bytes = 0
        self._announced: tuple[int, str] | None = None
        self._announced_at = 0.0
        self._roster_version = (0, 0, 0)
        self._engine = EngineThread(
            name=name,
            listen=listen,
            members=members,
            directory=data_dir / "raft",
            secret=secret,
            accepted=accepted,
            tls=tls,
            settings=settings or EngineSettings(),
            decode=lambda parts: read_image(parts, new_store()),
            wants=joins_as,
            advertise=advertise,
            make_room=make_room,
            instance=instance,
            cluster_id=cluster_id,
        )

    # The `Replica` interface

    @property
    def state(self) -> ClusterState:
        """The state as of `status().applied_index`. Read only."""
        return self._applier.state

    def status(self) -> ReplicaStatus:
        status = self._engine.status(self._applier.applied_index)
        old = self._opener.old
        if old is None or old.is_empty:
            return status
        return msgspec.structs.replace(status, has_old_log=True)

    def metric_families(self) -> Iterable[Family]:
        return self._engine.metric_families()

    async def watch_event_loop(self) -> None:
        """Until cancelled, give up leadership when the event loop stalls. Start it after startup."""
        await self._engine.loop_watch.run(SystemClock())

    def is_working(self, within_seconds: float) -> bool:
        """Check that the consensus thread is alive and has ticked within that time."""
        return self._engine.is_working(within_seconds)

    async def start(self) -> None:
        """Open the journal, restore the committed state and start participating.

        Raises StoreError if the data is corrupted, and ConfigError if the address is in use.
        """
        await self._engine.start(
            self._drain,
            self._notify,
            self._fail,
            self.take_snapshot,
            self._compare_digest,
            complete=self._complete,
        )
        self._snapshot_index = self._engine.restored_index
        await self._applier.reach(self._engine.recovered_index)

    async def wait_until_open(self) -> None:
        """Wait until the state is that of the log, which is then at a known feature level."""
        await self._opened.wait()

    async def stop(self) -> None:
        """Stop participating. The journal is durable when this returns."""
        for task in (self._conversion, self._snapshot_task):
            if task is not None:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
        await self._engine.stop()
        self._applier.give_up()

    async def propose(
        self,
        command: Command[R_co],
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
        own_term: int = 0,
    ) -> Outcome[R_co]:
        """Commit the command, wait until this node has applied it, and return its outcome.

        A `request_id` (16 bytes) is applied only once, and repeats return the first outcome.

        Raises NeedsUpgrade if the cluster feature level does not support the command, LeaderChanged
        if it was not committed in `own_term` and never will be, NoLeader if it was certainly not
        sent, and OutcomeUnknown if it may still be applied.
        """
        self._check_running()
        if not self._opened.is_set():
            await self.barrier(timeout_seconds=timeout_seconds)
        check_level(self.state, command)
        request_id = os.urandom(REQUEST_ID_BYTES) if request_id is None else request_id
        entry = wrap(request_id, encode_command(command))
        loop = asyncio.get_running_loop()
        future = self._applier.expect(request_id, type(command))
        proposal = Proposal(
            request_id,
            entry,
            self._sequel_of(command),
            term=own_term,
            drop=lambda: loop.call_soon_threadsafe(self._resolve_dropped, future),
        )
        self._engine.submit(proposal)
        timer = loop.call_later(timeout_seconds, _time_out, future)
        try:
            return await future
        except TimeoutError:
            if proposal.withdraw():
                raise OutcomeUnknown(
                    f"The change was not confirmed within {timeout_seconds:g} s",
                    hint="The change may still take effect. It is safe to retry with the same idempotency key.",
                ) from None
            raise self._no_leader() from None
        finally:
            timer.cancel()
            self._applier.forget(request_id)
            self._engine.forget(proposal)

    def _resolve_dropped(self, future: asyncio.Future[Outcome]) -> None:
        """Fail a dropped proposal if it is still unapplied after all entries of earlier terms."""
        catching_up = asyncio.ensure_future(self.barrier())
        self._barriers.add(catching_up)

        def on_caught_up(_: object) -> None:
            self._barriers.discard(catching_up)
            if (
                not catching_up.cancelled()
                and catching_up.exception() is None
                and not future.done()
            ):
                future.set_exception(
                    LeaderChanged("The leader changed while the request was in progress")
                )

        catching_up.add_done_callback(on_caught_up)

    def stored_outcome(self, request_id: bytes, command_type: type[Command[R_co]]) -> Outcome[R_co]:
        return self._applier.stored_outcome(request_id, command_type)

    def applied_variant(self, request_id: bytes) -> bytes | None:
        """Return the request ID or its variant, if one was applied; see `requests.with_content`."""
        return self._applier.applied_variant(request_id)

    def own_term(self) -> int:
        """Return the term if this node is the leader and its state is current, otherwise 0."""
        if self._failure is not None or not self._opened.is_set():
            return 0
        return self._engine.own_term(self._applier.applied_index)

    async def barrier(self, *, timeout_seconds: float = 5.0) -> None:
        """Wait until this node has applied all entries committed before the call.

        Raises NoLeader.
        """
        self._check_running()
        try:
            async with asyncio.timeout(timeout_seconds):
                index = await self._read_index()
                while index is None:
                    await asyncio.sleep(_RETRY_SECONDS)
                    self._check_running()
                    index = await self._read_index()
                await self._applier.reach(index)
                await self._opened.wait()
        except TimeoutError:
            raise self._no_leader() from None

    async def _read_index(self) -> int | None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_READ_ATTEMPT_SECONDS):
                return await self._engine.read_index()
        return None

    def subscribe(self, listener: AppliedListener) -> Callable[[], None]:
        """Call the listener for each applied command. Returns an unsubscribe function."""
        return self._applier.subscribe(listener)

    def on_restored(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call the listener after each snapshot restore. Returns an unsubscribe function."""
        return self._applier.on_restored(listener)

    def set_follow_up_planner(self, what_follows: FollowUpPlanner) -> None:
        """Set the function whose follow-up commands are committed together with a run request."""
        self._what_follows = what_follows

    def answering(self) -> frozenset[str]:
        """Return the leader and the members that responded recently. Empty on other nodes."""
        return self._engine.answering()

    def on_status_change(self, listener: StatusListener) -> Callable[[], None]:
        """Report role, leader, term and quorum changes. Returns an unsubscribe function."""
        self._status_listeners.append(listener)
        return lambda: self._status_listeners.remove(listener)

    async def remove_member(self, name: str, *, timeout_seconds: float = 10.0) -> None:
        """Remove a voter, which may be this node, from the group.

        Raises NotReady if the change is not committed in time, for example because the remaining
        nodes would have no quorum.
        """
        try:
            async with asyncio.timeout(timeout_seconds):
                while name in self.status().members:
                    self._check_running()
                    self._engine.remove_member(name)
                    await asyncio.sleep(4 * _RETRY_SECONDS)
        except TimeoutError:
            raise NotReady(
                f"Timed out removing {name} from the cluster",
                hint="Check that a majority of the other nodes are running and have caught up.",
            ) from None

    def hint_address(self, name: str, address: str) -> None:
        """Suggest an address for a node that is not at its committed address.

        A wrong hint is harmless, because the peer must authenticate as that node.
        """
        self._engine.hint_address(name, address)

    async def transfer_leadership(self, *, timeout_seconds: float = 5.0) -> None:
        """Transfer leadership, and return when this node is no longer the leader.

        Does nothing on a follower or the only voter. Raises NotReady if no node takes over in time.
        """
        try:
            async with asyncio.timeout(timeout_seconds):
                while self.status().role == "leader" and len(self.status().members) > 1:
                    await self._engine.hand_leadership_over()
                    for _ in range(20):
                        await asyncio.sleep(_RETRY_SECONDS)
                        if self.status().role != "leader":
                            return
        except TimeoutError:
            raise NotReady(
                "Timed out transferring leadership to another node",
                hint="Check that the other nodes are running and have caught up, then try again.",
            ) from None

    def _sequel_of(self, command: Command) -> FollowUp | None:
        own = self._applier.applied_index + 1
        if not isinstance(command, TriggerRun) or not self._engine.is_free(own):
            return None
        following = self._what_follows(command)
        entries = tuple(wrap(os.urandom(REQUEST_ID_BYTES), encode_command(it)) for it in following)
        node = next((it.node for it in following if isinstance(it, ClaimRuns)), "")
        return FollowUp(entries, own + 1, node) if entries else None

    # Callbacks from the engine

    def _complete(self, entry: bytes, command: TriggerRun) -> None:
        """Submit a run request forwarded by another node, with its follow-up commands."""
        self._engine.submit_forwarded(entry, self._sequel_of(command))

    def _drain(self) -> None:
        """Apply committed entries for one time slice."""
        if self._conversion is not None:
            return  # it drains when it has finished
        deadline = time.monotonic() + APPLY_SECONDS
        try:
            for item in self._engine.handed():
                if not self._take(item):
                    self._conversion = asyncio.create_task(self._convert(item))
                    return
                if time.monotonic() > deadline:
                    self._engine.drain_later()
                    break
        except CronCordError as error:
            self._fail(error)
            return
        self._applier.advance(max(self._applier.applied_index, self._engine.quiet_index()))
        self._follow_opening()
        self._snapshot_when_due()
        self._announce_digest(time.monotonic())
        self._update_roster()

    def _take(self, item: LoopItem) -> bool:
        """Apply an entry or a snapshot. Return False if the entry needs a conversion first."""
        if item.restored is None:
            self._snapshot_bytes += len(item.entry)
            return self._opener.apply(item.index, item.entry, self._engine.loop_watch.paused)
        with self._engine.loop_watch.paused():
            self._opener.restore(item.index, item.restored)
        self._snapshot_index = item.index
        self._snapshot_bytes = 0
        return True

    async def _convert(self, item: LoopItem) -> None:
        try:
            conversion = await asyncio.to_thread(self._opener.convert, item.entry)
            with self._engine.loop_watch.paused():
                self._opener.adopt(item.index, item.entry, conversion)
        except CronCordError as error:
            self._fail(error)
            return
        except Exception as error:  # noqa: BLE001 - the node would otherwise wait forever
            _log.exception("could not use the converted data")
            self._fail(ConversionFailed(repr(error)))
            return
        if conversion is not None:
            _log.info("converted the data of an earlier release at Raft entry %d", item.index)
            self.take_snapshot()  # so that the next start need not convert again
        self._conversion = None
        self._drain()

    def _follow_opening(self) -> None:
        """Note that the log is open or, as its leader, append the entry that opens it."""
        if self._opened.is_set() or self._conversion is not None:
            return
        sent = self._opening_entry
        term = self._engine.own_term(self._applier.applied_index)
        is_open = self._opener.old is None
        if sent is not None and (is_open or sent.term != term):
            self._engine.forget(sent)
            self._opening_entry = None
        if is_open:
            self._opened.set()
            self._engine.allow_promotion()
        elif term and self._opening_entry is None:
            at = to_milliseconds(SystemClock().now())
            request_id = os.urandom(REQUEST_ID_BYTES)
            command = EnterLevel(at=at, by=f"node:{self._name}", level=LEVEL)
            entry = wrap(request_id, encode_command(command))
            self._opening_entry = Proposal(request_id, entry, term=term)
            self._engine.submit(self._opening_entry)

    def _update_roster(self) -> None:
        """Pass membership changes in the replicated state to the engine."""
        if self._applier.applied_index < self._engine.recovered_index:
            return  # during the replay at startup, the membership is out of date
        nodes = self.state.nodes
        removed = self.state.removed
        version = (nodes.digest, removed.digest, self.state.level)
        if version != self._roster_version and self.state.cluster_id:
            self._roster_version = version
            roster = roster_of(nodes, removed, self.state.level, self.state.cluster_id)
            self._engine.follow_roster(roster)

    def _snapshot_when_due(self) -> None:
        is_due = self._applier.is_snapshot_due(self._snapshot_index)
        if is_due or self._snapshot_bytes >= SNAPSHOT_BYTES:
            self.take_snapshot()

    def _announce_digest(self, now: float) -> None:
        digest = self._applier.last_digest
        if digest != self._announced and now - self._announced_at > DIGEST_SECONDS and digest:
            self._announced = digest
            self._announced_at = now
            self._engine.announce_digest(*digest)

    def _compare_digest(self, index: int, digest: str) -> None:
        try:
            self._applier.check_digest(index, digest)
        except CronCordError as error:
            self._fail(error)

    def take_snapshot(self) -> None:
        """Start writing a snapshot of the current state, so that the journal can be compacted."""
        if self._snapshot_task is not None:
            return  # one is already pending
        if self._opener.old is not None:
            return  # the state is still empty
        self._snapshot_index = self._applier.applied_index
        self._snapshot_bytes = 0
        snapshot = self._snapshot(self._applier.applied_index, self._applier.capture())
        self._snapshot_task = asyncio.get_running_loop().create_task(snapshot)

    async def _snapshot(self, index: int, encode: Callable[[], Iterable[bytes]]) -> None:
        try:
            await self._before_snapshot()
            self._engine.take_snapshot(index, encode)
        except CronCordError as error:
            # The journal stays as it is; the next snapshot tries again.
            _log.warning("could not take a Raft snapshot: %s", error)
        finally:
            self._snapshot_task = None

    def _notify(self) -> None:
        self._follow_opening()
        status = self.status()
        for listener in tuple(self._status_listeners):
            try:
                listener(status)
            except Exception:  # noqa: BLE001 - the fallback is named below
                # A failing listener must not keep the others from being notified.
                _log.exception("a status listener failed")

    def _fail(self, error: CronCordError) -> None:
        """Stop the engine after a fatal error and call `on_failure`."""
        if self._failure is not None:
            return
        self._failure = error
        _log.critical(
            "this node has stopped participating in the cluster: %s %s", error.message, error.hint
        )
        self._engine.halt()
        self._applier.give_up()
        if self._on_failure is not None:
            self._on_failure(error)

    def _check_running(self) -> None:
        if self._failure is not None:
            raise NotReady(
                f"This node has stopped participating in the cluster: {self._failure.message}",
                hint=self._failure.hint,
            )
        if not self._engine.is_running:
            raise NotReady(
                "This node is shutting down or has not started", hint="Try another node."
            )

    def _no_leader(self) -> NoLeader:
        status = self.status()
        if status.superseded_by is not None:
            check = superseded_check(self._name, status.superseded_by.name)
            return NoLeader(check.message, hint=check.advice)
        if not status.commit_index:
            return NoLeader(
                "This node has not joined its cluster yet, so it cannot commit changes",
                hint="Use another node, or wait. Joining needs a quorum of the existing voters.",
            )
        missing = sorted(set(status.members) - set(status.reachable))
        return NoLeader(
            "The cluster has no quorum (a majority of voters), so changes cannot be committed",
            hint=f"Unreachable from this node: {', '.join(missing)}."
            if missing
            else "A leader election is in progress. Try again in a second.",
        )


def _time_out(future: asyncio.Future[Outcome]) -> None:
    if not future.done():
        future.set_exception(TimeoutError())

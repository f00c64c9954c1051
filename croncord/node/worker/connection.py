"""A worker's session with a cluster member, for receiving assignments and reporting.

To the agent, this is the replicated state. While no member responds, that state does not change:
scripts keep running, claimed runs start, and the agent retries its proposals.
"""

import asyncio
import hashlib
import logging
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from typing import Final, TypeVar
from urllib.parse import urlsplit

import msgspec

from croncord.clock import Clock
from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.runs.record import Run, milliseconds
from croncord.errors import Conflict, CronCordError, NoLeader, Unreachable
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.member_link import MemberLink, Route, connect
from croncord.protocol.file_checks import JobWatch
from croncord.protocol.ports import LogKey, SecretStores
from croncord.protocol.secret_checks import read_problem
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import (
    AskHost,
    Attach,
    CatchUp,
    CheckSecret,
    Decided,
    Dismissed,
    DuplicateNode,
    FileWatches,
    HostAnswered,
    MemberMessage,
    NextKey,
    Orders,
    OutdatedCopy,
    Propose,
    RenewKey,
    Report,
    Revoked,
    SecretChecked,
    WorkerRequest,
)
from croncord.state.cluster.worker_orders import state_of
from croncord.state.command import Command
from croncord.state.commands import encode_command
from croncord.state.port import ReplicaStatus
from croncord.state.state import ClusterState, Outcome, Refusal

PERIOD_SECONDS: Final = 1.0
REPORT_SECONDS: Final = 2.5
"""Timeout for a report, short enough to switch members before the worker is marked as down. A
member that has no leader for this long is also dropped."""
PATIENCE_SECONDS_MAX: Final = 60.0
"""While no member has a leader, the time spent on each one doubles, up to this limit."""
RETRY_SECONDS: Final = 1.0
CONNECTION_SECONDS: Final = 5.0
"""How long a request waits for a connection."""
KEY_CHECK_SECONDS: Final = 3600.0
"""How often the worker asks whether its key is due for rotation."""
KEY_RETRY_SECONDS: Final = 5.0
REBOOT_REFUSAL_SECONDS: Final = 15.0
"""A rebooted worker is also refused as a duplicate, until the leader has marked it as down."""
_SAMPLES: Final = 5

log = logging.getLogger(__name__)

T = TypeVar("T")


def _is_rejection(error: CronCordError) -> bool:
    """Check whether the member is reachable but it or this worker rejects the other."""
    return not isinstance(error, Unreachable) or isinstance(error.__cause__, ssl.SSLError)


def _too_old() -> Conflict:
    return Conflict(
        f"the cluster is below feature level {OLDEST_LEVEL}, which this worker's release needs",
        hint="Upgrade the members. Until then, this worker runs only its autonomous jobs.",
    )


async def _without_host(*_request: object) -> bytes:
    raise Unreachable("this worker does not read its host's crontabs")


class Attachment:
    """Implements `ReplicatedState` over one connection at a time."""

    def __init__(
        self,
        *,
        greeting: Attach,
        credentials: WorkerCredentials,
        clock: Clock,
        urls: Iterable[str],
        tls: Callable[[str], ssl.SSLContext | None],
        active_attempts: Callable[[], Iterable[LogKey]],
        on_members: Callable[[Mapping[str, str]], None],
        on_dismissed: Callable[[Dismissed], None],
        stores: SecretStores,
        ask_host: Callable[[bytes, bool], Awaitable[bytes]] | None = None,
    ) -> None:
        """`urls` are the members' URLs; `tls` returns the TLS context for a URL.

        `active_attempts` returns the attempts that this worker tracks. `on_members` receives the members'
        URLs by name when they change. `on_dismissed` is called when this worker is removed.
        `ask_host` answers the data of an `AskHost`.
        """
        self._name = greeting.name
        self._disk = greeting.disk
        self._greeting = msgspec.structs.replace(greeting, level=LEVEL)
        self._ask_host = ask_host or _without_host
        self._credentials = credentials
        self._clock = clock
        self._urls = tuple(urls)
        self._tls = tls
        self._active_attempts = active_attempts
        self.earlier_attempts: frozenset[LogKey] = frozenset()
        """The attempts from before the current connection."""
        self._on_members = on_members
        self._on_dismissed = on_dismissed
        self._stores = stores
        self.on_file_watches: Callable[[tuple[JobWatch, ...]], None] = lambda _: None
        self.on_python_shim_expected: Callable[[], None] = lambda: None
        self.on_duplicate: Callable[[bool], None] = lambda _: None
        """Called with True when the cluster refuses this copy, and False when that has ended."""
        self.has_autonomous_jobs: Callable[[], bool] = bool
        self.has_unreported_times: Callable[[], bool] = bool
        self._refused: tuple[float, float] | None = None
        """The first and last refusal as a duplicate since the last connection."""
        self._state = ClusterState(level=OLDEST_LEVEL)
        self._upstream_runs: dict[str, Run] = {}
        self.adopted_jobs: tuple[str, ...] = ()
        self.members: dict[str, str] = {}
        """URLs of the nodes that store logs, by name."""
        self.member = ""
        """The member that sent the latest assignments."""
        self.unreachable: set[str] = set()
        """URLs whose last connection attempt failed. They are tried last."""
        self.refusal = ""
        """Why the cluster currently rejects this worker, if it does."""
        self.link: MemberLink | None = None
        """The connection to the member that sends its assignments."""
        self._connected = asyncio.Event()
        self._listeners: list[Callable[..., None]] = []
        self._offsets: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)
        """Round-trip times, each with the measured clock offset in milliseconds."""
        self._logged: dict[str, str] = {}
        """The last warning about each URL since this worker was last connected."""
        self._give_up_seconds = REPORT_SECONDS
        self._previous_url = ""
        """The URL of the previous connection."""
        self._is_cluster_too_old = False

    # Replicated state

    @property
    def state(self) -> ClusterState:
        """This worker's partial view of the replicated state."""
        return self._state

    def status(self) -> ReplicaStatus:
        """Return a minimal status, since a worker is not in the Raft group."""
        return ReplicaStatus(
            name=self._name,
            role="observer",
            leader=None,
            term=0,
            commit_index=0,
            applied_index=0,
            has_quorum=self.link is not None,
            contact_age_seconds=0.0,
            members=(),
            reachable=(),
            disk=self._disk,
        )

    async def propose(
        self,
        command: Command,
        *,
        timeout_seconds: float = 5.0,  # noqa: ARG002  # the member has its own
        request_id: bytes | None = None,  # noqa: ARG002  # what a worker says may be repeated
    ) -> Outcome:
        """Propose through the member. The resulting assignments arrive before this returns."""
        decided = await self._ask(Propose(command=encode_command(command)), Decided)
        refusal = Refusal(decided.code, decided.message) if decided.code else None
        return Outcome(refusal=refusal)

    async def barrier(self, *, timeout_seconds: float = 5.0) -> None:  # noqa: ARG002  # likewise
        """Wait until all assignments committed so far have arrived."""
        await self._ask(CatchUp(), type(None))

    def subscribe(self, listener: Callable[..., None]) -> Callable[[], None]:
        """Call `listener` when assignments arrive. Return an unsubscribe function."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def on_restored(self, _listener: Callable[[], None], /) -> Callable[[], None]:
        """Do nothing, because a worker receives no snapshots."""
        return lambda: None

    async def _ask(self, question: WorkerRequest, kind: type[T]) -> T:
        """Send a request to the member, waiting briefly for a connection if there is none."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CONNECTION_SECONDS):
                await self._connected.wait()
        if self.link is None:
            raise NoLeader("this worker cannot reach any member of the cluster")
        return await self.link.ask(question, kind)

    def ended_run(self, run_id: str) -> Run | None:
        """Return the record of an upstream run of one of this worker's runs."""
        return self._upstream_runs.get(run_id)

    def has_reported_all(self) -> bool:
        """Whether the cluster is known to have this worker's autonomous runs."""
        # A link alone proves nothing: a member that lags accepts a removed worker for a moment.
        return self.link is not None and not self.has_unreported_times()

    def ahead_of_leader_ms(self) -> int:
        """Return how far this host's clock is ahead of the leader's, as last measured."""
        return min(self._offsets)[1] if self._offsets else 0

    # Connection management

    async def run(self, measure: Callable[[int, int], Vitals]) -> None:
        """Stay connected and report vitals every second, until cancelled."""
        try:
            while True:
                if await self._attach():
                    await self._report(measure)
                else:
                    await self._clock.sleep(RETRY_SECONDS)
        finally:
            if self.link is not None:
                await self.link.close()

    def _ordered_urls(self) -> list[str]:
        """Return the members' URLs in a per-worker order, which spreads workers over members.

        Unreachable members and the previous one come last, because connecting to them may time out.
        """

        def place(url: str) -> bytes:
            return hashlib.blake2b(f"{self._name}\n{url}".encode(), digest_size=8).digest()

        now = sorted(self.members.values(), key=place)
        all_urls = dict.fromkeys((*now, *sorted(self._urls, key=place)))
        return sorted(
            all_urls, key=lambda url: (url in self.unreachable, url == self._previous_url)
        )

    async def _attach(self) -> bool:
        """Try the members in turn; return whether one has accepted this worker."""
        refusal = ""
        for url in self._ordered_urls():
            self.earlier_attempts = frozenset(self._active_attempts())
            greeting = msgspec.structs.replace(self._greeting, in_hand=tuple(self.earlier_attempts))
            try:
                self.link = await self._connect_for_orders(url, greeting)
            except Revoked as error:
                refusal = self._follow_removal(url, error)
                break
            except CronCordError as error:
                if error.message != self._logged.get(url):
                    self._logged[url] = error.message
                    log.warning(
                        "cannot connect to a cluster member: %s. %s", error.message, error.hint
                    )
                if _is_rejection(error):
                    refusal = error.message
                self._note_refusal(error)
                if isinstance(error, DuplicateNode):  # the other members would reject it too
                    break
            else:
                self._refused = None
                self._credentials.note_accepted()
                self.on_duplicate(False)
                self._connected.set()
                log.info("connected to %s", url)
                self._logged.clear()
                break
        else:
            if self._refused and self._refused[1] - self._refused[0] < REBOOT_REFUSAL_SECONDS:
                self.on_duplicate(False)
        self.refusal = "" if self.link else refusal
        return self.link is not None

    def _follow_removal(self, url: str, error: Revoked) -> str:
        """Leave the cluster, unless autonomous jobs must outlast a restore. Return why it waits."""
        if not (error.is_awaited and self.has_autonomous_jobs()):
            self._on_dismissed(Dismissed(may_rejoin=error.may_rejoin))
            return ""
        refusal = (
            "the cluster was restored from a backup, so this worker runs only its autonomous jobs "
            f"until it joins again; run `croncord cluster join-token --name {self._name}` on a member"
        )
        if self._logged.get(url) != refusal:
            self._logged[url] = refusal
            log.warning("%s", refusal)
        return refusal

    def _note_refusal(self, error: CronCordError) -> None:
        if isinstance(error, DuplicateNode | OutdatedCopy):
            self.on_duplicate(True)
            now = self._clock.monotonic()
            first = self._refused[0] if self._refused else now
            self._refused = (first, now) if isinstance(error, DuplicateNode) else None

    async def _connect_for_orders(self, url: str, greeting: Attach) -> MemberLink:
        link = await self._connect(url, greeting, self._take)
        if self._is_cluster_too_old:
            # Only `Orders` name the feature level, and this request waits for them.
            with suppress(CronCordError):
                await link.ask(CatchUp(), type(None))
        if self._is_cluster_too_old:
            await link.close()
            raise _too_old()
        return link

    async def connect_for_outputs(self, url: str) -> MemberLink:
        """Open an extra connection that receives no assignments. Raises CronCordError."""
        greeting = msgspec.structs.replace(self._greeting, wants_orders=False)
        return await self._connect(url, greeting, lambda _: None)

    async def _connect(
        self, url: str, greeting: Attach, on_message: Callable[[MemberMessage], None]
    ) -> MemberLink:
        known = (*self.members.values(), *self._urls)
        hosts = dict.fromkeys(filter(None, (urlsplit(it).hostname for it in known)))
        credentials = self._credentials
        try:
            link = await connect(
                Route(url, self._tls(url), () if url in self.members.values() else tuple(hosts)),
                credentials.add_to(greeting),
                secret=credentials.secret,
                claim=credentials.claim(greeting),
                now_ms=milliseconds(self._clock.now()) - self.ahead_of_leader_ms(),
                on_message=on_message,
            )
        except Unreachable:
            self.unreachable.add(url)
            raise
        self.unreachable.discard(url)
        return link

    async def _report(self, measure: Callable[[int, int], Vitals]) -> None:
        """Send reports while the connection lasts and they reach a leader."""
        link = self.link
        assert link is not None, "it was opened"
        credential = self._credentials.secret
        link.in_background(self._rotate_key(link))
        give_up_at = self._clock.monotonic() + self._give_up_seconds
        while not link.is_closed:
            next_at = self._clock.monotonic() + PERIOD_SECONDS
            report = Report(vitals=measure(self._state.load_of(self._name), 0))
            asked_at = self._clock.monotonic()
            clock_ms = milliseconds(self._clock.now())
            try:
                leader_ms = await link.ask(report, int, seconds=REPORT_SECONDS)
            except CronCordError as error:
                if self._clock.monotonic() >= give_up_at:
                    await link.close()
                    self._give_up_seconds = min(2 * self._give_up_seconds, PATIENCE_SECONDS_MAX)
                if link.is_closed:
                    log.warning("lost the connection to %s: %s", link.url, error.message)
            else:
                self._give_up_seconds = REPORT_SECONDS
                give_up_at = self._clock.monotonic() + REPORT_SECONDS
                delay = self._clock.monotonic() - asked_at
                self._offsets.append((delay, clock_ms + round(delay * 500) - leader_ms))
            await link.closed_within(next_at - self._clock.monotonic())
        self._connected.clear()
        self.on_file_watches(())
        is_rotated = credential != self._credentials.secret
        self.link = None
        self._previous_url = "" if is_rotated else link.url

    async def _rotate_key(self, link: MemberLink) -> None:
        """Ask for the next key until the member issues one, then store it and reconnect with it."""
        while True:
            try:
                received = (await link.ask(RenewKey(), NextKey)).key
                if received is not None:
                    self._credentials.replace_key(received)
                    break
                wait_seconds = KEY_CHECK_SECONDS
            except (CronCordError, OSError) as error:
                log.warning("cannot get a new worker key yet: %s", error)
                wait_seconds = KEY_RETRY_SECONDS
            await self._clock.sleep(wait_seconds)
        log.info("reconnecting with a new worker key")
        await link.close()

    async def _check_secret(self, link: MemberLink, check: CheckSecret) -> None:
        problem = await read_problem(self._stores, check.reference)
        try:
            await link.ask(SecretChecked(number=check.number, problem=problem), type(None))
        except CronCordError as error:
            log.warning("could not report the result of a secret check: %s", error.message)

    async def _answer_for_host(self, link: MemberLink, asked: AskHost) -> None:
        try:
            reply = HostAnswered(
                number=asked.number, data=await self._ask_host(asked.data, asked.is_change)
            )
        except CronCordError as error:
            reply = HostAnswered(number=asked.number, error=error.message)
        try:
            await link.ask(reply, type(None))
        except CronCordError as error:
            log.warning("could not report on this host's crontabs: %s", error.message)

    def _take(self, incoming: MemberMessage) -> None:
        if isinstance(incoming, Dismissed):
            self._on_dismissed(incoming)
        if isinstance(incoming, FileWatches):
            self.on_file_watches(incoming.watches)
        if isinstance(incoming, CheckSecret) and self.link is not None:
            self.link.in_background(self._check_secret(self.link, incoming))
        if isinstance(incoming, AskHost) and self.link is not None:
            self.link.in_background(self._answer_for_host(self.link, incoming))
        if not isinstance(incoming, Orders):
            return
        self._is_cluster_too_old = incoming.level < OLDEST_LEVEL
        if self._is_cluster_too_old:
            raise _too_old()  # closes the connection, before the cluster rejects a result
        self._state = state_of(incoming, self._state)
        self.member = incoming.member
        self.adopted_jobs = incoming.adopted
        if incoming.expects_python_shim:
            self.on_python_shim_expected()
        self._upstream_runs = {run.id: run for run in incoming.before}
        if incoming.members != self.members:
            self.members = dict(incoming.members)
            self._on_members(self.members)
        for listener in tuple(self._listeners):
            listener()

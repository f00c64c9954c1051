"""Setup of a member's background tasks for run logs and run history."""

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from typing import Any, Final

from croncord.clock import Clock
from croncord.errors import CronCordError
from croncord.logs.health import LogHealth
from croncord.logs.history.future_records import RetractedRecords
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.history.run_sync import RunHistorySync
from croncord.logs.history.totals_sync import TotalsSync
from croncord.logs.log_store import LogStore
from croncord.logs.replication.absence import Locator
from croncord.logs.replication.copying import PeerAccess
from croncord.logs.replication.durability import DurabilityTracker
from croncord.logs.replication.lost_logs import LostLogCloser
from croncord.logs.replication.rejoined_node import RejoinReconciler
from croncord.logs.replication.replicator import Replicator
from croncord.logs.replication.required_copies import RequiredCopies
from croncord.logs.replication.survey import Survey
from croncord.logs.retention import Retention
from croncord.logs.scrub import Scrub
from croncord.metrics import Family, Sample, counter, gauge
from croncord.node.peers.client import HttpPeers
from croncord.protocol.ports import Absence
from croncord.state.port import Replica

RETRY_SECONDS: Final = 1.0


class LogMaintenance:
    """The components that replicate, recover, expire and scrub run logs and run records."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        store: LogStore,
        run_history: RunHistoryStore,
        peers: HttpPeers,
        clock: Clock,
        ages: Clock,
        address_of: Callable[[str], str | None],
        other_addresses: Callable[[], Mapping[str, str]],
    ) -> None:
        """Build the components without starting them.

        `ages` is the clock for retention. `other_addresses` returns the URLs of the other members,
        by name.
        """
        self._replica = replica
        self._clock = clock
        local = store.local
        common: dict[str, Any] = {"name": name, "replica": replica, "local": local, "clock": clock}
        reach: dict[str, Any] = {"peers": peers, "address_of": address_of}
        self._replicator = Replicator(local, peers, node=name, address_of=address_of)
        self._keeper = RequiredCopies(
            name=name,
            replica=replica,
            run_history=run_history,
            follower=self._replicator,
            held=local,
        )
        self._survey = Survey(
            **common,
            run_history=run_history,
            keeper=self._keeper,
            replicator=self._replicator,
            locator=Locator(PeerAccess(peers, address_of)),
        )
        self._closer = LostLogCloser(**common, **reach)
        self._returning = RejoinReconciler(**common, follower=self._replicator)
        self._confirming = DurabilityTracker(**common, **reach)
        self._retention = Retention(
            local,
            run_history,
            ages,
            lambda: replica.state,
            stop_copying=self._replicator.drop,
        )
        self._filler = RunHistorySync(
            run_history,
            peers,
            clock=clock,
            addresses=other_addresses,
            oldest=self._retention.oldest,
            unexpired=self._retention.unexpired,
        )
        self._totals = TotalsSync(
            run_history.totals, peers, clock=clock, ages=ages, addresses=other_addresses
        )
        self._taken_back = RetractedRecords(run_history, clock, replica)
        self._scrub = Scrub(local, run_history, clock=clock)
        self.health = LogHealth(local=local, clock=clock)
        self._stop_keeping: Callable[[], None] = lambda: None
        self._local = local

    def metric_families(self) -> Iterable[Family]:
        """Return the run log metrics."""
        gaps = self._local.gaps.totals
        return (
            gauge(
                "croncord_output_copies",
                "Number of complete run logs stored on this node",
                self._local.count_whole(),
            ),
            gauge(
                "croncord_output_copies_missing",
                "Number of complete run logs that this node still has to copy from other nodes",
                # It omits the logs that only wait for the next batch of copies.
                len(self._replicator.overdue) + gaps[Absence.UNREACHABLE].runs,
            ),
            Family(
                "croncord_output_given_up",
                "gauge",
                "Number of runs whose logs this node gave up copying because no node has them, by reason",
                [Sample(gaps[it].runs, {"reason": it}) for it in (Absence.DELETED, Absence.LOST)],
            ),
            gauge(
                "croncord_output_unconfirmed_bytes",
                "Log bytes from this node's running scripts that are waiting to be written to disk on a quorum of nodes",
                self._confirming.unconfirmed_bytes(),
            ),
            gauge(
                "croncord_output_damaged",
                "Number of corrupted run logs on this node's disk that are not repaired yet",
                len(self._local.damaged),
            ),
            counter(
                "croncord_output_dropped_bytes_total",
                "Bytes of run logs dropped for lack of disk space since this node started",
                [({}, self._local.dropped_bytes)],
            ),
        )

    def start(self) -> Iterator[tuple[str, Coroutine[Any, Any, None]]]:
        """Start log replication, and yield the background tasks with their names."""
        self._stop_keeping = self._keeper.start()
        yield "output-closer", self._closer.run()
        yield "output-returning", self._returning.run()
        yield "output-confirming", self._confirming.run()
        yield "output-survey", self._survey_after_retention()
        yield "retention", self._when_up_to_date(self._retention.run)
        yield "ledger-fill", self._filler.run()
        yield "totals", self._when_up_to_date(self._totals.run)
        yield "taken-back", self._taken_back.run()
        yield "scrub", self._scrub.run()

    async def stop(self) -> None:
        """Stop log replication. The caller must cancel the background tasks."""
        self._stop_keeping()
        await self._replicator.stop()

    async def _survey_after_retention(self) -> None:
        # A start replays expired records on all nodes, and their logs would count as lost.
        await self._retention.has_run.wait()
        await self._survey.run()

    async def _when_up_to_date(self, work: Callable[[], Awaitable[None]]) -> None:
        """Start work that must not act on outdated job definitions or an outdated member list."""
        while True:
            try:
                await self._replica.barrier()
            except CronCordError:  # no quorum yet
                await self._clock.sleep(RETRY_SECONDS)
            else:
                break
        await work()

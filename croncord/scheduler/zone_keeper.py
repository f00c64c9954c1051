"""Gives this member the cluster's time zone rules, and the cluster this member's newer ones."""

import asyncio
import contextlib
import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Final

from croncord.clock import Clock, to_milliseconds
from croncord.errors import CronCordError
from croncord.schedule.kinds import to_seconds
from croncord.schedule.zone_files import newer_host_release, parse_zone
from croncord.schedule.zones import RULES, UTC_NAMES, Edition, offsets_differ, tzdata_version
from croncord.scheduler.planner_input import PlannerInput
from croncord.scheduler.zone_updates import correct_next_times, zones_in
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.cluster.zone_rules import (
    REPLACED_RULES,
    ZONE_RULES,
    ShareZoneRules,
    ZoneRules,
    ZoneUpdate,
)
from croncord.state.command import Command
from croncord.state.jobs import PutJob
from croncord.state.port import Replica
from croncord.state.state import ClusterState, Outcome

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 60.0
RETRY_SECONDS: Final = 5.0
_PER_COMMAND: Final = 100


def use_rules_of(state: ClusterState) -> None:
    """Make this process compute times with the cluster's rules."""
    earlier: defaultdict[str, tuple[Edition, ...]] = defaultdict(tuple)
    for _, it in sorted(REPLACED_RULES.of(state).items()):
        earlier[it.zone] += (Edition(it.data, to_seconds(it.until)),)
    RULES.use_shared({name: (it.data, earlier[name]) for name, it in ZONE_RULES.of(state).items()})


def prepare_restore(state: ClusterState, node: str, since: datetime, until: datetime) -> None:
    """Use a backup's rules, and this machine's newer ones where those make runs due earlier.

    The old cluster may have followed either between these times, so a restore must skip both.
    """
    updates = []
    for name, old in ZONE_RULES.of(state).items():
        file = RULES.local_file(name)
        if file is None or file.version <= old.version or since == until:
            continue
        before, after = (until.astimezone(parse_zone(name, it.data)) for it in (old, file))
        if after.replace(tzinfo=None) > before.replace(tzinfo=None):
            new = ZoneRules(version=file.version, data=file.data, node=node)
            updates.append(ZoneUpdate(zone=name, rules=new, replaces=old, changes_offsets=True))
    if updates:
        version = tzdata_version()
        ShareZoneRules(at=since, node=node, tzdata=version, updates=tuple(updates)).apply(state)
    use_rules_of(state)
    facts = PlannerInput(now=since, term=state.term, leader=node, silent_seconds={})
    if corrections := correct_next_times(state, facts, len(state.jobs) + 1):
        corrections.apply(state)


class ZoneKeeper:
    """Runs on every member.

    It checks the host for a newer release every minute. Workers supply no rules. An update that
    changes UTC offsets is audited as `cluster.time-zones`.
    """

    def __init__(self, *, name: str, replica: Replica, clock: Clock) -> None:
        self._name = name
        self._replica = replica
        self._clock = clock
        self._wakeup = asyncio.Event()
        self._lock = asyncio.Lock()
        self._has_shared = False
        self._unreadable: set[str] = set()
        self._job_zones: set[str] = set()
        self._job_zones_stamp: object = None

    async def run(self) -> None:
        with contextlib.ExitStack() as subscriptions:
            subscriptions.callback(self._replica.subscribe(self._on_applied))
            subscriptions.callback(self._replica.on_restored(self._use_rules))
            RULES.use_host(newer_host_release())
            self._use_rules()
            while True:
                self._wakeup.clear()
                seconds = CHECK_SECONDS
                try:
                    await self.share()
                except CronCordError as error:
                    log.info("could not share the time zone rules: %s", error.message)
                    seconds = RETRY_SECONDS
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(seconds):
                        await self._wakeup.wait()

    async def share_first(self) -> None:
        """Let rules that were installed during a restart take effect before this node schedules."""
        if not self._has_shared:
            await self.share()
            self._has_shared = True

    async def share(self) -> None:
        async with self._lock:
            state = self._replica.state
            zones = {*ZONE_RULES.of(state), *self._zones_in_use(state)}
            # Record the rules that the stored times come from, before newer ones replace them.
            await self._propose(zones.difference(ZONE_RULES.of(state)))
            RULES.use_host(await asyncio.to_thread(newer_host_release))
            await self._propose(zones)
            me = self._replica.state.nodes.get(self._name)
            if me is not None and not me.joining and me.tzdata != tzdata_version():
                await self._commit(())

    def _zones_in_use(self, state: ClusterState) -> set[str]:
        if self._job_zones_stamp is not state.definitions_stamp:
            self._job_zones = {zone for job in state.jobs.values() for zone in zones_in(job.spec)}
            self._job_zones_stamp = state.definitions_stamp
        zones = self._job_zones | {it.spec.timezone for it in state.calendars.values()}
        if report := state.notify_rule.report:
            zones.add(report.timezone)
        return zones - UTC_NAMES

    def _use_rules(self) -> None:
        use_rules_of(self._replica.state)
        self._wakeup.set()

    def _on_applied(self, _index: int, command: Command, _outcome: Outcome) -> None:
        if isinstance(command, (ShareZoneRules, RescheduleJobs, RaiseLevel)):
            self._use_rules()
        elif isinstance(command, PutJob):
            shared = ZONE_RULES.of(self._replica.state)
            if any(it not in shared for it in zones_in(command.spec)):
                self._wakeup.set()

    async def _propose(self, zones: set[str]) -> None:
        if not zones:
            return
        stored = dict(ZONE_RULES.of(self._replica.state))
        now = to_seconds(self._clock.now())
        updates = await asyncio.to_thread(self._updates, sorted(zones), stored, now)
        for first in range(0, len(updates), _PER_COMMAND):
            await self._commit(tuple(updates[first : first + _PER_COMMAND]))

    async def _commit(self, updates: tuple[ZoneUpdate, ...]) -> None:
        await self._replica.barrier()  # an update must not be dated before an election
        command = ShareZoneRules(
            at=to_milliseconds(self._clock.now()),
            by=f"node:{self._name}",
            node=self._name,
            tzdata=tzdata_version(),
            updates=updates,
        )
        for change in (await self._replica.propose(command)).value or ():
            log.info("updated the time zone rules of %s", change)

    def _updates(
        self, zones: Iterable[str], stored: Mapping[str, ZoneRules], now: int
    ) -> list[ZoneUpdate]:
        updates = []
        for name in zones:
            file = RULES.local_file(name)
            old = stored.get(name)
            if file is None:  # only other members know this zone
                continue
            if file.version < tzdata_version() and name not in self._unreadable:
                self._unreadable.add(name)
                log.warning("cannot read the host's rules for %s; reinstall its tzdata", name)
            new = ZoneRules(version=file.version, data=file.data, node=self._name)
            if old is None:
                updates.append(ZoneUpdate(zone=name, rules=new))
            elif _supersedes(new, old):
                differ = offsets_differ(name, old.data, new.data, now)
                updates.append(
                    ZoneUpdate(zone=name, rules=new, replaces=old, changes_offsets=differ)
                )
        return updates


def _supersedes(new: ZoneRules, old: ZoneRules) -> bool:
    # The member may have read the file while the package was being installed.
    is_correction = (new.version, new.node) == (old.version, old.node) and new.data != old.data
    return new.version > old.version or is_correction

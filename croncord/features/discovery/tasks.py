"""Moves entries, and watches adopted ones. Each member does so for itself and its workers."""

import asyncio
import logging
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from itertools import islice
from typing import Final

from msgspec.structs import replace

from croncord.clock.changes import next_change
from croncord.clock.pacing import paced
from croncord.config.settings import Settings
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.errors import CronCordError, VersionChanged
from croncord.features.discovery.abandoned import abandoned_entries
from croncord.features.discovery.changes.comparison import alert_text, what_is_missing
from croncord.features.discovery.host_process import HostProcess
from croncord.features.discovery.hosts import Hosts
from croncord.features.discovery.inventory import Fleet
from croncord.features.discovery.messages import Inventory, Result, Scan
from croncord.features.discovery.ownership import HostEntries, adoptions_by_node
from croncord.features.discovery.steps import Steps, as_released, awaited_recall, order_for
from croncord.service import Services
from croncord.service.adoption_status import unsettled_adoptions
from croncord.service.state_client import error_of
from croncord.service.supervisor import Tasks, report_failure
from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions
from croncord.state.adoptions.table import ADOPTIONS, Adoption, scheduler_of
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus

_log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 60.0
UNFINISHED_AFTER: Final = timedelta(minutes=5)
WATCHED_AFTER_RELEASE: Final = timedelta(days=1)
"""An editor that was opened before the release can still save the marker."""
SEARCHED_AFTER_JOIN: Final = WATCHED_AFTER_RELEASE
"""No longer than a purged job's record lasts, because a purge disables its entry on purpose."""
_ABANDONED_MAX: Final = 100
"""Per search, because a worker's reply is untrusted."""
_POLL_SECONDS: Final = 0.5
_RETRY_SECONDS: Final = 3.0
_ORDERS_MAX: Final = 50


def tasks(services: Services, settings: Settings) -> Tasks:
    services.get(Hosts).own = HostProcess(settings, user=services.admins_identity)
    yield "adoptions", Handovers(services).run
    yield "unfinished-adoptions", UnfinishedAdoptions(services).run
    yield "abandoned-entries", AbandonedEntries(services).run


async def _commit(services: Services, changes: Iterable[AdoptionChange]) -> None:
    table = ADOPTIONS.of(services.replica.state)
    needed = tuple(it for it in changes if it.forgets or it.adoption != table.get(it.adoption.key))
    for start in range(0, len(needed), _ORDERS_MAX):
        command = ChangeAdoptions(
            at=services.state_client.now(),
            by=f"node:{services.name}",
            changes=needed[start : start + _ORDERS_MAX],
        )
        if refusal := (await services.replica.propose(command)).refusal:
            raise error_of(refusal)


class NodeHandover:
    """The work for one node. Its steps never overlap, and each begins with the latest state."""

    def __init__(self, services: Services, node: str) -> None:
        self._services = services
        self._node = node
        self._hosts = services.get(Hosts)
        self._check_at = 0.0
        self._retry_at: dict[tuple[str, str], float] = {}
        """By the key and request of an adoption that waits."""
        self._settled: Sequence[Adoption] = ()
        """The last list without moving or draining adoptions. A change makes a new list."""
        self.task: asyncio.Task[None] | None = None

    def is_due(self, adoptions: Sequence[Adoption]) -> bool:
        if adoptions is self._settled:
            return bool(self._to_check(adoptions))
        if not any(it.is_moving or it.phase == "draining" for it in adoptions):
            self._settled = adoptions
        return bool(
            self._moving(adoptions) or self._drained(adoptions) or self._to_check(adoptions)
        )

    async def run(self, keys: Sequence[str]) -> None:
        try:
            await self.step(keys)
        except VersionChanged:
            pass  # a user's request came first, and the next step includes it
        except CronCordError as error:
            _log.warning("could not move or check the entries of %s: %s", self._node, error)
            await self._services.clock.sleep(_RETRY_SECONDS)
        except Exception as bug:  # noqa: BLE001 - a restart would interrupt the other nodes
            report_failure(f"moving the entries of {self._node}", bug)
            await self._services.clock.sleep(CHECK_SECONDS)

    async def step(self, keys: Sequence[str]) -> None:
        # An order from an outdated state could undo a later one.
        await self._services.replica.barrier()
        table = ADOPTIONS.of(self._services.replica.state)
        adoptions = [it for it in map(table.get, keys) if it and it.node == self._node]
        if moving := self._moving(adoptions):
            await self._move(moving[:_ORDERS_MAX])
        elif drained := self._drained(adoptions):
            await _commit(self._services, drained)
        elif watched := self._to_check(adoptions):
            await self._check(watched)

    def _steps(self, adoption: Adoption) -> Steps:
        return Steps(self._services.replica.state, adoption, self._services.state_client.now())

    def _moving(self, adoptions: Sequence[Adoption]) -> list[Adoption]:
        """Return those that are due. Stopped releases come first, because nothing runs them."""
        now = self._services.clock.monotonic()
        self._retry_at = {key: at for key, at in self._retry_at.items() if at > now}
        due = [
            it for it in adoptions if it.is_moving and (it.key, it.request) not in self._retry_at
        ]
        return [it for it in due if it.phase == "returning"] or due

    def _drained(self, adoptions: Sequence[Adoption]) -> list[AdoptionChange]:
        changes = (self._steps(it).end_draining() for it in adoptions if it.phase == "draining")
        return [it for it in changes if it]

    def _to_check(self, adoptions: Sequence[Adoption]) -> list[Adoption]:
        if self._services.clock.monotonic() < self._check_at:
            return []
        now = self._services.state_client.now()
        return [it for it in adoptions if self._is_watched(it, now)]

    def _is_watched(self, adoption: Adoption, now: datetime) -> bool:
        job = self._services.replica.state.jobs.get(adoption.key)
        if adoption.phase == "failed":
            return adoption.is_unconfirmed
        if adoption.phase not in ("adopted", "released"):
            return False
        if job is None or adoption.has_conflict:
            return adoption.has_conflict or adoption.phase == "adopted"
        since = max(adoption.requested_at, adoption.restored_at or adoption.requested_at)
        is_recent = now - since < WATCHED_AFTER_RELEASE
        return adoption.phase == "adopted" or not job.spec.paused or is_recent

    async def _move(self, adoptions: Sequence[Adoption]) -> None:
        services = self._services
        held = [awaited_recall(services.replica.state, it) for it in adoptions]
        ready = (it for it, wait in zip(adoptions, held, strict=True) if wait is None)
        orders = [order_for(services.replica.state, it) for it in ready]
        try:
            results = await self._hosts.move(self._node, orders) if orders else ()
        except CronCordError as error:
            results = [
                Result(outcome="wait", reason=error.message, retry_seconds=_RETRY_SECONDS)
            ] * len(orders)
        changes = []
        replies = iter(results)
        async for adoption, wait in paced(zip(adoptions, held, strict=True)):
            result = wait or next(replies)
            changes.append(self._steps(adoption).after(result))
            if result.outcome == "wait" or result.reason:
                seconds = max(result.retry_seconds, 1.0)
                self._retry_at[adoption.key, adoption.request] = (
                    services.clock.monotonic() + seconds
                )
        await _commit(services, changes)
        for change in changes:
            for command in self._steps(change.adoption).false_misses():
                await services.replica.propose(command)

    async def _check(self, adoptions: Sequence[Adoption]) -> None:
        services = self._services
        self._check_at = services.clock.monotonic() + CHECK_SECONDS
        node = services.replica.state.nodes.get(self._node)
        if node is None:  # it was removed while the step waited for the latest state
            return
        retargeted = tuple(it.job_id for it in adoptions if self._steps(it).is_retargeted())
        jobs = (services.replica.state.jobs.get(it.key) for it in adoptions)
        names = tuple((it.id, it.spec.name) for it in jobs if it)
        scan = Scan(retargeted=retargeted, job_names=names, is_brief=True)
        # It is connected, even if the leader has not noticed that yet.
        reply = (await self._hosts.scan([replace(node, up=True)], scan))[node.name]
        if not isinstance(reply, Inventory):
            _log.warning("could not check the adopted entries of %s: %s", node.name, reply.reason)
            return
        host = HostEntries(reply)
        adopted = [it.job_id for it in adoptions if it.phase == "adopted"]
        lacks_all = len(adopted) > 1 and host.by_marker.keys().isdisjoint(adopted)
        changes = [self._checked(host, it, lacks_all=lacks_all) async for it in paced(adoptions)]
        await _commit(services, changes)

    def _checked(self, host: HostEntries, adoption: Adoption, *, lacks_all: bool) -> AdoptionChange:
        if adoption.phase == "adopted" and adoption.job_id in host.inventory.receipts:
            return self._steps(adoption).follow_local_release()
        job = self._services.replica.state.jobs.get(adoption.key)
        conflict = host.conflict(adoption, job)
        is_adopted = adoption.phase == "adopted"
        is_unmarked = adoption.job_id not in host.by_marker and not host.inventory.gaps
        if adoption.phase == "failed" and adoption.job_id in host.by_marker:
            adoption = _resumed(adoption, job)
        elif is_adopted and job is None and is_unmarked:
            adoption = as_released(adoption)
        elif conflict and host.was_released_locally(adoption):
            now = self._services.state_client.now()
            by = f"node:{self._node}"
            adoption = replace(as_released(adoption), requested_at=now, requested_by=by)
            return AdoptionChange(adoption=adoption, paused=True)
        elif is_adopted and job is not None and not conflict:
            adoption = self._compared(host, adoption, job, lacks_all=lacks_all)
        elif conflict or not host.inventory.gaps:
            adoption = replace(
                adoption,
                is_unconfirmed=False,
                has_conflict=bool(conflict),
                is_changed=False,
                alert=conflict,
            )
        return AdoptionChange(adoption=adoption)

    def _compared(
        self, host: HostEntries, adoption: Adoption, job: Job, *, lacks_all: bool
    ) -> Adoption:
        found = host.changes.compare(adoption, job)
        if found is None:
            return adoption
        alert = alert_text(adoption, job, found, lacks_all=lacks_all)
        return replace(
            adoption,
            entry=replace(adoption.entry, baseline=found.baseline),
            missing=what_is_missing(found, lacks_all=lacks_all),
            is_changed=bool(alert),
            has_conflict=bool(alert),
            alert=alert,
        )


class Handovers:
    """Starts the steps of the nearby nodes."""

    def __init__(self, services: Services) -> None:
        self._services = services

    async def run(self) -> None:
        services = self._services
        nodes: dict[str, NodeHandover] = {}
        digest = 0
        by_node = adoptions_by_node(services.replica.state)
        async with asyncio.TaskGroup() as group:
            while True:
                state = services.replica.state
                if digest != ADOPTIONS.of(state).digest:
                    digest = ADOPTIONS.of(state).digest
                    by_node = adoptions_by_node(state)
                nearby = services.get(Hosts).nearby() & by_node.keys() & state.nodes.keys()
                busy = {name for name, it in nodes.items() if it.task and not it.task.done()}
                nodes = {
                    name: nodes.get(name) or NodeHandover(services, name) for name in nearby | busy
                }
                if services.state_client.leader():
                    async for name in paced(nearby - busy):
                        if nodes[name].is_due(by_node[name]):
                            keys = [it.key for it in by_node[name]]
                            nodes[name].task = group.create_task(nodes[name].run(keys))
                await services.clock.sleep(_POLL_SECONDS)
                if not nodes and not ADOPTIONS.of(services.replica.state):
                    await next_change(services.replica)


class AbandonedEntries:
    """Searches each nearby node once after it has joined, which all nodes do after a restore.

    It does so only in a node's first day, omits ephemeral workers, and reports up to 100 entries.
    """

    def __init__(self, services: Services) -> None:
        self._services = services
        self._searched: set[tuple[str, datetime]] = set()

    async def run(self) -> None:
        while True:
            await self._services.clock.sleep(CHECK_SECONDS)
            try:
                await self.step()
            except CronCordError as error:
                _log.warning("could not search for abandoned entries: %s", error)

    async def step(self) -> None:
        services = self._services
        state = services.replica.state
        now = services.state_client.now()
        if not services.state_client.leader():
            return
        new = {
            (it.name, it.joined_at): it
            for it in map(state.nodes.get, services.get(Hosts).nearby())
            if it and not it.ephemeral_seconds and now - it.joined_at < SEARCHED_AFTER_JOIN
        }
        self._searched &= new.keys()
        for key in sorted(new.keys() - self._searched):
            if await self._search(new[key]):
                self._searched.add(key)

    async def _search(self, node: Node) -> bool:
        """Return whether the node has replied."""
        services = self._services
        reply = (await services.get(Hosts).scan([node], Scan(is_brief=True)))[node.name]
        if not isinstance(reply, Inventory):
            return False
        await services.replica.barrier()
        at = services.state_client.now()
        by = f"node:{services.name}"
        found = abandoned_entries(services.replica.state, node, HostEntries(reply), at=at, by=by)
        await _commit(services, islice(found, _ABANDONED_MAX))
        return True


class UnfinishedAdoptions(LeaderTask):
    """Raises the alert for a move that takes too long, and ends records that nothing else will."""

    interval_seconds = 10.0

    def __init__(self, services: Services) -> None:
        super().__init__(services.replica, services.clock)
        self._services = services

    async def run_once(self) -> None:
        """On every member, also free the inventories that are too old to be shown."""
        self._services.get(Fleet).drop_expired()
        await super().run_once()

    async def step(self, _status: ReplicaStatus) -> None:
        unsettled = unsettled_adoptions(self._replica.state)
        changes = [change async for it in paced(unsettled) if (change := self._change(it))]
        await _commit(self._services, changes)

    def _change(self, adoption: Adoption) -> AdoptionChange | None:
        state = self._replica.state
        now = self._services.state_client.now()
        node = state.nodes.get(adoption.node)
        age = now - adoption.requested_at
        if node is None and adoption.phase == "draining":
            return Steps(state, adoption, now).end_draining()
        if node is None and adoption.is_moving:
            return Steps(state, adoption, now).abandon(
                "the node was removed from the cluster", is_unconfirmed=True
            )
        if node is None and adoption.alert:
            return AdoptionChange(
                adoption=replace(adoption, has_conflict=False, is_changed=False, alert="")
            )
        if (
            node is not None
            and adoption.is_moving
            and not adoption.alert
            and abs(age) >= UNFINISHED_AFTER  # the clock may have been set back
        ):
            cause = adoption.problem if node.up else "the node is down"
            return AdoptionChange(adoption=replace(adoption, alert=_unfinished(adoption, cause)))
        has_job = adoption.key in state.jobs or adoption.key in state.deleted_jobs
        is_needed = has_job or adoption.is_moving or (adoption.alert and not adoption.has_job)
        if not is_needed and age >= WATCHED_AFTER_RELEASE:
            return AdoptionChange(adoption=adoption, forgets=True)
        return None

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not update unfinished adoptions: %s", error)


def _resumed(adoption: Adoption, job: Job | None) -> Adoption:
    """Return to an adoption that its node had carried out before it left and joined again."""
    is_stopped = job is not None and job.spec.paused
    return replace(
        adoption, phase="adopting", is_stopped=is_stopped, is_unconfirmed=False, problem=""
    )


def _unfinished(adoption: Adoption, cause: str) -> str:
    entry = adoption.entry
    action = "adoption" if adoption.phase == "adopting" else "release"
    text = f"the {action} of an entry in {entry.file} on {adoption.node} has not finished"
    risk = f"Until it does, neither {scheduler_of(entry.kind)} nor the job may be running it"
    return f"{text}: {cause or 'the node has not replied'}" + (
        f". {risk}" if adoption.is_stopped else ""
    )

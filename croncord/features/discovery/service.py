"""Lists the entries of the nodes, and starts adoptions and releases. Only for admins."""

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Literal

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.node_model import Node
from croncord.errors import Conflict, FieldError, Invalid, NotFound, NotReady, TooLarge
from croncord.features.discovery import operations as ops
from croncord.features.discovery.adopted_jobs import why_not_autonomous
from croncord.features.discovery.adopting import AdoptionPlan
from croncord.features.discovery.changes.authors import Authors
from croncord.features.discovery.changes.comparison import is_outdated
from croncord.features.discovery.changes.responses import Changed, UpdatePlan
from croncord.features.discovery.hosts import NoReply
from croncord.features.discovery.inventory import Fleet, NodeEntries, Reading
from croncord.features.discovery.messages import Scan
from croncord.features.discovery.releasing import preview_release, released
from croncord.features.discovery.selection import Selected, ids_by_node, select
from croncord.operations import ReadInput
from croncord.service import Caller, Services
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.state.adoptions.commands import ChangeAdoptions
from croncord.state.adoptions.table import ADOPTIONS, Adoption
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none


class DiscoveryService:
    def __init__(self, services: Services) -> None:
        self._services = services
        self._client = services.state_client
        self._fleet = services.get(Fleet)
        self._planning = asyncio.Lock()
        """Simultaneous adoptions would choose the same free names for their jobs."""

    @implements(ops.LIST_DISCOVERED)
    async def entries(self, caller: Caller, query: ops.DiscoveryQuery) -> ops.DiscoveredEntries:
        caller.require("admin")
        state = await self._client.read(stale=bool(query.stale))
        nodes = _nodes(state, [query.node] if query.node else state.nodes)
        hosts = await self._fleet.entries(nodes, refresh=query.refresh)
        now = self._client.now()
        words = query.q.casefold().split()
        items = []
        hidden = 0
        failed = 0
        for host in hosts:
            for owned in host.owned:
                await checkpoint()
                view = host.entry_view(owned, now)
                if not _matches(view, query, words):
                    continue
                if view.package and not query.system and view.state in ("unmanaged", "unsupported"):
                    hidden += 1
                    failed += view.last_result == "failed"
                else:
                    items.append(view)
        return ops.DiscoveredEntries(
            items=items, nodes=[it.view for it in hosts], hidden=hidden, hidden_failed=failed
        )

    @implements(ops.ADOPT_ENTRIES)
    async def adopt(self, caller: Caller, given: ops.EntryAdoption) -> ops.PlannedMoves:
        caller.require("admin")
        body = given.body
        state = await self._client.read()
        _require_one(ids=body.ids, node=body.node)
        ids = ids_by_node(body.ids)
        scans = {name: Scan(drafts=tuple(it)) for name, it in ids.items()}
        readings = await self._read(state, scans or {body.node: Scan(drafts="all")})
        async with self._planning:
            hosts, imported = await self._fleet.combined(readings)
            plan = AdoptionPlan(self._services, caller, body, imported)
            items = []
            for host in hosts:
                chosen = ids.get(host.node) or _whole_host(host, "adopt")
                selected = select(host, chosen, self._client.now())
                await plan.add(host, selected)
                items += selected
            await plan.check()
            request = secrets.token_hex(8)
            with handling_repetition():  # a repeated request finds its entries unchanged
                has_started = not body.dry_run and await plan.start(request)
        return _planned(request if has_started else None, items)

    @implements(ops.RELEASE_ENTRIES)
    async def release(self, caller: Caller, given: ops.EntryRelease) -> ops.PlannedMoves:
        caller.require("admin")
        body = given.body
        state = await self._client.read()
        _require_one(ids=body.ids, job=body.job, node=body.node)
        of_job = _adoption_of_job(state, caller, body.job) if body.job else None
        ids = ids_by_node(body.ids)
        nodes = ids or [of_job.node if of_job else body.node]
        _require_members(state, nodes)
        readings = await self._read(state, dict.fromkeys(nodes, Scan(is_brief=True)))
        hosts, _ = await self._fleet.combined(readings)
        now = self._client.now()
        request = secrets.token_hex(8)
        items = []
        changes = {}
        for host in hosts:
            if of_job is not None:
                selected = [_item_of(host, of_job, now)]
            else:
                selected = select(host, ids.get(host.node) or _whole_host(host, "release"), now)
            async for item in paced(selected):
                preview_release(host, item)
                items.append(item)
                if item.result == "ready" and item.owned and not body.dry_run:
                    change = released(
                        state, host, item.owned, request=request, at=now, by=caller.name
                    )
                    changes[change.adoption.key] = change
                    item.result = "started"
        if changes:
            with handling_repetition():
                await self._client.propose(
                    lambda at: ChangeAdoptions(
                        at=at, by=caller.name, changes=tuple(changes.values())
                    )
                )
        return _planned(request if changes else None, items)

    @implements(ops.UPDATE_ADOPTED_JOBS)
    async def update(self, caller: Caller, given: ops.JobsUpdate) -> ops.PlannedMoves:
        caller.require("admin")
        body = given.body
        state = await self._client.read()
        _require_one(jobs=body.jobs, all=body.all)
        if body.entry and len(body.jobs) != 1:
            raise Invalid([FieldError("entry", "needs exactly one job")])
        adoptions = _to_update(state) if body.all else _adoptions_of(state, caller, body.jobs)
        wanted: dict[str, list[str]] = {it.node: [] for it in adoptions}
        unread: dict[str, Reading] = {}
        async for host, item in paced(await self._items(state, adoptions)):
            if isinstance(host.reading.reply, NoReply):  # a second scan would lack the drafts
                unread[host.node] = host.reading
            with suppress(Conflict):  # the plan reports it
                wanted[host.node].append(Changed(host, item).successor(body.entry).id)
        scans = {
            node: Scan(drafts=tuple(ids)) for node, ids in wanted.items() if node not in unread
        }
        readings = unread | await self._read(state, scans)
        async with self._planning:
            hosts, imported = await self._fleet.combined(readings)
            options = ops.AdoptionRequest(
                versions=body.versions, accept=body.accept, dry_run=body.dry_run
            )
            plan = UpdatePlan(self._services, caller, options, imported)
            items = [
                plan.follow(host, item, body.entry)
                async for host, item in paced(_items_of(hosts, adoptions, self._client.now()))
            ]
            await plan.check()
            request = secrets.token_hex(8)
            with handling_repetition():
                has_started = not body.dry_run and await plan.start(request)
        return _planned(request if has_started else None, items)

    @implements(ops.KEEP_ADOPTED_JOBS)
    async def keep(self, caller: Caller, given: ops.ChangeResponse) -> ops.PlannedMoves:
        return await self._settle(caller, "keep", given.body)

    @implements(ops.PAUSE_ADOPTED_JOBS)
    async def pause(self, caller: Caller, given: ops.ChangeResponse) -> ops.PlannedMoves:
        return await self._settle(caller, "pause", given.body)

    async def _settle(
        self, caller: Caller, choice: Literal["keep", "pause"], body: ops.ChangedJobs
    ) -> ops.PlannedMoves:
        caller.require("admin")
        state = await self._client.read()
        found = await self._items(state, _adoptions_of(state, caller, body.jobs))
        now = self._client.now()
        request = secrets.token_hex(8)
        changes = []
        async for host, item in paced(found):
            try:
                changed = Changed(host, item)
            except Conflict as error:
                item.refuse(error.message)
                continue
            changed.preview(choice, body.versions.get(item.id, "") if body.versions else None)
            if item.result == "ready" and not body.dry_run:
                item.result = "started"
                changes.append(
                    changed.settled(state, choice, request=request, at=now, by=caller.name)
                )
        if changes:
            with handling_repetition():
                await self._client.propose(
                    lambda at: ChangeAdoptions(
                        at=at, by=caller.name, changes=tuple(changes), action=choice
                    )
                )
        return _planned(request if changes else None, (item for _, item in found))

    async def _items(
        self, state: ClusterState, adoptions: Sequence[Adoption]
    ) -> list[tuple[NodeEntries, Selected]]:
        scans = {it.node: Scan(is_brief=True) for it in adoptions}
        _require_members(state, scans)
        hosts, _ = await self._fleet.combined(await self._read(state, scans))
        return [it async for it in paced(_items_of(hosts, adoptions, self._client.now()))]

    @implements(ops.LIST_OUTDATED_JOBS)
    async def outdated(self, caller: Caller, given: ReadInput) -> ops.OutdatedJobs:
        caller.require("admin")
        state = await self._client.read(stale=bool(given.stale))
        found = filter(is_outdated, _with_jobs(state))
        names = sorted(state.jobs[it.key].name for it in found)
        jobs = [state.jobs[it.key] for it in _with_jobs(state)]
        authors = Authors(self._services)
        unconfirmed = [it.name async for it in paced(jobs) if authors.has_unconfirmed_code(it)]
        specs = (it.spec for it in jobs)
        return ops.OutdatedJobs(
            items=names,
            unconfirmed_code=sorted(unconfirmed),
            not_autonomous=sorted(
                it.name for it in specs if not it.autonomous and not why_not_autonomous(state, it)
            ),
        )

    @implements(ops.GET_MOVE_PROGRESS)
    async def progress(self, caller: Caller, given: ops.MoveRef) -> ops.MoveProgress:
        caller.require("admin")
        state = await self._client.read(stale=bool(given.stale))
        found = [it for it in ADOPTIONS.of(state).values() if it.request == given.request]
        if not found:
            raise NotFound(
                f"no entry was last moved by the request {given.request[:64]!r}",
                hint="See the current states with `croncord discover list`.",
            )
        found.sort(key=lambda it: (it.node, it.entry.file, it.entry.id))
        return ops.MoveProgress(
            is_finished=not any(it.is_moving for it in found),
            items=[_status(state, it) async for it in paced(found)],
        )

    async def _read(self, state: ClusterState, scans: dict[str, Scan]) -> dict[str, Reading]:
        nodes = defaultdict(list)
        for node in _nodes(state, scans):
            nodes[scans[node.name]].append(node)
        return await self._fleet.read(nodes)


def _nodes(state: ClusterState, names: Iterable[str]) -> list[Node]:
    if unknown := next((name for name in names if name not in state.nodes), None):
        raise NotFound(
            f"node {unknown[:128]!r} not found", hint="List nodes with `croncord node list`."
        )
    return [state.nodes[name] for name in names]


def _matches(view: ops.DiscoveredEntry, query: ops.DiscoveryQuery, words: list[str]) -> bool:
    if query.user not in ("", view.user) or query.state not in ("", view.state):
        return False
    text = f"{view.node} {view.user} {view.file} {view.command} {view.job or ''}".casefold()
    return all(word in text for word in words)


def _require_one(**fields: object) -> None:
    if sum(map(bool, fields.values())) != 1:
        raise Invalid([FieldError(next(iter(fields)), f"give exactly one of {', '.join(fields)}")])


def _whole_host(host: NodeEntries, action: Literal["adopt", "release"]) -> list[str]:
    """Return the IDs of the entries that a request for a whole node is about."""
    reply = host.reading.reply
    is_unknown = isinstance(reply, NoReply) or reply.is_off
    if is_unknown and not (action == "release" and host.owned):
        raise NotReady(f"cannot list the entries of {host.node}: {'; '.join(host.view.problems)}")
    if action == "adopt":
        found = [it for it in host.owned if it.entry.is_active and not it.entry.package]
    else:
        found = [
            it for it in host.owned if it.entry.marker or (it.adoption and it.adoption.is_owned)
        ]
    if len(found) > ops.IDS_MAX:
        raise TooLarge(
            f"{host.node} has {len(found):,} such entries; the limit for one request is {ops.IDS_MAX:,}",
            hint="Select the entries by their IDs.",
        )
    return [it.entry.id for it in found]


def _require_members(state: ClusterState, nodes: Iterable[str]) -> None:
    """Raise NotFound for a node that has left the cluster with adopted entries."""
    missing = set(nodes) - state.nodes.keys()
    if not missing:
        return
    for adoption in ADOPTIONS.of(state).values():
        if adoption.node in missing:
            raise NotFound(
                f"the node {adoption.node} is no longer in the cluster",
                hint=f"Run `croncord discover release --local` as root on the host of {adoption.node}.",
            )


def _adoption_of_job(state: ClusterState, caller: Caller, name: str) -> Adoption:
    """Return the adoption of a job, which may be deleted. Raises NotFound and Conflict."""
    job = find_job(state, caller, name, missing_ok=True)
    job_ids = dict.fromkeys([job.id if job else name, *state.deleted.get(name, ())])
    found = list(filter(None, map(ADOPTIONS.of(state).get, job_ids)))
    owned = [it for it in found if it.is_owned]
    if len(owned) > 1:
        ids = " and ".join(f"{it.node}:{it.entry.id}" for it in owned)
        raise Conflict(
            f"several jobs, including deleted ones, had the name {name[:128]!r}",
            hint=f"They have adopted {ids}. Release an entry by its ID.",
        )
    if found:
        return (owned or found)[0]
    problem = f"the job {job.name} has adopted no entry" if job else f"job {name[:128]!r} not found"
    raise NotFound(
        problem, hint="List the adopted entries with `croncord discover list --state adopted`."
    )


def _adoptions_of(state: ClusterState, caller: Caller, names: Iterable[str]) -> list[Adoption]:
    found = (_adoption_of_job(state, caller, name) for name in names)
    return list({it.key: it for it in found}.values())


def _with_jobs(state: ClusterState) -> Iterator[Adoption]:
    for key, it in ADOPTIONS.of(state).items():
        if it.phase == "adopted" and key in state.jobs and it.node in state.nodes:
            yield it


def _to_update(state: ClusterState) -> list[Adoption]:
    found = [it for it in _with_jobs(state) if it.has_conflict or is_outdated(it)]
    return sorted(found, key=lambda it: (it.node, state.jobs[it.key].name))[: ops.IDS_MAX]


def _items_of(
    hosts: Iterable[NodeEntries], adoptions: Iterable[Adoption], now: datetime
) -> Iterator[tuple[NodeEntries, Selected]]:
    by_node = {it.node: it for it in hosts}
    for it in adoptions:
        yield by_node[it.node], _item_of(by_node[it.node], it, now)


def _item_of(host: NodeEntries, adoption: Adoption, now: datetime) -> Selected:
    """Find the entry by its record, because another job may own its ID by now."""
    for owned in host.owned:
        if owned.adoption is not None and owned.adoption.key == adoption.key:
            return Selected.of(host, owned, now)
    entry_id = f"{host.node}:{adoption.entry.id}"
    return Selected(entry_id, result="unchanged", reason="the job owns no entry")


def _planned(request: str | None, items: Iterable[Selected]) -> ops.PlannedMoves:
    return ops.PlannedMoves(request=request, items=[it.as_planned() for it in items])


def _status(state: ClusterState, adoption: Adoption) -> ops.MoveStatus:
    status: Literal["adopting", "releasing", "adopted", "released", "failed"]
    reason = adoption.problem
    job = state.jobs.get(adoption.key)
    handed_over_at: datetime | None = None
    if adoption.is_moving:
        status = (
            "adopting" if adoption.phase == "adopting" and not adoption.is_canceled else "releasing"
        )
        if (node := state.nodes.get(adoption.node)) and not node.up:
            reason = "the node is down"
    elif adoption.problem:
        status = "failed"
    else:
        status = "adopted" if adoption.phase == "adopted" else "released"
        handed_over_at = adoption.handed_over_at
    return ops.MoveStatus(
        id=f"{adoption.node}:{adoption.entry.id}",
        node=adoption.node,
        file=adoption.entry.file,
        schedule=adoption.entry.schedule,
        job=job.name if job else None,
        status=status,
        reason=reason,
        handed_over_at=iso_or_none(handed_over_at),
    )

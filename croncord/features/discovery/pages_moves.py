"""The preview, the confirmation and the progress of an adoption or a release."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from aiohttp import web

from croncord.clock.pacing import paced
from croncord.errors import Conflict, CronCordError, FieldError, Invalid, NotFound
from croncord.features.discovery import operations as ops
from croncord.features.discovery.pages_inventory import (
    PATH,
    ROWS,
    NodeProblem,
    filters_of,
    node_problems,
    query_of,
)
from croncord.features.discovery.service import DiscoveryService
from croncord.service import Caller
from croncord.state.adoptions.table import ADOPTIONS
from croncord.text.parsing import parse_list
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.paging import shown, sliced
from croncord.web.query import address

_MOVE: Final = f"{PATH}/{{action:adopt|release}}"
_SHARED_MAX: Final = 20
"""Further warnings or notes appear in the row of each entry."""
_REMEMBERED_MAX: Final = 20
_STATUSES: Final = ("failed", "adopting", "releasing", "adopted", "released")

Texts = dict[str, list[ops.PlannedMove]]
"""The entries to which each text applies."""


class Chosen(NamedTuple):
    """What a preview is about: `ids`, a whole `node`, or the entry of a `job`."""

    ids: tuple[str, ...] = ()
    node: str = ""
    job: str = ""
    unsuitable: int = 0
    """The number of entries of a group or a filter to which the action does not apply."""
    excess: int = 0
    """The number of entries that did not fit into the request."""
    problems: Sequence[NodeProblem] = ()
    """The nodes that may have more entries of a group or a filter."""


class MovePages:
    """A preview is a GET request, so that reloading it and going back to it are harmless."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._service = frame.services.get(DiscoveryService)
        self._confirming = asyncio.Lock()
        """Lets the second request of a double click find the result of the first."""
        self._refused: dict[str, Texts] = {}
        """By request. Refusals are not replicated, so another node knows only their number."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(_MOVE, self.preview),
            web.post(_MOVE, self.confirm),
            web.get(f"{PATH}/requests/{{request}}", self.progress),
        ]

    async def preview(self, request: web.Request) -> web.Response:
        chosen = await self._chosen(request)
        items = []
        if chosen.ids or chosen.node or chosen.job:
            items = (await self._move(request, chosen, dry_run=True)).items
        return await self._show_preview(request, chosen, items, request.query)

    async def _chosen(self, request: web.Request) -> Chosen:
        """Resolve the selection in a URL."""
        caller = auth.caller(request)
        given = request.query
        query = query_of(caller, given)
        is_adoption = _is_adoption(request)
        if given.get("host"):
            return Chosen(node=given["host"])
        if given.get("job") and not is_adoption:
            return Chosen(job=given["job"])
        if given.get("undo"):
            moved = await self._moved(caller, given["undo"])
            return Chosen(tuple(it.id for it in moved if it.status != "failed"))
        ids = given.getall("id", [])
        groups = set(given.getall("group", ()))
        if not groups and not given.get("all"):
            return Chosen(tuple(ids[: ops.IDS_MAX]), excess=len(ids[ops.IDS_MAX :]))
        found = await self._service.entries(caller, query)
        selected = [it async for it in paced(found.items) if given.get("all") or it.group in groups]
        suitable = [it.id for it in selected if (it.can_adopt if is_adoption else it.can_release)]
        ids = list(dict.fromkeys([*ids, *suitable]))
        return Chosen(
            tuple(ids[: ops.IDS_MAX]),
            unsuitable=len({it.id for it in selected}.difference(ids)),
            excess=len(ids[ops.IDS_MAX :]),
            problems=[it for it in node_problems(found.nodes) if it.status != "read_only"],
        )

    async def _move(
        self,
        request: web.Request,
        chosen: Chosen,
        *,
        dry_run: bool,
        versions: Mapping[str, str] | None = None,
        tags: str = "",
        accept: tuple[str, ...] = (),
    ) -> ops.PlannedMoves:
        caller = auth.caller(request)
        if not _is_adoption(request):
            release = ops.ReleaseRequest(
                ids=chosen.ids, node=chosen.node, job=chosen.job, dry_run=dry_run
            )
            return await self._service.release(caller, ops.EntryRelease(body=release))
        adoption = ops.AdoptionRequest(
            ids=chosen.ids,
            node=chosen.node,
            tags=_tags(tags),
            versions=dict(versions or {}),
            accept=accept,
            dry_run=dry_run,
        )
        return await self._service.adopt(caller, ops.EntryAdoption(body=adoption))

    async def _show_preview(
        self,
        request: web.Request,
        chosen: Chosen,
        items: Sequence[ops.PlannedMove],
        given: Mapping[str, str],
        *,
        error: CronCordError | None = None,
        status: int = 200,
        accept: tuple[str, ...] = (),
    ) -> web.Response:
        ready = [it for it in items if it.result == "ready" or it.is_unconfirmed]
        warnings = _shared(await _by_text(ready, lambda it: it.warnings), len(ready))
        notes = _shared(await _by_text(ready, lambda it: it.notes), len(ready))
        warned = {it.id for it in ready if any(text not in warnings for text in it.warnings)}
        page = sliced(sorted(ready, key=lambda it: it.id not in warned), given, ROWS)
        selection = request.query
        context = {
            "action": request.match_info["action"],
            "chosen": chosen,
            "limit": ops.IDS_MAX,
            "ready": ready,
            "rows": page["items"],
            "pages": shown(request.path, selection, page, ROWS),
            "changes": Counter(it.change for it in ready),
            "differences": await _differences(ready),
            "accept": accept,
            "warnings": warnings,
            "notes": notes,
            "warned": len(warned),
            "refused": await _reasons((it for it in items if not it.is_unconfirmed), "refused"),
            "unchanged": await _reasons(items, "unchanged"),
            "confirm_at": address(request.path, selection, cursor=None, at=None, trail=None),
            "back": address(
                PATH, filters_of(selection), node=selection.get("host") or selection.get("node")
            ),
            "tags": given.get("tags", ""),
            "error": error,
        }
        return await self._frame.page(request, "discover_preview.html", context, status=status)

    async def confirm(self, request: web.Request) -> web.Response:
        """Start moving exactly the previewed entries. Each line of `entries` is `VERSION ID`."""
        caller = auth.caller(request)
        post = await form_of(request)
        caller.require("admin")
        lines = (it.partition(" ") for it in str(post.get("entries", "")).split("\n") if it.strip())
        versions = {entry.strip(): version for version, _, entry in lines}
        if not 0 < len(versions) <= ops.IDS_MAX:
            raise Invalid([FieldError("entries", f"must have 1 to {ops.IDS_MAX:,} entries")])
        chosen = Chosen(tuple(versions))
        tags = str(post.get("tags", ""))
        accept = tuple(map(str, post.getall("accept", ())))
        try:
            async with self._confirming:
                moves = await self._move(
                    request, chosen, dry_run=False, versions=versions, tags=tags, accept=accept
                )
        except CronCordError as error:
            items = (await self._move(request, chosen, dry_run=True, versions=versions)).items
            return await self._show_preview(
                request,
                chosen,
                items,
                {"tags": tags},
                error=error,
                status=error.status,
                accept=accept,
            )
        started = moves.request or self._earlier_request(moves.items)
        if started is None:
            unconfirmed = None
            if any(it.is_unconfirmed for it in moves.items):
                unconfirmed = Conflict(
                    "nothing was adopted", hint="To adopt an entry, accept all its differences."
                )
            return await self._show_preview(
                request,
                chosen,
                moves.items,
                {"tags": tags},
                error=unconfirmed,
                status=409,
                accept=accept,
            )
        refused = await _reasons(moves.items, "refused")
        if refused:
            self._refused = dict([*self._refused.items(), (started, refused)][-_REMEMBERED_MAX:])
        number = sum(map(len, refused.values()))
        return see_other(address(f"{PATH}/requests/{started}", {}, refused=number or None))

    def _earlier_request(self, items: Iterable[ops.PlannedMove]) -> str | None:
        """Return the request that has already done what a repeated confirmation asks for."""
        unchanged = {it.id for it in items if it.result == "unchanged"}
        records = ADOPTIONS.of(self._frame.services.replica.state).values()
        found = (it for it in records if f"{it.node}:{it.entry.id}" in unchanged)
        newest = max(found, key=lambda it: it.requested_at, default=None)
        return newest.request if newest else None

    async def progress(self, request: web.Request) -> web.Response:
        request_id = request.match_info["request"]
        items = await self._moved(auth.caller(request), request_id)
        counts = Counter[str](it.status for it in items)
        page = sliced(sorted(items, key=lambda it: _STATUSES.index(it.status)), request.query, ROWS)
        refused = request.query.get("refused", "")
        context = {
            "request_id": request_id,
            "total": len(items),
            "counts": {it: counts[it] for it in _STATUSES},
            "rows": page["items"],
            "pages": shown(request.path, request.query, page, ROWS),
            "refused_count": int(refused) if refused.isdecimal() and len(refused) < 6 else 0,
            "refused": self._refused.get(request_id, {}),
        }
        status = 200 if items else 404
        return await self._frame.page(request, "discover_progress.html", context, status=status)

    async def _moved(self, caller: Caller, request_id: str) -> list[ops.MoveStatus]:
        try:
            ref = ops.MoveRef(request=request_id, stale="allow")
            return (await self._service.progress(caller, ref)).items
        except NotFound:
            return []  # as after an undo; the page explains it


def _is_adoption(request: web.Request) -> bool:
    return request.match_info["action"] == "adopt"


def _tags(text: str) -> tuple[str, ...]:
    try:
        return msgspec.convert({"tags": parse_list(text)}, ops.AdoptionRequest).tags
    except msgspec.ValidationError:
        rule = "give at most 50 tags, each with at most 128 printable characters"
        raise Invalid([FieldError("tags", rule)]) from None


async def _by_text(
    items: Iterable[ops.PlannedMove], texts_of: Callable[[ops.PlannedMove], Iterable[str]]
) -> Texts:
    """Group the entries by their texts, the most frequent first."""
    found = defaultdict(list)
    async for item in paced(items):
        for text in dict.fromkeys(texts_of(item)):
            found[text].append(item)
    return dict(sorted(found.items(), key=lambda it: -len(it[1])))


async def _reasons(items: Iterable[ops.PlannedMove], result: str) -> Texts:
    return await _by_text((it for it in items if it.result == result), _causes)


def _causes(item: ops.PlannedMove) -> list[str]:
    if item.is_unconfirmed:  # its reason names an option of the CLI
        return [f"not all its differences were accepted: {', '.join(sorted(item.kinds))}"]
    return [item.reason]


async def _differences(items: Iterable[ops.PlannedMove]) -> dict[str, Texts]:
    """Group the entries by the kinds of their differences, and then by their texts."""
    found: dict[str, Texts] = {}
    async for item in paced(items):
        for it in item.differences:
            found.setdefault(it.kind, {}).setdefault(it.text, []).append(item)
    return found


def _shared(texts: Texts, total: int) -> Texts:
    """Return the texts that appear once, above the table: those of several entries, or of all."""
    shared = [(text, items) for text, items in texts.items() if len(items) >= min(2, total)]
    return dict(shared[:_SHARED_MAX])

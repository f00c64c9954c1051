"""The page that lists the entries of all nodes.

It has no live region, because each open tab would make all nodes read their files every minute.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, get_args

from aiohttp import web
from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.features.discovery import operations as ops
from croncord.features.discovery.last_runs import LastRun, last_runs
from croncord.features.discovery.service import DiscoveryService
from croncord.schedule.explain import explain
from croncord.service import Caller
from croncord.state.adoptions.table import ADOPTIONS
from croncord.web import auth
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.paging import shown, sliced
from croncord.web.query import address

PATH: Final = "/discover"
ROWS: Final = 40
"""Per page. The IDs of that many entries fit into the URL of a preview."""
_FILTERS: Final = ("q", "node", "user", "state", "system")
_STATES: Final[list[ops.EntryState]] = sorted(
    get_args(ops.EntryState), key=lambda it: it != "conflict"
)
_USERS_SUGGESTED: Final = 50


class Row(NamedTuple):
    """An entry, or the same entry on several nodes."""

    entries: list[ops.DiscoveredEntry]
    """Conflicts come first."""
    states: list[tuple[str, int]]
    nodes: list[str]
    last_runs: list[LastRun]
    next_run: str | None
    words: str
    """The schedule in English; empty if it is not a cron expression."""
    request: str
    """The request that is moving a single entry."""


class NodeProblem(NamedTuple):
    """The nodes whose entries are missing or cannot be changed, for one cause."""

    status: str
    """That of the nodes, or `read_only`."""
    causes: tuple[str, ...]
    nodes: list[str]


class InventoryPage:
    """The handler for `/discover`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._service = frame.services.get(DiscoveryService)

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """Show a page of all entries, or of the nodes that have the entry in `group`."""
        caller = auth.caller(request)
        given = request.query
        query = query_of(caller, given)
        group = given.get("group", "")
        if given.get("refresh"):
            await self._service.entries(caller, replace(query, refresh=True))
            return see_other(address(PATH, given, refresh=None))
        found = in_any_state = await self._service.entries(caller, query)
        if query.state:
            in_any_state = await self._service.entries(caller, replace(query, state=""))
        counts = Counter[str]()
        users = Counter[str]()
        async for entry in paced(in_any_state.items):
            if group in ("", entry.group):
                counts[entry.state] += 1
                users[entry.user] += 1
        entries = [it async for it in paced(found.items) if group in ("", it.group)]
        page = sliced(await _grouped(entries, by_node=bool(group)), given, ROWS)
        context = {
            "filters": filters_of(given),
            "group": group,
            "rows": [self._row(it) async for it in paced(page["items"])],
            "pages": shown(PATH, given, page, ROWS),
            "total": len(entries),
            "can_adopt": any(it.can_adopt for it in entries),
            "can_release": any(it.can_release for it in entries),
            "counts": {it: counts[it] for it in _STATES if counts[it] or it == query.state},
            "users": sorted(name for name, _ in users.most_common(_USERS_SUGGESTED) if name),
            "hidden": 0 if group else found.hidden,
            "hidden_failed": 0 if group else found.hidden_failed,
            "all_nodes": sorted(self._frame.services.replica.state.nodes),
            "asked": len(found.nodes),
            "complete": sum(it.status == "ok" for it in found.nodes),
            "read_at": min((it.read_at for it in found.nodes if it.read_at), default=None),
            "problems": node_problems(found.nodes),
        }
        return await self._frame.page(request, "discover.html", context)

    def _row(self, entries: list[ops.DiscoveredEntry]) -> Row:
        first = entries[0]
        states = Counter[str](it.state for it in entries)
        state = self._frame.services.replica.state
        job = state.job_named(first.job) if first.job else None
        adoption = ADOPTIONS.of(state).get(job.id if job else first.id)
        return Row(
            entries=entries,
            states=[(it, states[it]) for it in _STATES if states[it]],
            nodes=list(dict.fromkeys(it.node for it in entries)),
            last_runs=last_runs(entries),
            next_run=min((it.next_run for it in entries if it.next_run), default=None),
            words="" if first.kind == "script" else _in_words(first.schedule),
            request=adoption.request if adoption and adoption.is_moving else "",
        )


def filters_of(given: Mapping[str, str]) -> dict[str, str]:
    """Return the list's filters among the parameters of a URL or a form."""
    return {name: given[name] for name in _FILTERS if given.get(name)}


def query_of(caller: Caller, given: Mapping[str, str]) -> ops.DiscoveryQuery:
    """Return the list's filters as the input of the service. Raises Forbidden, Invalid."""
    caller.require("admin")
    state = next((it for it in _STATES if it == given.get("state")), None)
    if given.get("state") and state is None:
        raise Invalid([FieldError("state", f"must be one of {', '.join(_STATES)}")])
    return ops.DiscoveryQuery(
        q=given.get("q", ""),
        node=given.get("node", ""),
        user=given.get("user", "").strip(),
        state=state or "",
        system=given.get("system") == "true",
        stale="allow",
    )


async def _grouped(
    entries: Sequence[ops.DiscoveredEntry], *, by_node: bool
) -> list[list[ops.DiscoveredEntry]]:
    """Return the entries of each row. Conflicts and failures come first, also within a row."""
    ordered = sorted(entries, key=lambda it: (it.state != "conflict", it.last_result != "failed"))
    groups = defaultdict(list)
    async for entry in paced(ordered):
        groups[entry.id if by_node else entry.group].append(entry)
    return list(groups.values())


def node_problems(nodes: Iterable[ops.DiscoveredNode]) -> list[NodeProblem]:
    """Group the nodes by cause. Missing entries come first, then the cause with the most nodes."""
    groups: dict[tuple[str, tuple[str, ...]], list[str]] = defaultdict(list)
    for it in nodes:
        if it.status != "ok":
            causes = tuple(text.replace(f" on {it.node} ", " on the node ") for text in it.problems)
            groups[it.status, causes].append(it.node)
        if it.read_only and it.status != "off":
            groups["read_only", (it.read_only,)].append(it.node)
    problems = (NodeProblem(*key, names) for key, names in groups.items())
    return sorted(problems, key=lambda it: (it.status == "read_only", -len(it.nodes)))


def _in_words(schedule: str) -> str:
    try:
        return explain(schedule)
    except ScheduleError:
        return ""

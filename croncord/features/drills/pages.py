"""The failover drill page: transfer leadership or freeze a node, then check every run."""

from collections import Counter
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Any, NamedTuple
from urllib.parse import urlencode

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.node_model import Freeze
from croncord.errors import FieldError, Invalid
from croncord.features.drills.operations import NodeFreeze
from croncord.features.drills.service import DrillService
from croncord.operations import Input, ReadInput
from croncord.operations.health_checks import voters_in
from croncord.operations.runs import RunsQuery, RunView
from croncord.web import auth
from croncord.web.format import instant
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other, utc_now_text
from croncord.web.query import address

WINDOW = timedelta(seconds=60)
_BEFORE = timedelta(seconds=2)
FREEZE_SECONDS = (5, 10, 20, 30)
_ROWS_MAX = 1000
_BY_SCHEDULE = frozenset({"schedule", "catch_up", "every_node"})


class DrillResult(NamedTuple):
    """Outcome of the runs scheduled during the drill's minute."""

    rows: list[RunView]
    launched: int
    waiting: int
    not_run: int
    """Number of skipped or missed runs."""
    doubles: int
    """Number of scheduled times with duplicate run records."""
    latest_ms: int | None
    is_partial: bool


class DrillPage:
    """Handlers for `/cluster/drill`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/cluster/drill", self.show),
            web.post("/cluster/drill", self.begin),
            web.post("/cluster/drill/freeze", self.freeze),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Explain the drill, or report on the drill that started at `?since=`."""
        caller = auth.caller(request)
        caller.require("admin")
        services = self._frame.services
        start = _start(request.query.get("since", ""))
        cluster = await services.cluster.show(caller, ReadInput(stale="allow"))
        voters = [node.name for node in voters_in(cluster.nodes)]
        context: dict[str, Any] = {
            "cluster": cluster,
            "voters": voters,
            "start": start,
            "before": request.query.get("from", "")[:128],
            "term": request.query.get("term", "")[:12],
            "frozen": request.query.get("frozen", "")[:128],
            "seconds": request.query.get("seconds", "")[:4],
            "lengths": FREEZE_SECONDS,
            "account": None,
        }
        if start is not None:
            page = await services.runs.list(
                caller,
                RunsQuery(
                    since=start - _BEFORE, until=start + WINDOW, limit=_ROWS_MAX, stale="allow"
                ),
            )
            context["account"] = account(page.items, is_partial=bool(page.next_cursor))
            context["is_over"] = services.clock.now() >= start + WINDOW
            context["until"] = start + WINDOW
        return await self._frame.page(request, "drill.html", context)

    async def begin(self, request: web.Request) -> web.Response:
        """Transfer leadership and redirect to the report."""
        report = await self._report(request)
        await self._frame.services.cluster.transfer_leader(auth.caller(request), Input())
        return see_other(report)

    async def freeze(self, request: web.Request) -> web.Response:
        """Freeze the selected node and redirect to the report."""
        post = await form_of(request)
        node = str(post.get("node", ""))
        seconds = str(post.get("seconds", ""))
        if not seconds.isdecimal() or len(seconds) > 4:
            raise Invalid([FieldError("seconds", f"{seconds[:64]!r} is not a number")])
        report = await self._report(request)
        caller = auth.caller(request)
        caller.require("admin")
        given = NodeFreeze(name=node, body=read_fields(Freeze, {"seconds": int(seconds)}))
        done = await self._frame.services.get(DrillService).freeze(caller, given)
        return see_other(f"{report}&{urlencode({'frozen': node, 'seconds': done.seconds})}")

    async def _report(self, request: web.Request) -> str:
        """Return the URL of the report for a drill that starts now."""
        services = self._frame.services
        before = await services.cluster.show(auth.caller(request), ReadInput(stale="allow"))
        where = {"from": before.leader or "", "term": str(before.term)}
        return address("/cluster/drill", {}, since=utc_now_text(services.clock.now()), **where)


def account(rows: Iterable[RunView], *, is_partial: bool) -> DrillResult:
    """Summarize the scheduled runs among the run records."""
    shown = [row for row in rows if row.trigger in _BY_SCHEDULE]
    states = Counter(row.state for row in shown)
    ticks = Counter((row.job_id, row.nominal_time, row.target, row.shard_index) for row in shown)
    late = [row.lateness_ms for row in shown if row.lateness_ms is not None]
    not_run = states["skipped"] + states["missed"]
    return DrillResult(
        rows=shown,
        launched=len(shown) - states["pending"] - not_run,
        waiting=states["pending"],
        not_run=not_run,
        doubles=sum(1 for count in ticks.values() if count > 1),
        latest_ms=max(late, default=None),
        is_partial=is_partial,
    )


def _start(text: str) -> datetime | None:
    try:
        return instant(text)
    except ValueError:
        message = f"{text[:64]!r} is not a valid time; use a format such as 2027-01-01T02:30:00Z"
        raise Invalid([FieldError("since", message)]) from None


PAGES = (DrillPage,)

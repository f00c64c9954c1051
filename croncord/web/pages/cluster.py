"""The cluster page: quorum, feature level and cluster pause."""

from typing import Any

from aiohttp import web

from croncord.operations import Input, ReadInput
from croncord.operations.cluster import PAUSE_EFFECT, ClusterPause
from croncord.operations.health_checks import CLOCK_WARNING_MS, voters_in
from croncord.service.auth.rbac import Caller
from croncord.service.autonomous.nodes import with_unconfirmed
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.charts import Quorum
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_quiet
from croncord.web.pages.paging import shown, sliced


async def cluster_context(frame: Frame, caller: Caller) -> dict[str, Any]:
    """Return the template context shared by the cluster page and the nodes page."""
    cluster = await frame.services.cluster.show(caller, ReadInput())
    nodes, now = cluster.nodes, frame.services.clock.now()
    voters = voters_in(cluster.nodes)
    answering = sum(1 for node in voters if node.state != "down")
    return {
        "pause_effect": PAUSE_EFFECT,
        "cluster": cluster,
        "nodes": nodes,
        "voters": voters,
        "quorum": Quorum(len(voters) or 1, answering),
        "versions": sorted({node.version for node in nodes if node.version}),
        "applied_most": max((n.applied_index or 0 for n in nodes), default=0),
        "clock_warning_ms": CLOCK_WARNING_MS,
        "expiring": {
            report.vitals.name: iso_utc(min(due))
            for report in frame.services.state_client.node_reports()
            if (due := [it.ends_at for it in report.vitals.expiries if it.is_due(now)])
        },
    }


class ClusterPage:
    """Handlers for `/cluster` and the cluster-wide actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/cluster", self.cluster),
            web.post("/cluster/pause", self.pause),
            web.post("/cluster/resume", self.resume),
            web.post("/cluster/hold-level", self.hold_level),
            web.post("/cluster/release-level", self.release_level),
        ]

    async def cluster(self, request: web.Request) -> web.Response:
        context = await cluster_context(self._frame, auth.caller(request))
        page = sliced(context["nodes"], request.query)
        context |= {
            "backup_at": max((it.backup_at or "" for it in context["nodes"]), default=""),
            "backup_alert": CLUSTER_ALERTS.of(self._frame.services.state_client.state).get(
                "backup"
            ),
            "nodes": page["items"],
            "pages": shown("/cluster", request.query, page),
        }
        return await self._frame.page(request, "cluster.html", context)

    async def pause(self, request: web.Request) -> web.Response:
        caller, body = auth.caller(request), read_quiet(await form_of(request))
        await self._frame.services.cluster.pause(caller, ClusterPause(body=body))
        note, client = f"Cluster paused. {PAUSE_EFFECT}", self._frame.services.state_client
        return see_other("/cluster", await with_unconfirmed(note, client, caller))

    async def hold_level(self, request: web.Request) -> web.Response:
        await self._frame.services.level.hold(auth.caller(request), Input())
        return see_other(
            "/cluster",
            "Feature level held. New features stay off, so you can still roll nodes back to the "
            "older release.",
        )

    async def release_level(self, request: web.Request) -> web.Response:
        await self._frame.services.level.release(auth.caller(request), Input())
        return see_other(
            "/cluster", "Hold released. The feature level rises once all nodes are upgraded."
        )

    async def resume(self, request: web.Request) -> web.Response:
        await self._frame.services.cluster.resume(auth.caller(request), Input())
        return see_other("/cluster", "Cluster resumed. Jobs run on schedule again.")

"""The cluster page: quorum, checks, feature level and cluster pause."""

from collections import defaultdict
from typing import Final, NamedTuple

from aiohttp import web

from croncord.domain.health import HealthCheck
from croncord.errors import Conflict, Invalid
from croncord.operations import Input, ReadInput
from croncord.operations.check_table import AWAITED
from croncord.operations.cluster import PAUSE_EFFECT, ClusterPause, ClusterView
from croncord.operations.health_checks import CLOCK_WARNING_MS, has_leader, voters_in
from croncord.schedule import zone_info
from croncord.service.autonomous.nodes import with_unconfirmed
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.web import auth
from croncord.web.charts import Quorum
from croncord.web.format import day_in_sentence
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_quiet
from croncord.web.pages.paging import shown, sliced

_CHECKS: Final = frozenset(
    {
        "quorum",
        "nodes",
        AWAITED,
        "clocks",
        "versions",
        "disks",
        "copies of the state",
        "ticks",
        "delay",
    }
)
"""Shown besides the nodes' own checks. The others are about jobs, which the overview covers."""


class Safety(NamedTuple):
    """The answer at the top of the page."""

    title: str
    icon: str
    tone: str


def quorum_of(cluster: ClusterView) -> Quorum:
    voters = voters_in(cluster.nodes)
    return Quorum(len(voters) or 1, sum(node.state != "down" for node in voters))


def _safety(cluster: ClusterView, *, has_warnings: bool) -> Safety:
    quorum = quorum_of(cluster)
    if not has_leader(cluster):
        return Safety("The cluster has no leader", "failed", "bad")
    if quorum.voters > 1 and quorum.spare <= 0:
        return Safety("The cluster cannot tolerate a node failure", "warning", "warn")
    if has_warnings:
        return Safety("The cluster works, but needs attention", "warning", "warn")
    if quorum.voters == 1:
        return Safety("The cluster works, without failover", "info", "mute")
    return Safety("The cluster is safe", "succeeded", "ok")


def _failing(checks: list[HealthCheck]) -> list[list[HealthCheck]]:
    """Group the results that did not pass by check and verdict, worst first."""
    groups = defaultdict(list)
    for it in sorted(checks, key=lambda it: it.verdict != "bad"):
        if it.verdict != "ok":
            groups[it.check, it.verdict].append(it)
    return list(groups.values())


class ClusterPage:
    """Handlers for `/cluster` and the cluster-wide actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/cluster", self.cluster),
            web.get("/cluster/pause", self.show_pause),
            web.post("/cluster/pause", self.pause),
            web.post("/cluster/resume", self.resume),
            web.post("/cluster/hold-level", self.hold_level),
            web.post("/cluster/release-level", self.release_level),
        ]

    async def cluster(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        cluster = await services.cluster.show(caller, ReadInput())
        names = _CHECKS.union(it.check for node in cluster.nodes for it in node.checks)
        checks = [it for it in cluster.health.checks if it.check in names]
        failing = _failing(checks)
        is_backup_failing = caller.may("admin") and bool(
            CLUSTER_ALERTS.of(services.state_client.state).get("backup")
        )
        members_first = sorted(cluster.nodes, key=lambda it: it.role == "worker")
        backups = (it.backup_at or "" for it in cluster.nodes if it.state != "down")
        page = sliced(members_first, request.query)
        context = {
            "cluster": cluster,
            "quorum": quorum_of(cluster),
            "safety": _safety(cluster, has_warnings=bool(failing) or is_backup_failing),
            "failing": failing,
            "passing": [it for it in checks if it.verdict == "ok"],
            "clock_warning_ms": CLOCK_WARNING_MS,
            "backup_at": max(backups, default=""),
            "is_backup_failing": is_backup_failing,
            "nodes": page["items"],
            "pages": shown("/cluster", request.query, page),
        }
        return await self._frame.page(request, "cluster.html", context)

    async def show_pause(
        self, request: web.Request, error: Invalid | Conflict | None = None
    ) -> web.Response:
        auth.caller(request).require("admin")
        invalid = error.errors if isinstance(error, Invalid) else ()
        context = {
            "pause_effect": PAUSE_EFFECT,
            "entered": {"lasts": "custom", **await form_of(request)} if error else {},
            "field_errors": {it.field: it.message for it in invalid},
            "error": error,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "cluster_pause.html", context, status=status)

    async def pause(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        try:
            body = read_quiet(await form_of(request))
            paused = await services.cluster.pause(caller, ClusterPause(body=body))
        except (Invalid, Conflict) as error:
            return await self.show_pause(request, error)
        zone = self._frame.choices(request).zone
        today = services.clock.now().astimezone(zone_info(zone)).date()
        if paused.paused_until:
            end = day_in_sentence(paused.paused_until, zone, today)
        else:
            end = "you resume it"
        note = f"Paused the cluster until {end}."
        return see_other("/cluster", await with_unconfirmed(note, services.state_client, caller))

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

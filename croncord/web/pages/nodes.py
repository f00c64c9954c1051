"""The nodes page: search, filters, grouping, and actions on one or many nodes."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple, get_args
from urllib.parse import quote

import msgspec
from aiohttp import web
from multidict import MultiDict

from croncord.errors import Invalid, Malformed
from croncord.operations import STOP_THE_REMOVED_HOST, Input, ReadInput
from croncord.operations.cluster import ClusterView
from croncord.operations.health_checks import (
    CLOCK_LIMIT_MS,
    CLOCK_WARNING_MS,
    LAG_ENTRIES,
    LAG_WARNING_SECONDS,
    has_leader,
    is_expected,
    voters_in,
)
from croncord.operations.join_tokens import JoinTokenRef, JoinTokenView
from croncord.operations.nodes import (
    AcceptedLabels,
    CurrentRole,
    LabelAcceptance,
    NodeRef,
    NodeRemoval,
    NodeState,
    NodeView,
)
from croncord.operations.runs import RunsQuery
from croncord.service.auth.rbac import Caller
from croncord.service.autonomous.nodes import with_unconfirmed
from croncord.service.cluster.membership import MembershipService
from croncord.service.cluster.node_filter import NodeFilter
from croncord.service.cluster.node_secrets import NodeSecretsService
from croncord.service.cluster.node_trust import NodeTrustService
from croncord.service.filters import values_of
from croncord.text.parsing import pairs_text, parse_pairs
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.charts import Quorum
from croncord.web.format import count, duration
from croncord.web.forms import form_of
from croncord.web.pages.cluster import quorum_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.paging import NODES_SIZE, shown, sliced
from croncord.web.query import Pairs, address, local_path

_RUNNING_NAMED: Final = 30
"""The rows name the jobs of at most this many runs, and count the others."""
_FILTER_FROM: Final = 12
"""The filter form is shown only with more nodes than this."""
_LABEL: Final = "label:"


class Group(NamedTuple):
    """Nodes with the same state, role, version or label value."""

    name: str
    href: str
    """URL of the group's node list, or empty if no filter selects exactly these nodes."""
    states: Counter[str]
    runs: int


class Row(NamedTuple):
    node: NodeView
    facts: list[str]
    """Its address, labels, and the settings that differ from the defaults."""
    warnings: list[str]
    jobs: list[str]
    """The names of some jobs that it is running."""
    removal_effect: str
    """The fault tolerance that would remain. Empty if the node does not vote."""


class NodePages:
    """Handlers for `/nodes` and the node actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/nodes", self.show),
            web.post("/nodes/drain", self.drain),
            web.post("/nodes/undrain", self.undrain),
            web.post("/nodes/{name}/drain", self.drain_one),
            web.post("/nodes/{name}/undrain", self.undrain_one),
            web.post("/nodes/{name}/remove", self.remove),
            web.post("/nodes/{name}/accept", self.accept_labels),
            web.get("/nodes/{name}/secrets", self.secrets),
            web.post("/join-tokens/{id}/revoke", self.revoke_join_token),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the matching nodes, or their groups."""
        caller = auth.caller(request)
        query = request.query
        cluster = await self._frame.services.cluster.show(caller, ReadInput())
        everything = cluster.nodes
        versions = sorted({node.version for node in everything if node.version})
        wanted = _filter(query.items())
        found, problem = await self._matching_in_any_state(wanted, everything)
        states = Counter(node.state for node in found)
        found = [node for node in found if not wanted.state or node.state in wanted.state]
        groupings = _groupings(everything)
        by = query.get("group", "") if query.get("group") in dict(groupings) else ""
        groups = _groups(found, by, query) if by else []
        down_first = sorted(found, key=lambda it: not (it.state == "down" and is_expected(it)))
        page = sliced(groups or down_first, query, NODES_SIZE)
        nodes: list[NodeView] = [] if groups else page["items"]
        context = {
            "rows": await self._rows(caller, cluster, nodes, with_version=len(versions) > 1),
            "awaited": cluster.awaited_nodes,
            "expiring": self._expiring_certificates(),
            "versions": versions,
            "join_tokens": await self._usable_join_tokens(caller, cluster),
            "groups": page["items"] if groups else [],
            "group_by": by,
            "groupings": groupings,
            "total": len(found),
            "runs": sum(node.running_runs for node in found),
            "stop_the_host": STOP_THE_REMOVED_HOST,
            "adopted": sum(node.adopted_entries for node in found),
            "wanted": wanted,
            "filtered": any(wanted),
            "has_form": len(everything) > _FILTER_FROM or any(wanted) or bool(by),
            "problem": problem,
            "states": [
                (s, states[s]) for s in get_args(NodeState) if states[s] or s in wanted.state
            ],
            "roles": get_args(CurrentRole),
            "pages": shown("/nodes", query, page, NODES_SIZE),
        }
        return await self._frame.page(request, "nodes.html", context)

    async def _matching_in_any_state(
        self, wanted: NodeFilter, everything: list[NodeView]
    ) -> tuple[list[NodeView], str]:
        """Return the nodes that the page counts by state, and the error if the filter is invalid."""
        if not any(wanted):
            return everything, ""
        try:
            found = await self._frame.services.cluster.nodes(wanted._replace(state=()), stale=True)
        except Invalid as error:
            return [], "; ".join(each.message for each in error.errors)
        return found, ""

    async def _rows(
        self, caller: Caller, cluster: ClusterView, nodes: list[NodeView], *, with_version: bool
    ) -> list[Row]:
        running = await self._running_jobs(caller, nodes)
        applied_most = max((it.applied_index or 0 for it in cluster.nodes), default=0)
        quorum = quorum_of(cluster)
        voters = {it.name for it in voters_in(cluster.nodes)}
        return [
            Row(
                node=it,
                facts=_facts(it, with_version=with_version),
                warnings=_warnings(it, applied_most),
                jobs=running.get(it.name, []),
                removal_effect=_removal_effect(it, quorum) if it.name in voters else "",
            )
            for it in nodes
        ]

    async def _running_jobs(self, caller: Caller, nodes: list[NodeView]) -> dict[str, list[str]]:
        """Return the names of running jobs that the caller can see, by node."""
        if not any(it.running_runs for it in nodes):
            return {}
        runs = await self._frame.services.runs.list(
            caller, RunsQuery(state=("running",), limit=_RUNNING_NAMED, stale="allow")
        )
        jobs: dict[str, list[str]] = defaultdict(list)
        for node, job in dict.fromkeys((run.node, run.job) for run in runs.items):
            jobs[node or ""].append(job)
        return jobs

    def _expiring_certificates(self) -> dict[str, str]:
        """Return the earliest expiry that is due, by node."""
        now = self._frame.services.clock.now()
        return {
            report.vitals.name: iso_utc(min(due))
            for report in self._frame.services.state_client.node_reports()
            if (due := [it.ends_at for it in report.vitals.expiries if it.is_due(now)])
        }

    async def _usable_join_tokens(
        self, caller: Caller, cluster: ClusterView
    ) -> list[JoinTokenView]:
        # Without a leader, no token admits a node, and a second read would wait for one again.
        if not (caller.may("admin") and has_leader(cluster)):
            return []
        tokens = await self._frame.services.join_tokens.unexpired(caller, Input())
        return [token for token in tokens.items if token.uses_left != 0]

    async def drain(self, request: web.Request) -> web.Response:
        """Drain all nodes that match the filter."""
        return await self._set_draining(request, draining=True)

    async def undrain(self, request: web.Request) -> web.Response:
        """Undrain all nodes that match the filter."""
        return await self._set_draining(request, draining=False)

    async def _set_draining(self, request: web.Request, *, draining: bool) -> web.Response:
        wanted = _filter((k, str(v)) for k, v in (await form_of(request)).items())
        changed = await self._frame.services.cluster.set_draining(
            auth.caller(request), wanted, draining=draining
        )
        nodes = count(changed, "node")
        drained = (
            it.name for it in self._frame.services.replica.state.nodes.values() if it.draining
        )
        note = f"Draining {nodes}. Current runs continue." if draining else f"Undrained {nodes}."
        return see_other(
            address("/nodes", wanted._asdict(), state=""),  # their state has changed
            await self._with_unconfirmed(request, note, drained) if draining else note,
        )

    async def _with_unconfirmed(self, request: web.Request, note: str, nodes: Iterable[str]) -> str:
        client = self._frame.services.state_client
        job_ids = {it for name in nodes for it in client.state.delegations.of_node(name)}
        return await with_unconfirmed(note, client, auth.caller(request), job_ids)

    async def drain_one(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        node = await self._frame.services.cluster.drain(auth.caller(request), NodeRef(name=name))
        note = f"Draining {name}. It gets no new runs, and its current runs continue."
        if node.adopted_entries:
            entries = count(node.adopted_entries, "adopted entry", "adopted entries")
            note += f" Nothing runs its {entries} during the drain."
        note = await self._with_unconfirmed(request, note, [name])
        return see_other(await _list_before(request), note)

    async def undrain_one(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        await self._frame.services.cluster.undrain(auth.caller(request), NodeRef(name=name))
        return see_other(
            await _list_before(request), f"Undrained {name}. It accepts new runs again."
        )

    async def remove(self, request: web.Request) -> web.Response:
        """Remove the node, then show the secrets that it has received."""
        caller = auth.caller(request)
        name = request.match_info["name"]
        form = await form_of(request)
        services = self._frame.services
        force = form.get("force") == "on"
        revoke = form.get("revoke_token") == "on"
        await services.get(MembershipService).remove(
            caller, NodeRemoval(name=name, force=force, revoke_token=revoke)
        )
        is_remembered = bool(services.replica.state.removed.named(name))
        return see_other(
            f"/nodes/{quote(name, safe='')}/secrets" if is_remembered else "/nodes",
            f"Node {name} removed. It can rejoin only with an empty data directory.",
        )

    async def secrets(self, request: web.Request) -> web.Response:
        """Show the secrets that a current or removed node has received."""
        name = request.match_info["name"]
        report = await self._frame.services.get(NodeSecretsService).of(
            auth.caller(request), NodeRef(name=name)
        )
        return await self._frame.page(request, "node_secrets.html", {"report": report})

    async def accept_labels(self, request: web.Request) -> web.Response:
        """Accept exactly the labels that the dialog showed."""
        caller = auth.caller(request)
        name = request.match_info["name"]
        caller.require("admin")
        try:
            shown_labels = str((await form_of(request)).get("shown", ""))
            body = msgspec.json.decode(shown_labels, type=AcceptedLabels)
        except (msgspec.DecodeError, UnicodeError):
            raise Malformed("the form has no valid labels", hint="Reload the page.") from None
        await self._frame.services.get(NodeTrustService).accept_labels(
            caller, LabelAcceptance(name=name, body=body)
        )
        return see_other(await _list_before(request), f"Accepted the labels of {name}.")

    async def revoke_join_token(self, request: web.Request) -> web.Response:
        await self._frame.services.join_tokens.revoke(
            auth.caller(request), JoinTokenRef(id=request.match_info["id"])
        )
        return see_other("/nodes", "Join token revoked. The nodes that it admitted stay.")


def _facts(node: NodeView, *, with_version: bool) -> list[str]:
    facts = [node.http.rpartition("://")[2]] if node.http else []
    facts += [f"{name}={value}" for name, value in node.labels.items()]
    if node.role == "worker":
        facts.append("worker")
    if with_version and node.version:
        facts.append(node.version)
    if not node.runs_jobs:
        facts.append("runs no jobs")
    if node.only_for:
        facts.append(f"only for {', '.join(node.only_for)}")
    if node.ephemeral_seconds:
        facts.append(f"ephemeral ({duration(node.ephemeral_seconds)})")
    if node.capabilities:
        facts.append(f"supports {', '.join(node.capabilities)}")
    return facts


def _warnings(node: NodeView, applied_most: int) -> list[str]:
    if node.state == "down":
        return []  # its last report is out of date
    warnings = [it.message for it in node.checks]
    offset = node.clock_offset_ms or 0
    if abs(offset) > CLOCK_WARNING_MS:
        side = "ahead" if offset > 0 else "behind"
        effect = ", so it gets no runs" if abs(offset) > CLOCK_LIMIT_MS else ""
        warnings.append(f"Its clock is {duration(abs(offset) / 1000)} {side}{effect}.")
    missing = applied_most - (node.applied_index or applied_most)
    if missing > LAG_ENTRIES or (node.behind_seconds or 0) > LAG_WARNING_SECONDS:
        warnings.append("It is still catching up with the latest changes.")
    return warnings


def _removal_effect(voter: NodeView, quorum: Quorum) -> str:
    if quorum.voters == 1:
        return ""
    spare = Quorum(quorum.voters - 1, quorum.answering - (voter.state != "down")).spare
    if spare < 0:
        return "Without it, too few members are up to start runs."
    if spare == 0:
        return "Without it, the cluster cannot tolerate a node failure."
    return f"Without it, the cluster can tolerate {count(spare, 'node failure')}."


async def _list_before(request: web.Request) -> str:
    """Return the URL of the filtered list from which the form was sent."""
    return local_path(str((await form_of(request)).get("next", "")), "/nodes")


def _filter(pairs: Pairs) -> NodeFilter:
    fields = MultiDict((name, value.strip()) for name, value in pairs)
    state, role = (values_of(fields.getall(name, ())) for name in ("state", "role"))
    return NodeFilter(state, role, *(fields.get(name, "") for name in ("label", "version", "q")))


def _groupings(nodes: list[NodeView]) -> list[tuple[str, str]]:
    """Return the grouping options as (key, label) pairs."""
    labels = sorted({key for node in nodes for key in node.labels})
    own = [(name, name) for name in ("state", "role", "version")]
    return [*own, *((_LABEL + key, key) for key in labels)]


def _groups(nodes: list[NodeView], by: str, query: Mapping[str, str]) -> list[Group]:
    """Group nodes by state, role, version or `label:KEY`. Nodes without the label come last."""
    key = by.removeprefix(_LABEL) if by.startswith(_LABEL) else ""
    members: dict[str, list[NodeView]] = {}
    for node in nodes:
        value = node.labels.get(key, "") if key else getattr(node, by)
        members.setdefault(value, []).append(node)
    found = []
    for value in sorted(members, key=lambda value: (not value, value)):
        labels = pairs_text({**parse_pairs(query.get("label", "")), key: value})
        wanted = {"label": labels} if key else {by: value}
        href = address("/nodes", query, **wanted, group=None, cursor=None, at=None, trail=None)
        found.append(
            Group(
                name=value,
                href=href if value or key else "",
                states=Counter(node.state for node in members[value]),
                runs=sum(node.running_runs for node in members[value]),
            )
        )
    return found

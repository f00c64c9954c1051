"""The machines as a list: found, filtered, counted in groups, and drained together."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web
from multidict import MultiDict

from croncord.errors import Invalid, Malformed
from croncord.service.cluster.node_filter import NodeFilter
from croncord.service.cluster.node_trust import AcceptedLabels
from croncord.service.filters import values_of
from croncord.text.parsing import pairs_in, pairs_text
from croncord.web import auth
from croncord.web.format import count
from croncord.web.forms import form_of
from croncord.web.pages.cluster import cluster_context
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.paging import NODES_SIZE, shown, sliced
from croncord.web.query import Pairs, address, local_path

_RUNNING_SHOWN = 30
_FILTER_FROM: Final = 12
"""Fewer machines are seen at once, without a form that filters them."""
_STATES: Final = ("up", "down", "draining", "joining")
_ROLES: Final = ("leader", "follower", "observer", "worker")
_LABEL: Final = "label:"

Json = dict[str, Any]


class Group(NamedTuple):
    """Machines that have a state, a role, a version or the value of a label in common."""

    name: str
    href: str
    """The list of them; empty where no filter finds just these."""
    states: Counter[str]
    runs: int


class NodePages:
    """`/nodes`, and what is done to one machine or to all that it shows."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of this page."""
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
        """Show the machines that match or groups of them, and what runs."""
        caller, query = auth.caller(request), request.query
        context = await cluster_context(self._frame, caller)
        everything: list[Json] = context["nodes"]
        wanted, problem = _filter(query.items()), ""
        found = everything
        if any(wanted):
            try:
                found = await self._frame.services.cluster.nodes(
                    wanted._replace(state=()), stale=True
                )
            except Invalid as error:
                problem, found = "; ".join(each.message for each in error.errors), []
        states = Counter(str(node["state"]) for node in found)
        found = [node for node in found if not wanted.state or node["state"] in wanted.state]
        groupings = _groupings(everything)
        by = query.get("group", "") if query.get("group") in dict(groupings) else ""
        groups = _groups(found, by, query) if by else []
        page = sliced(groups or found, query, NODES_SIZE)
        running = await self._frame.services.runs.list(
            caller, state="running", limit=_RUNNING_SHOWN, stale=True
        )
        is_admin = caller.may("admin")
        tokens = await self._frame.services.join_tokens.unexpired(caller) if is_admin else []
        context |= {
            "join_tokens": [token for token in tokens if token["uses_left"] != 0],
            "running": running["items"],
            "nodes": [] if groups else page["items"],
            "groups": page["items"] if groups else [],
            "group_by": by,
            "groupings": groupings,
            "total": len(found),
            "runs": sum(node["running_runs"] for node in found),
            "wanted": wanted,
            "filtered": any(wanted),
            "has_form": len(everything) > _FILTER_FROM or any(wanted) or bool(by),
            "problem": problem,
            "states": [(s, states[s]) for s in _STATES if states[s] or s in wanted.state],
            "roles": _ROLES,
            "pages": shown("/nodes", query, page, NODES_SIZE),
        }
        return await self._frame.page(request, "nodes.html", context)

    async def drain(self, request: web.Request) -> web.Response:
        """Give the machines that match no new runs."""
        return await self._set_draining(request, draining=True)

    async def undrain(self, request: web.Request) -> web.Response:
        """Give the machines that match runs again."""
        return await self._set_draining(request, draining=False)

    async def _set_draining(self, request: web.Request, *, draining: bool) -> web.Response:
        wanted = _filter((k, str(v)) for k, v in (await form_of(request)).items())
        changed = await self._frame.services.cluster.set_draining(
            auth.caller(request), wanted, draining=draining
        )
        nodes = count(changed, "node")
        note = f"Draining {nodes}. Current runs continue." if draining else f"Resumed {nodes}."
        return see_other(
            address("/nodes", wanted._asdict(), state=""),  # theirs is another one now
            note,
        )

    async def drain_one(self, request: web.Request) -> web.Response:
        """Give the node no new runs."""
        name = request.match_info["name"]
        await self._frame.services.cluster.drain(auth.caller(request), name)
        note = f"Draining {name}. It gets no new runs, and its current runs continue."
        return see_other(await _list_before(request), note)

    async def undrain_one(self, request: web.Request) -> web.Response:
        """Give the node runs again."""
        name = request.match_info["name"]
        await self._frame.services.cluster.undrain(auth.caller(request), name)
        return see_other(await _list_before(request), f"Resumed {name}. It accepts new runs again.")

    async def remove(self, request: web.Request) -> web.Response:
        """Remove the node, then show the secrets that it has received."""
        caller, name = auth.caller(request), request.match_info["name"]
        form, services = await form_of(request), self._frame.services
        await services.membership.remove(
            caller,
            name,
            force=form.get("force") == "on",
            revoke_token=form.get("revoke_token") == "on",
        )
        is_remembered = any(it.name == name for it in services.replica.state.removed.values())
        return see_other(
            f"/nodes/{quote(name, safe='')}/secrets" if is_remembered else "/nodes",
            f"Node {name} removed. It can rejoin only with an empty data directory.",
        )

    async def secrets(self, request: web.Request) -> web.Response:
        """Show the secrets that a current or removed node has received."""
        name = request.match_info["name"]
        report = await self._frame.services.node_secrets.of(auth.caller(request), name)
        return await self._frame.page(request, "node_secrets.html", {"report": report})

    async def accept_labels(self, request: web.Request) -> web.Response:
        """Accept the labels that the dialog has shown."""
        caller, name = auth.caller(request), request.match_info["name"]
        caller.require("admin")
        try:
            shown_labels = str((await form_of(request)).get("shown", ""))
            labels = msgspec.json.decode(shown_labels, type=AcceptedLabels).labels
        except (msgspec.DecodeError, UnicodeError):
            raise Malformed("the form has no valid labels", hint="Reload the page.") from None
        await self._frame.services.node_trust.accept_labels(caller, name, labels)
        return see_other(await _list_before(request), f"Accepted the labels of {name}.")

    async def revoke_join_token(self, request: web.Request) -> web.Response:
        """Revoke a join token."""
        await self._frame.services.join_tokens.revoke(
            auth.caller(request), request.match_info["id"]
        )
        return see_other("/nodes", "Join token revoked. The nodes that it admitted stay.")


async def _list_before(request: web.Request) -> str:
    """Return the list that the button was in, with its filter."""
    return local_path(str((await form_of(request)).get("next", "")), "/nodes")


def _filter(pairs: Pairs) -> NodeFilter:
    fields = MultiDict((name, value.strip()) for name, value in pairs)
    state, role = (values_of(fields.getall(name, ())) for name in ("state", "role"))
    return NodeFilter(state, role, *(fields.get(name, "") for name in ("label", "version", "q")))


def _groupings(nodes: list[Json]) -> list[tuple[str, str]]:
    """Return by what machines can be grouped, and how that is called."""
    labels = sorted({key for node in nodes for key in node["labels"]})
    own = [(name, name) for name in ("state", "role", "version")]
    return [*own, *((_LABEL + key, key) for key in labels)]


def _groups(nodes: list[Json], by: str, query: Mapping[str, str]) -> list[Group]:
    """Count machines by state, role, version or `label:KEY`; those without that label come last."""
    key = by.removeprefix(_LABEL) if by.startswith(_LABEL) else ""
    members: dict[str, list[Json]] = {}
    for node in nodes:
        value = node["labels"].get(key, "") if key else node[by]
        members.setdefault(value, []).append(node)
    found = []
    for value in sorted(members, key=lambda value: (not value, value)):
        labels = pairs_text({**pairs_in(query.get("label", "")), key: value})
        wanted = {"label": labels} if key else {by: value}
        href = address("/nodes", query, **wanted, group=None, cursor=None, at=None, trail=None)
        found.append(
            Group(
                name=value,
                href=href if value or key else "",
                states=Counter(str(node["state"]) for node in members[value]),
                runs=sum(node["running_runs"] for node in members[value]),
            )
        )
    return found

"""Node endpoints: `/api/v1/nodes`."""

from typing import Literal

from aiohttp import web

from croncord.domain.model import Freeze, Value
from croncord.features.drills.service import DrillService
from croncord.operations import View
from croncord.service.cluster.node_filter import CurrentRole, NodeFilter, NodeState
from croncord.service.cluster.node_secrets import NodeSecretsView
from croncord.service.cluster.node_trust import AcceptedLabels, Reservation
from croncord.service.cluster.node_views import NodeView
from croncord.service.cluster.service import WantedLogLevel
from croncord.web.api.answers import NodeList
from croncord.web.api.endpoint import (
    Call,
    Endpoint,
    NoQuery,
    ReadQuery,
    json_response,
    no_content,
)

NODES = "/api/v1/nodes"
NODE = NODES + "/{name}"


class NodesQuery(ReadQuery, frozen=True, kw_only=True):
    """Filters for the node list."""

    state: tuple[Literal["", NodeState], ...] = ()
    role: tuple[Literal["", CurrentRole], ...] = ()
    label: str = ""
    """Comma-separated labels such as `rack=a`. `rack=` selects nodes without that label."""
    version: str = ""
    q: str = ""
    """Words that must each occur in the name, a label or the version."""


async def list_nodes(call: Call[NodesQuery]) -> web.Response:
    query = call.query
    wanted = NodeFilter(query.state, query.role, query.label, query.version, query.q)
    return json_response(
        {"items": await call.services.cluster.nodes(wanted, stale=bool(query.stale))}
    )


async def get(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    return json_response(await call.services.cluster.node(call.part("name"), stale=stale))


async def drain(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.cluster.drain(call.caller, call.part("name")))


async def undrain(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.cluster.undrain(call.caller, call.part("name")))


async def set_log_level(call: Call[NoQuery]) -> web.Response:
    wanted = await call.body(WantedLogLevel)
    node = await call.services.cluster.set_log_level(call.caller, call.part("name"), wanted)
    return json_response(node)


async def accept_labels(call: Call[NoQuery]) -> web.Response:
    body = await call.body(AcceptedLabels)
    node = await call.services.node_trust.accept_labels(call.caller, call.part("name"), body.labels)
    return json_response(node)


async def reserve(call: Call[NoQuery]) -> web.Response:
    body = await call.body(Reservation)
    node = await call.services.node_trust.reserve(call.caller, call.part("name"), body.only_for)
    return json_response(node)


async def secrets(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.node_secrets.of(call.caller, call.part("name")))


class Frozen(View, frozen=True, kw_only=True):
    """Confirms a failover drill: the node freezes in half a second, for the number of seconds shown."""

    node: str
    seconds: int


async def freeze(call: Call[NoQuery]) -> web.Response:
    fields = await call.fields(optional=True)
    return json_response(
        await call.services.get(DrillService).freeze(call.caller, call.part("name"), fields),
        status=202,
    )


class RemoveQuery(Value, frozen=True, kw_only=True):
    """Options for removing a node."""

    force: bool = False
    """Remove it despite active runs, which are lost or restarted according to their jobs."""
    revoke_token: bool = False
    """Also revoke the join token that admitted the node."""


async def remove(call: Call[RemoveQuery]) -> web.Response:
    await call.services.membership.remove(
        call.caller, call.part("name"), force=call.query.force, revoke_token=call.query.revoke_token
    )
    return no_content()


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=NODES,
        handler=list_nodes,
        summary="List nodes",
        query=NodesQuery,
        answer=NodeList,
    ),
    Endpoint(
        method="GET",
        path=NODE,
        handler=get,
        summary="Get a node",
        query=ReadQuery,
        answer=NodeView,
    ),
    Endpoint(
        method="DELETE",
        path=NODE,
        handler=remove,
        summary="Permanently remove a node from the cluster. The response is sent once the node "
        "no longer counts as a voter. `revoke_token` also revokes the join token that admitted it",
        query=RemoveQuery,
        role="admin",
        status=204,
    ),
    Endpoint(
        method="POST",
        path=NODE + "/drain",
        handler=drain,
        summary="Drain a node, so that it accepts no new runs",
        role="admin",
        answer=NodeView,
    ),
    Endpoint(
        method="POST",
        path=NODE + "/undrain",
        handler=undrain,
        summary="Undrain a node, so that it accepts new runs again",
        role="admin",
        answer=NodeView,
    ),
    Endpoint(
        method="POST",
        path=NODE + "/accept",
        handler=accept_labels,
        summary="Accept the labels that a worker has requested",
        role="admin",
        body=AcceptedLabels,
        answer=NodeView,
    ),
    Endpoint(
        method="PUT",
        path=NODE + "/reservation",
        handler=reserve,
        summary="Reserve a node for jobs with certain tags, or end its reservation",
        role="admin",
        body=Reservation,
        answer=NodeView,
    ),
    Endpoint(
        method="GET",
        path=NODE + "/secrets",
        handler=secrets,
        summary="List the secrets that a node has received, also after its removal",
        role="admin",
        answer=NodeSecretsView,
    ),
    Endpoint(
        method="PUT",
        path=NODE + "/log-level",
        handler=set_log_level,
        summary="Change a node's daemon log level, optionally for a limited time",
        role="admin",
        body=WantedLogLevel,
        answer=NodeView,
    ),
    Endpoint(
        method="POST",
        path=NODE + "/freeze",
        handler=freeze,
        summary="Run a failover drill: freeze a node's daemon for a number of seconds. The "
        "daemon resumes automatically",
        role="admin",
        body=Freeze,
        answer=Frozen,
        status=202,
    ),
)

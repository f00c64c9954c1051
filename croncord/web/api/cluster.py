"""Cluster endpoints: `/api/v1/cluster`."""

from aiohttp import web

from croncord.domain.model import Value
from croncord.features.backups.service import BackupOrder, BackupService
from croncord.service.cluster.feature_level import LevelView
from croncord.service.cluster.node_trust import NodeKeyPolicy, NodeKeysView
from croncord.service.cluster.service import ClusterView
from croncord.web.api.answers import Leader, Paused
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response
from croncord.web.stream import send_bytes

CLUSTER = "/api/v1/cluster"


async def show(call: Call[ReadQuery]) -> web.Response:
    return json_response(
        await call.services.cluster.show(call.caller, stale=bool(call.query.stale))
    )


async def pause(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.cluster.pause(call.caller))


async def resume(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.cluster.resume(call.caller))


async def hold_level(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.level.hold(call.caller))


async def release_level(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.level.release(call.caller))


async def transfer_leader(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.cluster.transfer_leader(call.caller))


async def node_keys(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    return json_response(await call.services.node_trust.keys(call.caller, stale=stale))


async def require_node_keys(call: Call[NoQuery]) -> web.Response:
    body = await call.body(NodeKeyPolicy)
    policy = await call.services.node_trust.require_keys(call.caller, is_required=body.required)
    return json_response(policy)


async def backup(call: Call[NoQuery]) -> web.StreamResponse:
    order = await call.body(BackupOrder, optional=True)
    pieces = await call.services.get(BackupService).begin(call.caller, order)
    await call.services.audit_events.record(
        call.caller, "cluster.backup", "cluster", order.contents
    )
    headers = {
        "Content-Type": "application/octet-stream",
        "Content-Disposition": 'attachment; filename="croncord.backup"',
    }
    return await send_bytes(call.request, web.StreamResponse(headers=headers), pieces)


class LabelLimits(Value, frozen=True, kw_only=True):
    """Concurrency limits by node label.

    Each `key=value` label maps to the maximum number of concurrent runs across all nodes with that
    label.
    """

    limits: dict[str, int]


async def label_limits(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    return json_response(await call.services.cluster.label_limits(call.caller, stale=stale))


async def set_label_limits(call: Call[NoQuery]) -> web.Response:
    body = await call.body(LabelLimits)
    return json_response(await call.services.cluster.set_label_limits(call.caller, body.limits))


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=CLUSTER,
        handler=show,
        summary="Get the cluster status: leader, health, nodes and replication progress",
        query=ReadQuery,
        answer=ClusterView,
    ),
    Endpoint(
        method="GET",
        path=CLUSTER + "/label-limits",
        handler=label_limits,
        summary="Get the concurrency limits for node labels",
        query=ReadQuery,
        answer=LabelLimits,
    ),
    Endpoint(
        method="PUT",
        path=CLUSTER + "/label-limits",
        handler=set_label_limits,
        summary="Replace the concurrency limits for node labels",
        role="admin",
        body=LabelLimits,
        answer=LabelLimits,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/pause",
        handler=pause,
        summary="Pause the cluster. No runs start until you resume it",
        role="admin",
        answer=Paused,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/resume",
        handler=resume,
        summary="Resume a paused cluster",
        role="admin",
        answer=Paused,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/hold-level",
        handler=hold_level,
        summary="Hold the cluster at its current feature level, so that you can still downgrade "
        "nodes to the previous release",
        role="admin",
        answer=LevelView,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/release-level",
        handler=release_level,
        summary="Release the hold on the cluster feature level. The cluster moves to the next "
        "feature level once all nodes support it",
        role="admin",
        answer=LevelView,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/transfer-leader",
        handler=transfer_leader,
        summary="Transfer leadership to another voter",
        role="admin",
        answer=Leader,
    ),
    Endpoint(
        method="POST",
        path=CLUSTER + "/backup",
        handler=backup,
        summary="Download a backup of the replicated state, optionally with run history and logs",
        role="admin",
        body=BackupOrder,
        answer=bytes,
        media=("application/octet-stream",),
    ),
    Endpoint(
        method="GET",
        path=CLUSTER + "/node-keys",
        handler=node_keys,
        summary="Get the policy for worker credentials",
        query=ReadQuery,
        answer=NodeKeysView,
    ),
    Endpoint(
        method="PUT",
        path=CLUSTER + "/node-keys",
        handler=require_node_keys,
        summary="Refuse workers that use the cluster secret, or accept them again",
        role="admin",
        body=NodeKeyPolicy,
        answer=NodeKeysView,
    ),
)

"""Join token endpoints: `/api/v1/cluster/join-token` and `/api/v1/cluster/join-tokens`."""

from aiohttp import web

from croncord.operations import View
from croncord.service.cluster.join_tokens import JoinTokenAnswer, JoinTokenView, NewJoinToken
from croncord.web.api.cluster import CLUSTER
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response, no_content


class JoinTokenList(View, frozen=True, kw_only=True):
    """The join tokens that have not expired, newest first."""

    items: list[JoinTokenView]


async def create(call: Call[NoQuery]) -> web.Response:
    wanted = await call.fields(optional=True)
    return json_response(await call.services.join_tokens.create(call.caller, wanted), status=201)


async def list_tokens(call: Call[NoQuery]) -> web.Response:
    return json_response({"items": await call.services.join_tokens.unexpired(call.caller)})


async def revoke(call: Call[NoQuery]) -> web.Response:
    await call.services.join_tokens.revoke(call.caller, call.part("id"))
    return no_content()


ENDPOINTS = (
    Endpoint(
        method="POST",
        path=CLUSTER + "/join-token",
        handler=create,
        summary="Create a join token for adding nodes. The token is returned only in this response",
        role="admin",
        body=NewJoinToken,
        answer=JoinTokenAnswer,
        status=201,
    ),
    Endpoint(
        method="GET",
        path=CLUSTER + "/join-tokens",
        handler=list_tokens,
        summary="List the join tokens that have not expired",
        role="admin",
        answer=JoinTokenList,
    ),
    Endpoint(
        method="DELETE",
        path=CLUSTER + "/join-tokens/{id}",
        handler=revoke,
        summary="Revoke a join token. The nodes that it admitted stay in the cluster",
        role="admin",
        status=204,
    ),
)

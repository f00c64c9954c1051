"""Secret endpoints: `/api/v1/secrets`. Values are write-only."""

from aiohttp import web

from croncord.domain.model import Value
from croncord.features.secrets.key_rotation import ResealReport
from croncord.features.secrets.service import SecretBody, SecretService, SecretView
from croncord.operations import View
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response, no_content

SECRETS = "/api/v1/secrets"
SECRET = SECRETS + "/{secret}"


class SecretList(View, frozen=True, kw_only=True):
    """Secrets, sorted by name, without their values."""

    items: list[SecretView]


class DeleteSecretQuery(Value, frozen=True, kw_only=True):
    """Options for deleting a secret."""

    force: bool = False
    """Delete it even if jobs use it. Their runs then fail to start."""


async def list_secrets(call: Call[NoQuery]) -> web.Response:
    return json_response({"items": await call.services.get(SecretService).list(call.caller)})


async def put(call: Call[NoQuery]) -> web.Response:
    name, fields = call.part("secret"), await call.fields()
    return json_response(await call.services.get(SecretService).put(call.caller, name, fields))


async def reseal(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.get(SecretService).reseal(call.caller))


async def delete(call: Call[DeleteSecretQuery]) -> web.Response:
    await call.services.get(SecretService).delete(
        call.caller, call.part("secret"), force=call.query.force
    )
    return no_content()


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=SECRETS,
        handler=list_secrets,
        summary="List secrets, without their values",
        role="operator",
        answer=SecretList,
    ),
    Endpoint(
        method="PUT",
        path=SECRET,
        handler=put,
        summary="Create or replace a secret",
        role="admin",
        body=SecretBody,
        answer=SecretView,
    ),
    Endpoint(
        method="POST",
        path=SECRETS + ":reseal",
        handler=reseal,
        summary="Re-encrypt all stored secrets after a rotation of the cluster secret. The "
        "encryption key comes from this node's current cluster secret",
        role="admin",
        answer=ResealReport,
    ),
    Endpoint(
        method="DELETE",
        path=SECRET,
        handler=delete,
        summary="Delete a secret. Fails if a job uses the secret, unless you set `force`",
        role="admin",
        query=DeleteSecretQuery,
        status=204,
    ),
)

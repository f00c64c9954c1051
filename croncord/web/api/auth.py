"""Endpoints for API tokens, users, sessions and one-time sign-in links."""

from datetime import timedelta
from typing import Annotated

import msgspec
from aiohttp import web

from croncord.domain.fields import write_fields
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import Value
from croncord.features.offboarding.service import CreatedCredentials, CreatedCredentialsService
from croncord.service.auth.authentication import LINK_SECONDS, PasswordChange
from croncord.service.auth.users import NewToken, NewUser, UserChange
from croncord.web import auth
from croncord.web.api.answers import (
    LinkAnswer,
    MeAnswer,
    TokenAnswer,
    TokenPage,
    UserAnswer,
    UserPage,
)
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response, no_content
from croncord.web.request_origin import site_of

TOKENS = "/api/v1/tokens"
USERS = "/api/v1/users"


class PageQuery(Value, frozen=True, kw_only=True):
    """Pagination parameters."""

    limit: int = 100
    cursor: str = ""


class CreatorQuery(Value, frozen=True, kw_only=True):
    """Selects credentials by their creator."""

    created_by: Annotated[str, msgspec.Meta(pattern="^((user|token):.|$)")] = ""
    """`user:NAME` or `token:NAME`; the caller if omitted."""


async def me(call: Call[NoQuery]) -> web.Response:
    caller = call.caller
    fields = {"name": caller.name, "role": caller.role, "scopes": caller.scopes}
    return json_response(fields | {"grants": write_fields(caller.grants)})


async def list_tokens(call: Call[PageQuery]) -> web.Response:
    query = call.query
    people = call.services.people
    return json_response(await people.tokens(call.caller, limit=query.limit, cursor=query.cursor))


async def create_token(call: Call[NoQuery]) -> web.Response:
    token = await call.services.people.create_token(call.caller, await call.fields())
    return json_response(token, status=201, headers={"Location": f"{TOKENS}/{token['id']}"})


async def rotate_token(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.people.rotate_token(call.caller, call.part("id")))


async def revoke_token(call: Call[NoQuery]) -> web.Response:
    await call.services.people.revoke_token(call.caller, call.part("id"))
    return no_content()


async def list_created(call: Call[CreatorQuery]) -> web.Response:
    created = call.services.get(CreatedCredentialsService)
    return json_response(await created.of(call.caller, call.query.created_by or call.caller.name))


async def list_users(call: Call[PageQuery]) -> web.Response:
    query = call.query
    people = call.services.people
    return json_response(await people.users(call.caller, limit=query.limit, cursor=query.cursor))


async def create_user(call: Call[NoQuery]) -> web.Response:
    user = await call.services.people.create_user(call.caller, await call.fields())
    return json_response(user, status=201)


async def change_user(call: Call[NoQuery]) -> web.Response:
    name, fields = call.part("name"), await call.fields()
    return json_response(await call.services.people.change_user(call.caller, name, fields))


async def change_password(call: Call[NoQuery]) -> web.Response:
    name, fields = call.part("name"), await call.fields()
    cookie = await call.services.access.change_password(call.caller, name, fields)
    response = no_content()
    if call.caller.csrf and call.caller.name == f"user:{name}":
        auth.begin_session(call.request, response, cookie)
    return response


async def end_sessions(call: Call[NoQuery]) -> web.Response:
    await call.services.people.end_sessions(call.caller, call.part("name"))
    return no_content()


async def end_all_sessions(call: Call[NoQuery]) -> web.Response:
    await call.services.people.end_all_sessions(call.caller)
    return no_content()


async def remove_user(call: Call[NoQuery]) -> web.Response:
    await call.services.people.remove_user(call.caller, call.part("name"))
    return no_content()


async def setup_link(call: Call[NoQuery]) -> web.Response:
    return _link(call, "/setup", await call.services.access.make_link(call.caller, "setup"))


async def signin_link(call: Call[NoQuery]) -> web.Response:
    return _link(call, "/login", await call.services.access.make_link(call.caller, "signin"))


def _link(call: Call[NoQuery], page: str, secret: str) -> web.Response:
    expires_at = call.services.clock.now() + timedelta(seconds=LINK_SECONDS)
    url = f"{site_of(call.request)}{page}?token={secret}"
    body = {"url": url, "expires_at": iso_utc(expires_at)}
    return json_response(body, status=201)


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/me",
        handler=me,
        summary="Get the current user or API token and its permissions",
        answer=MeAnswer,
    ),
    Endpoint(
        method="GET",
        path=TOKENS,
        handler=list_tokens,
        summary="List API tokens, without the token values",
        role="admin",
        query=PageQuery,
        answer=TokenPage,
    ),
    Endpoint(
        method="POST",
        path=TOKENS,
        handler=create_token,
        summary="Create an API token. The token value is returned only in this response",
        role="admin",
        body=NewToken,
        answer=TokenAnswer,
        status=201,
    ),
    Endpoint(
        method="POST",
        path=TOKENS + "/{id}/rotate",
        handler=rotate_token,
        summary="Rotate an API token. The old token value stops working immediately, and the new "
        "value is returned only in this response",
        role="admin",
        answer=TokenAnswer,
    ),
    Endpoint(
        method="DELETE",
        path=TOKENS + "/{id}",
        handler=revoke_token,
        summary="Revoke an API token",
        role="admin",
        status=204,
    ),
    Endpoint(
        method="GET",
        path="/api/v1/credentials",
        handler=list_created,
        summary="List the working API tokens, webhooks and ping URLs that a user or token "
        "created, also after its removal",
        role="admin",
        query=CreatorQuery,
        answer=CreatedCredentials,
    ),
    Endpoint(
        method="GET",
        path=USERS,
        handler=list_users,
        summary="List users",
        role="admin",
        query=PageQuery,
        answer=UserPage,
    ),
    Endpoint(
        method="POST",
        path=USERS,
        handler=create_user,
        summary="Create a user",
        role="admin",
        body=NewUser,
        answer=UserAnswer,
        status=201,
    ),
    Endpoint(
        method="PATCH",
        path=USERS + "/{name}",
        handler=change_user,
        summary="Change a user's role, grants or password. A new password signs the user out of "
        "all sessions",
        role="admin",
        body=UserChange,
        answer=UserAnswer,
    ),
    Endpoint(
        method="PUT",
        path=USERS + "/{name}/password",
        handler=change_password,
        summary="Change a password by providing the current password. This signs the user out of "
        "all other sessions",
        body=PasswordChange,
        status=204,
    ),
    Endpoint(
        method="POST",
        path=USERS + "/{name}/sign-out",
        handler=end_sessions,
        summary="Sign a user out of all sessions",
        role="admin",
        status=204,
    ),
    Endpoint(
        method="DELETE",
        path=USERS + "/{name}",
        handler=remove_user,
        summary="Delete a user and sign them out of all sessions",
        role="admin",
        status=204,
    ),
    Endpoint(
        method="DELETE",
        path="/api/v1/sessions",
        handler=end_all_sessions,
        summary="Sign out all users and revoke all one-time sign-in and setup links",
        role="admin",
        status=204,
    ),
    Endpoint(
        method="POST",
        path="/api/v1/setup-link",
        handler=setup_link,
        summary="Create a one-time link for setting up an admin user in the web UI",
        role="admin",
        answer=LinkAnswer,
        status=201,
    ),
    Endpoint(
        method="POST",
        path="/api/v1/signin-link",
        handler=signin_link,
        summary="Create a one-time link for signing in to the web UI with admin access",
        role="admin",
        answer=LinkAnswer,
        status=201,
    ),
)

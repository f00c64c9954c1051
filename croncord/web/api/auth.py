"""Handlers of the authentication operations that set a header or need the request's origin."""

from datetime import timedelta

from aiohttp import web

from croncord.operations import Input
from croncord.operations import auth as ops
from croncord.service.auth.authentication import LINK_SECONDS
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.api.endpoint import Call, handles, json_response, no_content
from croncord.web.request_origin import site_of


@handles(ops.CREATE_TOKEN)
async def create_token(call: Call[ops.Creation]) -> web.Response:
    token = await call.services.users.create_token(call.caller, call.input.body)
    location = f"{ops.CREATE_TOKEN.path}/{token.id}"
    return json_response(token, status=201, headers={"Location": location})


@handles(ops.CHANGE_PASSWORD)
async def change_password(call: Call[ops.UserUpdate]) -> web.Response:
    name = call.input.name
    cookie = await call.services.access.change_password(call.caller, name, call.input.body)
    response = no_content()
    if call.caller.csrf and call.caller.name == f"user:{name}":
        auth.begin_session(call.request, response, cookie)
    return response


@handles(ops.CREATE_SETUP_LINK)
async def setup_link(call: Call[Input]) -> web.Response:
    return _link(call, "/setup", await call.services.access.make_link(call.caller, "setup"))


@handles(ops.CREATE_SIGNIN_LINK)
async def signin_link(call: Call[Input]) -> web.Response:
    return _link(call, "/login", await call.services.access.make_link(call.caller, "signin"))


def _link(call: Call[Input], page: str, secret: str) -> web.Response:
    expires_at = call.services.clock.now() + timedelta(seconds=LINK_SECONDS)
    url = f"{site_of(call.request)}{page}?token={secret}"
    return json_response(ops.LinkAnswer(url=url, expires_at=iso_utc(expires_at)), status=201)

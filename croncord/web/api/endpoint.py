"""HTTP endpoints: the route of an operation, which parses its input and calls its handler."""

import inspect
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from types import ModuleType
from typing import Any, Generic, TypeVar, get_origin

import msgspec
from aiohttp import web

from croncord.domain.fields import field_types, read_fields
from croncord.domain.model import Value
from croncord.errors import Malformed
from croncord.operations import AnyOperation, Input, Operation
from croncord.schedule import instant_in
from croncord.schedule.relative import expand_relative
from croncord.service import Caller, Services
from croncord.service.idempotency import RepeatableRequest, note_content, repeatable
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.api.body import JSON_BYTES_MAX, read_object
from croncord.web.api.job_form import read_job_form
from croncord.web.app_keys import SERVICES
from croncord.web.forms import MULTIPART
from croncord.web.query import Pairs, single_valued

I = TypeVar("I", bound=Input)  # noqa: E741
S = TypeVar("S", bound=msgspec.Struct)

KEY_CHARACTERS_MAX = 128
_CONDITIONS = ("If-Match", "If-None-Match")
_PLUS_LOST = re.compile(r"T\d\d:\d\d[\d:.]* \d\d:\d\d$")


@dataclass(frozen=True)
class Call(Generic[I]):
    """A request to an endpoint, with its parsed input."""

    request: web.Request
    services: Services
    input: I

    @property
    def caller(self) -> Caller:
        """The authenticated caller. Raises Unauthenticated."""
        return auth.caller(self.request)

    async def optional_body(self, kind: type[S]) -> S:
        """Return the JSON body as a `kind`. Raises Malformed, Invalid."""
        return read_fields(kind, await read_object(self.request, optional=True))


HandlerOf = Callable[[Call[I]], Awaitable[web.StreamResponse]]
Handler = HandlerOf[Any]
Endpoints = Mapping[AnyOperation, Handler]
_fields = cache(msgspec.structs.fields)


def route(operation: AnyOperation, handler: Handler) -> web.RouteDef:
    """Return the aiohttp route. A GET route also serves HEAD."""

    async def handle(request: web.Request) -> web.StreamResponse:
        if operation.role is not None:
            auth.caller(request).require_some(operation.role)
        pairs: Pairs = request.query.items()
        if operation.is_lenient:
            pairs = [pair for pair in pairs if pair[0] in operation.query.__struct_fields__]
        parameters = _parameters(pairs, operation.query)
        parameters |= _relative_times(parameters, request.app[SERVICES])
        query = read_fields(operation.query, parameters, from_text=True)
        token = repeatable.set(_repeatable(request))
        try:
            note_content([ascii(request.headers.get(name)) for name in _CONDITIONS])
            given = await _read_input(operation, request, query)
            return await handler(Call(request, request.app[SERVICES], given))
        finally:
            repeatable.reset(token)

    path = operation.path + ("{slash:/?}" if operation.is_lenient else "")
    if operation.method == "GET":
        return web.get(path, handle, allow_head=True)
    return web.route(operation.method, path, handle)


def handles(operation: Operation[I, Any]) -> Callable[[HandlerOf[I]], HandlerOf[I]]:
    """Route the operation to this function: for streams, uploads, waiting and response headers."""

    def mark(handler: HandlerOf[I]) -> HandlerOf[I]:
        vars(handler).setdefault("operations", []).append(operation)
        return handler

    return mark


def endpoints_in(module: ModuleType) -> Iterator[tuple[AnyOperation, Handler]]:
    """Yield an endpoint for each `@handles` function and `@implements` method that a module defines."""
    for member in vars(module).values():
        if getattr(member, "__module__", None) != module.__name__:
            continue
        if inspect.isclass(member):
            for method in vars(member).values():
                if inspect.isfunction(method) and "operation" in vars(method):
                    yield vars(method)["operation"], _service_handler(member, method)
        elif inspect.isfunction(member):
            yield from ((it, member) for it in vars(member).get("operations", ()))


def _service_handler(service: type, method: Any) -> Handler:
    async def handler(call: Call[Any]) -> web.Response:
        output = await method(call.services.get(service), call.caller, call.input)
        if output is None:
            return no_content()
        return json_response(output, status=method.operation.status)

    return handler


async def _read_input(operation: Operation[I, Any], request: web.Request, query: Value) -> I:
    """Combine the path, the query and the body. Raises Malformed, Invalid, TooLarge."""
    fields = msgspec.structs.asdict(query)
    fields |= {name: request.match_info[name] for name in operation.path_parameters}
    allows_form = operation.form == "job"
    if allows_form and request.content_type == MULTIPART:
        fields["body"] = await read_job_form(request)
    elif kind := field_types(operation.input).get("body"):
        is_optional = not any(it.required for it in _fields(operation.input) if it.name == "body")
        at_most = operation.body_bytes_max or JSON_BYTES_MAX
        body = await read_object(
            request, optional=is_optional, allows_form=allows_form, at_most=at_most
        )
        fields["body"] = body if get_origin(kind) is dict else read_fields(kind, body)
    return operation.input(**fields)


def _repeatable(request: web.Request) -> RepeatableRequest | None:
    """Return the identity of a request that has an idempotency key. Raises Malformed."""
    key = request.headers.get("Idempotency-Key", "")
    if not key or request.method in auth.SAFE_METHODS:
        return None
    if len(key) > KEY_CHARACTERS_MAX or not key.isprintable():
        raise Malformed(
            f"Idempotency-Key: must be at most {KEY_CHARACTERS_MAX} printable characters"
        )
    parts = (auth.caller_name(request), request.method, request.raw_path, key)
    return RepeatableRequest("\x00".join(parts))


def _parameters(query: Pairs, kind: type[Value]) -> dict[str, str | list[str]]:
    """Return the query parameters, restoring an unescaped `+` in a timestamp. Raises Invalid.

    A repeatable parameter may also be named `tag[]`.
    """
    lists: dict[str, list[str]] = {name: [] for name in _repeatable_names(kind)}
    others = []
    for name, value in query:
        if name.removesuffix("[]") not in lists:
            others.append((name, value.replace(" ", "+") if _PLUS_LOST.search(value) else value))
        elif value:
            lists[name.removesuffix("[]")].append(value)
    return {**single_valued(others), **lists}


def _relative_times(parameters: Mapping[str, object], services: Services) -> dict[str, str]:
    """Return `since` and `until` as timestamps if they are relative times. Days are UTC days."""
    now = services.clock.now()
    return {
        name: iso_utc(instant_in(written, "UTC", field=name))
        for name in ("since", "until")
        if isinstance(text := parameters.get(name), str)
        and (written := expand_relative(text, "UTC", now, field=name)) != text
    }


def _repeatable_names(kind: type[Value]) -> list[str]:
    return [name for name, it in field_types(kind).items() if get_origin(it) is tuple]


def json_response(
    value: Any, *, status: int = 200, headers: Mapping[str, str] | None = None
) -> web.Response:
    return web.Response(
        status=status,
        body=msgspec.json.encode(value),
        content_type="application/json",
        headers=headers,
    )


def no_content() -> web.Response:
    return web.Response(status=204)

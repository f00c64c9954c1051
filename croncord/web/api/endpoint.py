"""Endpoint definitions: path, required role, and request and response types.

The routes and the OpenAPI document are generated from the same endpoint table, so they match.
"""

import inspect
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from types import ModuleType
from typing import Any, Generic, Literal, TypeVar, get_origin

import msgspec
from aiohttp import web

from croncord.domain.auth.credentials import Role
from croncord.domain.fields import field_types, read_fields
from croncord.domain.model import Value
from croncord.errors import Malformed
from croncord.operations import NO_CONTENT, Input, Operation
from croncord.service import Caller, Services
from croncord.service.idempotency import RepeatableRequest, note_content, repeatable
from croncord.web import auth
from croncord.web.api.body import JSON_BYTES_MAX, read_object
from croncord.web.app_keys import SERVICES
from croncord.web.query import Pairs, single_valued

Q = TypeVar("Q", bound=Value)
I = TypeVar("I", bound=Input)  # noqa: E741
S = TypeVar("S", bound=msgspec.Struct)

KEY_CHARACTERS_MAX = 128
_CONDITIONS = ("If-Match", "If-None-Match")
_PLUS_LOST = re.compile(r"T\d\d:\d\d[\d:.]* \d\d:\d\d$")


class NoQuery(Value, frozen=True, kw_only=True):
    """The query of an endpoint that takes no parameters."""


class ReadQuery(Value, frozen=True, kw_only=True):
    """Base query for reads. `stale=allow` permits a response from the node's local state."""

    stale: Literal["", "allow"] = ""


@dataclass(frozen=True)
class Call(Generic[Q]):
    """A request to an endpoint, with its parsed input."""

    request: web.Request
    services: Services
    input: Q

    @property
    def query(self) -> Q:
        return self.input

    @property
    def caller(self) -> Caller:
        """The authenticated caller. Raises Unauthenticated."""
        return auth.caller(self.request)

    def part(self, name: str) -> str:
        """Return a path parameter."""
        return self.request.match_info[name]

    async def fields(
        self, *, optional: bool = False, at_most: int = JSON_BYTES_MAX
    ) -> dict[str, Any]:
        """Return the body's JSON object; see `read_object`."""
        return await read_object(self.request, optional=optional, at_most=at_most)

    async def body(
        self, kind: type[S], *, optional: bool = False, at_most: int = JSON_BYTES_MAX
    ) -> S:
        """Return the body as a `kind`. Raises Malformed, Invalid."""
        return read_fields(kind, await self.fields(optional=optional, at_most=at_most))


HandlerOf = Callable[[Call[I]], Awaitable[web.StreamResponse]]
Handler = HandlerOf[Any]
_fields = cache(msgspec.structs.fields)


@dataclass(frozen=True, kw_only=True)
class Endpoint:
    """One HTTP method on one path."""

    operation: Operation[Any, Any] | None = None
    method: str
    path: str
    handler: Handler
    summary: str
    role: Role | None = "viewer"
    """None for endpoints without authentication."""
    query: type[Value] = NoQuery
    body: Any = None
    """Type of the JSON body; `bytes` for raw ones."""
    form: Literal["run", "webhook"] | None = None
    """The form accepted instead of JSON: the format of `read_start`, or that of a webhook."""
    answer: Any = None
    """Type of the JSON response; `bytes` for a raw body, None for no body."""
    media: tuple[str, ...] = ()
    """Media types of the response besides JSON."""
    status: int = 200
    other_status: int | None = None
    """Alternative success status, such as 201 if a resource was created."""
    is_lenient: bool = False
    """For clients that never read an error: unknown query parameters and a trailing slash are
    ignored, and a raw body is optional."""

    def route(self) -> web.RouteDef:
        """Return the aiohttp route. A GET route also serves HEAD."""
        path = self.path + ("{slash:/?}" if self.is_lenient else "")
        if self.method == "GET":
            return web.get(path, self._handle, allow_head=True)
        return web.route(self.method, path, self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        if self.role is not None:
            auth.caller(request).require_some(self.role)
        given: Pairs = request.query.items()
        if self.is_lenient:
            given = [pair for pair in given if pair[0] in self.query.__struct_fields__]
        query = read_fields(self.query, _parameters(given, self.query), from_text=True)
        token = repeatable.set(_repeatable(request))
        try:
            note_content([ascii(request.headers.get(name)) for name in _CONDITIONS])
            if self.operation is not None:
                query = await _read_input(self.operation, request, query)
            return await self.handler(Call(request, request.app[SERVICES], query))
        finally:
            repeatable.reset(token)


def handles(operation: Operation[I, Any]) -> Callable[[HandlerOf[I]], HandlerOf[I]]:
    """Route the operation to this function: for streams, uploads, waiting and response headers."""

    def mark(handler: HandlerOf[I]) -> HandlerOf[I]:
        vars(handler).setdefault("operations", []).append(operation)
        return handler

    return mark


def endpoints_in(module: ModuleType) -> Iterator[Endpoint]:
    """Yield an endpoint for each `@handles` function and `@implements` method that a module defines."""
    yield from getattr(module, "ENDPOINTS", ())
    for member in vars(module).values():
        if getattr(member, "__module__", None) != module.__name__:
            continue
        if inspect.isclass(member):
            for method in vars(member).values():
                if inspect.isfunction(method) and "operation" in vars(method):
                    yield _endpoint(vars(method)["operation"], _service_handler(member, method))
        elif inspect.isfunction(member):
            yield from (_endpoint(it, member) for it in vars(member).get("operations", ()))


def _endpoint(operation: Operation[Any, Any], handler: Handler) -> Endpoint:
    same = ("method", "path", "summary", "role", "query", "body", "form", "media", "status")
    return Endpoint(
        operation=operation,
        handler=handler,
        answer=None if operation.output is NO_CONTENT else operation.output,
        **{name: getattr(operation, name) for name in (*same, "other_status", "is_lenient")},
    )


def _service_handler(service: type, method: Any) -> Handler:
    async def handler(call: Call[Any]) -> web.Response:
        output = await method(call.services.get(service), call.caller, call.input)
        return (
            no_content()
            if output is None
            else json_response(output, status=method.operation.status)
        )

    return handler


async def _read_input(operation: Operation[I, Any], request: web.Request, query: Value) -> I:
    """Combine the path, the query and the JSON body. Raises Malformed, Invalid, TooLarge."""
    fields = msgspec.structs.asdict(query)
    fields |= {name: request.match_info[name] for name in operation.path_parameters}
    if kind := field_types(operation.input).get("body"):
        is_optional = not any(it.required for it in _fields(operation.input) if it.name == "body")
        at_most = operation.body_bytes_max or JSON_BYTES_MAX
        body = await read_object(request, optional=is_optional, at_most=at_most)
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

    A repeatable parameter may also be named `tag[]`. Nodes before 0.4 reject that name, whereas
    they would silently use only the last `tag`.
    """
    lists: dict[str, list[str]] = {name: [] for name in _repeatable_names(kind)}
    others = []
    for name, value in query:
        if name.removesuffix("[]") not in lists:
            others.append((name, value.replace(" ", "+") if _PLUS_LOST.search(value) else value))
        elif value:
            lists[name.removesuffix("[]")].append(value)
    return {**single_valued(others), **lists}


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

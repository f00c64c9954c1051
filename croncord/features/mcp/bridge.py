"""Forwarding of MCP messages from standard input to any node, one message per line."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec

from croncord.client.connection import Connection
from croncord.client.http import Transport
from croncord.errors import CronCordError
from croncord.features.mcp import protocol
from croncord.features.mcp.protocol import Message, RequestId, RpcError
from croncord.operations import Input, Json, Operation


class _Forwarded(Input, frozen=True, kw_only=True):
    body: Message
    failover: bool = False
    """A node that is unavailable responds with an HTTP error instead of a tool error."""


_FORWARD: Final = Operation("POST /mcp", _Forwarded, dict, "Send a request", is_idempotent=True)
_CONCURRENT_MAX: Final = 16


async def run_bridge(connection: Connection) -> None:
    """Serve until standard input ends and all requests are answered."""
    try:
        client = Transport(connection)
        async with asyncio.TaskGroup() as tasks:
            bridge = _Bridge(client, tasks)
            async for line in _input_lines():
                bridge.receive(line)
    except* BrokenPipeError:
        raise BrokenPipeError from None  # the CLI handles it, but not inside a group


class _Bridge:
    """Forwards each request by itself, also those of a batch, so that each can fail over."""

    def __init__(self, client: Transport, tasks: asyncio.TaskGroup) -> None:
        self._client = client
        self._tasks = tasks
        self._pending: dict[RequestId, asyncio.Task[Json]] = {}
        self._slots = asyncio.Semaphore(_CONCURRENT_MAX)

    def receive(self, line: bytes) -> None:
        body = None
        try:
            body = protocol.decode(line)
            _check_size(line)
        except RpcError as error:
            _write(error.response_to(body))
            return
        if isinstance(body, list):
            self._dispatch(body, is_batched=True)
        else:
            self._dispatch([body], is_batched=False)

    def _dispatch(self, values: list[Any], *, is_batched: bool) -> None:
        """Start to answer the messages of one line. Their responses are written together."""
        errors = []
        requests = []
        for value in values:
            try:
                message = protocol.read_message(value, is_batched=is_batched)
            except RpcError as error:
                errors.append(error.response_to(value))
                continue
            if message.id is not msgspec.UNSET:
                self._pending[message.id] = self._tasks.create_task(self._answer(message))
                requests.append(self._pending[message.id])
            elif message.method == "notifications/cancelled":
                self._cancel(message.params.get("requestId"))
        self._tasks.create_task(_write_responses(errors, requests, is_batched=is_batched))

    def _cancel(self, request_id: object) -> None:
        if isinstance(request_id, int | str) and request_id in self._pending:
            self._pending.pop(request_id).cancel()

    async def _answer(self, message: Message) -> Any:
        try:
            async with self._slots:
                return await _forward(self._client, message)
        except RpcError as error:
            return error.response_to({"id": message.id})
        finally:
            self._pending.pop(message.id, None)


def _check_size(line: bytes) -> None:
    limit = protocol.MESSAGE_BYTES_MAX
    if len(line) > limit:
        raise RpcError(protocol.INVALID_REQUEST, f"the message exceeds the limit of {limit} bytes")


async def _write_responses(
    errors: list[Json], requests: list[asyncio.Task[Json]], *, is_batched: bool
) -> None:
    """Respond to one line when its requests have ended. A cancelled request gets no response."""
    if requests:
        await asyncio.wait(requests)
    if responses := errors + [it.result() for it in requests if not it.cancelled()]:
        _write(responses if is_batched else responses[0])


async def _forward(client: Transport, message: Message) -> Any:
    """Return the response to a request. Raises RpcError."""
    if protocol.VERSION_KEY in message.meta:
        protocol.check_meta(message)
    # Without `_meta`, a node needs no MCP headers and sends JSON-RPC errors with status 200.
    params = {name: it for name, it in message.params.items() if name != "_meta"}
    request = _Forwarded(body=msgspec.structs.replace(message, params=params), failover=True)
    try:
        return (await client.call(_FORWARD, request)).json
    except CronCordError as error:
        if message.method == "tools/call":
            hint = error.hint or protocol.general_hint(error)
            return protocol.response(message, protocol.tool_error(error.message, hint))
        raise RpcError(protocol.INTERNAL_ERROR, f"{error.message}. {error.hint}".strip()) from None


async def _input_lines() -> AsyncIterator[bytes]:
    buffer = bytearray()
    while data := await _read_input():
        buffer += data
        if b"\n" in data:
            *lines, buffer = buffer.split(b"\n")
            for line in filter(bytearray.strip, lines):
                yield bytes(line)
    if buffer.strip():
        yield bytes(buffer)


async def _read_input() -> bytes:
    """Read without a thread, which would outlive Ctrl-C, and without making a terminal non-blocking."""
    loop = asyncio.get_running_loop()
    descriptor = sys.stdin.fileno()
    readable = asyncio.Event()
    try:
        loop.add_reader(descriptor, readable.set)
    except PermissionError:  # epoll refuses regular files, which are always readable
        readable.set()
    try:
        await readable.wait()
    finally:
        loop.remove_reader(descriptor)
    return os.read(descriptor, 2**16)


def _write(response: Json | list[Json]) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(response) + b"\n")
    sys.stdout.buffer.flush()

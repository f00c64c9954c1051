"""Forwarding of MCP messages from standard input to any node, one message per line."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any, Final

import msgspec

from croncord.client.connection import Connection
from croncord.client.http import Transport
from croncord.errors import CronCordError, NotFound, Unreachable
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
    pending: dict[RequestId, asyncio.Task[None]] = {}
    slots = asyncio.Semaphore(_CONCURRENT_MAX)

    async def answer(message: Message, line: bytes) -> None:
        try:
            async with slots:
                _write(await _forward(client, connection, message))
        except RpcError as error:
            _write(error.response_to(line))
        finally:
            pending.pop(message.id, None)

    try:
        async with Transport(connection) as client, asyncio.TaskGroup() as tasks:
            async for line in _input_lines():
                try:
                    message = protocol.parse(line)
                except RpcError as error:
                    _write(error.response_to(line))
                    continue
                if message.id is not msgspec.UNSET:
                    pending[message.id] = tasks.create_task(answer(message, line))
                elif message.method == "notifications/cancelled":
                    request_id = message.params.get("requestId")
                    if isinstance(request_id, int | str) and request_id in pending:
                        pending.pop(request_id).cancel()
    except* BrokenPipeError:
        raise BrokenPipeError from None  # the CLI handles it, but not inside a group


async def _forward(client: Transport, connection: Connection, message: Message) -> Any:
    """Return the response to a request. Raises RpcError."""
    if protocol.VERSION_KEY in message.meta:
        protocol.check_meta(message)
    # Without `_meta`, a node needs no MCP headers and sends JSON-RPC errors with status 200.
    params = {name: it for name, it in message.params.items() if name != "_meta"}
    request = _Forwarded(body=msgspec.structs.replace(message, params=params), failover=True)
    try:
        try:
            return (await client.call(_FORWARD, request)).json
        except NotFound:
            return await _call_upgraded_node(connection, request)
    except CronCordError as error:
        if message.method == "tools/call":
            return protocol.response(message, protocol.tool_error(error.message, error.hint))
        raise RpcError(protocol.INTERNAL_ERROR, f"{error.message}. {error.hint}".strip()) from None


async def _call_upgraded_node(connection: Connection, request: _Forwarded) -> Any:
    """Try each node: during a rolling upgrade, only some of them serve MCP."""
    causes = []
    for url in connection.urls:
        async with Transport(replace(connection, urls=(url,))) as client:
            try:
                return (await client.call(_FORWARD, request)).json
            except NotFound:
                causes.append(f"{url} does not serve MCP")
            except Unreachable as error:
                causes.append(error.message)
    raise NotFound("; ".join(causes), hint="Upgrade the cluster, or check --url.")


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
    loop, descriptor, readable = asyncio.get_running_loop(), sys.stdin.fileno(), asyncio.Event()
    try:
        loop.add_reader(descriptor, readable.set)
    except PermissionError:  # epoll refuses regular files, which are always readable
        readable.set()
    try:
        await readable.wait()
    finally:
        loop.remove_reader(descriptor)
    return os.read(descriptor, 2**16)


def _write(response: Json) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(response) + b"\n")
    sys.stdout.buffer.flush()

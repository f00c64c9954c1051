"""MCP's JSON-RPC messages and protocol versions, for the server and the bridge."""

from typing import Any, Final, Literal

import msgspec

from croncord.errors import CronCordError, Invalid
from croncord.operations import Json

VERSION: Final = "2026-07-28"
"""Each request of this revision carries the version in `params._meta`."""
BATCH_VERSION: Final = "2025-03-26"
"""The only revision with batches. Its clients send no `MCP-Protocol-Version` header."""
HANDSHAKE_VERSIONS: Final = ("2025-11-25", "2025-06-18", BATCH_VERSION)
"""The revisions that start with `initialize`, newest first."""
VERSIONS: Final = (VERSION, *HANDSHAKE_VERSIONS)
VERSION_KEY: Final = "io.modelcontextprotocol/protocolVersion"
CAPABILITIES_KEY: Final = "io.modelcontextprotocol/clientCapabilities"
MESSAGE_BYTES_MAX: Final = 2 * 2**20
BATCH_MESSAGES_MAX: Final = 50

PARSE_ERROR: Final = -32700
INVALID_REQUEST: Final = -32600
METHOD_NOT_FOUND: Final = -32601
INVALID_PARAMS: Final = -32602
INTERNAL_ERROR: Final = -32603
HEADER_MISMATCH: Final = -32020
UNSUPPORTED_VERSION: Final = -32022

RequestId = int | str | msgspec.UnsetType


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """A request, or a notification if it has no `id`."""

    jsonrpc: Literal["2.0"]
    method: str
    id: RequestId = msgspec.UNSET
    params: Json = {}

    @property
    def meta(self) -> Json:
        meta = self.params.get("_meta")
        return meta if isinstance(meta, dict) else {}


class RpcError(Exception):
    """A JSON-RPC error. A tool that fails returns `tool_error` instead."""

    def __init__(self, code: int, message: str, data: Json | None = None) -> None:
        super().__init__(message)
        self.code = code
        self._error = {"code": code, "message": message} | ({"data": data} if data else {})

    def response_to(self, request: Any) -> Json:
        """Return the response to a decoded message. It has no `id` if the message has none."""
        request_id = request.get("id") if isinstance(request, dict) else None
        identity = {"id": request_id} if type(request_id) in (int, str) else {}
        return {"jsonrpc": "2.0", **identity, "error": self._error}


def decode(data: bytes) -> Any:
    """Decode a message, or a batch of them as a list. Raises RpcError."""
    try:
        value = msgspec.json.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RpcError(PARSE_ERROR, f"the message is not valid JSON: {error}") from None
    if isinstance(value, list) and not 1 <= len(value) <= BATCH_MESSAGES_MAX:
        raise RpcError(INVALID_REQUEST, f"a batch must have 1 to {BATCH_MESSAGES_MAX} messages")
    return value


def read_message(value: Any, *, is_batched: bool) -> Message:
    """Convert one decoded message. Raises RpcError."""
    if isinstance(value, dict) and value.get("params") is None:
        value = value | {"params": {}}
    try:
        message = msgspec.convert(value, Message)
    except msgspec.ValidationError as error:
        raise RpcError(INVALID_REQUEST, f"not a JSON-RPC request: {error}"[:300]) from None
    if is_batched and message.method == "initialize":
        raise RpcError(INVALID_REQUEST, "initialize must not be part of a batch")
    return message


def check_meta(message: Message) -> None:
    """Raise RpcError unless the request has the metadata that `VERSION` requires."""
    version = message.meta.get(VERSION_KEY)
    if not isinstance(version, str) or CAPABILITIES_KEY not in message.meta:
        raise RpcError(INVALID_PARAMS, f"params._meta needs {VERSION_KEY} and {CAPABILITIES_KEY}")
    if version != VERSION:
        raise unsupported(version)


def unsupported(version: str) -> RpcError:
    data = {"supported": VERSIONS, "requested": version[:64]}
    return RpcError(UNSUPPORTED_VERSION, "unsupported protocol version", data)


def response(message: Message, result: Json) -> Json:
    # Clients of earlier revisions ignore unknown fields, except in the empty result of `ping`.
    result = result and {"resultType": "complete", **result}
    return {"jsonrpc": "2.0", "id": message.id, "result": result}


def tool_result(value: Json, *, is_error: bool = False) -> Json:
    """Return the value as JSON text, in which a script's output cannot leave its string."""
    text = msgspec.json.encode(value).decode()
    return {"content": [{"type": "text", "text": text}], "isError": is_error}


def tool_error(message: str, hint: str) -> Json:
    return tool_result({"error": message, "hint": hint}, is_error=True)


def general_hint(error: CronCordError) -> str:
    """Return the next step for an error that has no hint of its own."""
    if isinstance(error, Invalid):
        return "Correct the arguments, as the tool's inputSchema describes them, and call it again."
    if error.status >= 500:
        return "Try again later, with the same arguments."
    return "Do not repeat this call unchanged. Check its arguments, or tell the user the error."

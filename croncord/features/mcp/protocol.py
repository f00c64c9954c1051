"""MCP's JSON-RPC messages and protocol versions, for the server and the bridge."""

from typing import Final, Literal

import msgspec

from croncord.operations import Json

VERSION: Final = "2026-07-28"
"""Each request of this revision carries the version in `params._meta`."""
HANDSHAKE_VERSIONS: Final = ("2025-11-25", "2025-06-18")
"""The revisions that start with `initialize`, newest first."""
VERSION_KEY: Final = "io.modelcontextprotocol/protocolVersion"
CAPABILITIES_KEY: Final = "io.modelcontextprotocol/clientCapabilities"
MESSAGE_BYTES_MAX: Final = 2 * 2**20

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


class _Identified(msgspec.Struct):
    id: int | str


class RpcError(Exception):
    """A JSON-RPC error. A tool that fails returns `tool_error` instead."""

    def __init__(self, code: int, message: str, data: Json | None = None) -> None:
        super().__init__(message)
        self.code = code
        self._error = {"code": code, "message": message} | ({"data": data} if data else {})

    def response_to(self, request: bytes) -> Json:
        try:
            request_id = msgspec.json.decode(request, type=_Identified).id
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            request_id = None
        return {"jsonrpc": "2.0", "id": request_id, "error": self._error}


def parse(data: bytes) -> Message:
    """Decode one message. Raises RpcError."""
    if len(data) > MESSAGE_BYTES_MAX:
        raise RpcError(
            INVALID_REQUEST, f"the message exceeds the limit of {MESSAGE_BYTES_MAX} bytes"
        )
    try:
        return msgspec.convert(msgspec.json.decode(data), Message)
    except msgspec.ValidationError as error:
        raise RpcError(INVALID_REQUEST, f"not a single JSON-RPC request: {error}"[:300]) from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RpcError(PARSE_ERROR, f"the message is not valid JSON: {error}") from None


def check_meta(message: Message) -> None:
    """Raise RpcError unless the request has the metadata that `VERSION` requires."""
    version = message.meta.get(VERSION_KEY)
    if not isinstance(version, str) or CAPABILITIES_KEY not in message.meta:
        raise RpcError(INVALID_PARAMS, f"params._meta needs {VERSION_KEY} and {CAPABILITIES_KEY}")
    if version != VERSION:
        data = {"supported": [VERSION, *HANDSHAKE_VERSIONS], "requested": version[:64]}
        raise RpcError(UNSUPPORTED_VERSION, "unsupported protocol version", data)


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

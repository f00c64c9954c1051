"""Requests about the crontabs and timers of hosts. Only `croncord.features.discovery` reads them."""

from typing import Final

import msgspec

READ_SECONDS: Final = 8.0
"""How long a member waits for a host's list of entries."""
REPLY_BYTES_MAX: Final = 2 * 1024 * 1024
NODES_MAX: Final = 50
"""In one request to another member."""


class HostRequest(msgspec.Struct, frozen=True, kw_only=True):
    nodes: tuple[str, ...]
    """The member that gets this request, or workers that are connected to it."""
    data: bytes


class HostReply(msgspec.Struct, frozen=True, kw_only=True):
    data: bytes = b""
    error: str = ""
    """Why there is no reply."""

"""Finds out that the host is shutting down, before systemd tells the daemon to stop.

systemd stops login sessions and many services earlier than the node, so a script can end first.
Starting `systemctl` would delay results, so this module asks systemd directly over D-Bus.
"""

import asyncio
import contextlib
import logging
import os
import struct
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from croncord.node.host.systemd import is_host_stopping

log = logging.getLogger(__name__)

ACTIVE_UNITS: Final = Path("/run/systemd/units")
"""systemd adds a link when a service or a session starts, and removes it when that has stopped."""
SYSTEM_BUS: Final = Path("/run/dbus/system_bus_socket")

_ANSWER_SECONDS: Final = 10
_METHOD_CALL, _METHOD_RETURN, _SIGNAL = 1, 2, 4
_PATH, _INTERFACE, _MEMBER, _DESTINATION, _SIGNATURE = 1, 2, 3, 6, 8


class ShutdownWatch:
    """`on_shutdown` is called when `look` has found one."""

    def __init__(self, on_shutdown: Callable[[], None]) -> None:
        self.is_stopping = False
        self._on_shutdown = on_shutdown
        self._asking = asyncio.Lock()
        self._asked_at = 0.0

    async def look(self, since_ms: int) -> None:
        """Update `is_stopping` for a script that has run from that time until now."""
        if not _has_any_unit_changed(since_ms):
            return
        wanted_at = time.monotonic()
        async with self._asking:
            # The results that have waited here share one question.
            if self.is_stopping or self._asked_at > wanted_at:
                return
            asked_at = time.monotonic()
            if await _ask_systemd():
                self.is_stopping = True
                self._on_shutdown()
            self._asked_at = asked_at


def _has_any_unit_changed(since_ms: int) -> bool:
    try:
        return ACTIVE_UNITS.stat().st_mtime * 1000 >= since_ms
    except OSError:  # a host without systemd
        return False


async def _ask_systemd() -> bool:
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            return await _system_state() == "stopping"
    except TimeoutError:
        log.warning("cannot determine whether the host is shutting down: systemd does not answer")
        return False
    except (OSError, EOFError):  # root's systemctl needs no D-Bus, and others' says what is wrong
        return await asyncio.to_thread(is_host_stopping)


async def _system_state() -> str:
    """Return what `systemctl is-system-running` prints. Raises OSError, EOFError."""
    reader, writer = await asyncio.open_unix_connection(SYSTEM_BUS)
    with contextlib.closing(writer):
        writer.write(b"\0AUTH EXTERNAL %s\r\n" % str(os.geteuid()).encode().hex().encode())
        if not (await reader.readline()).startswith(b"OK "):
            raise PermissionError("D-Bus rejects this user")
        writer.write(b"BEGIN\r\n")
        writer.write(_call(1, "org.freedesktop.DBus", "org.freedesktop.DBus", "Hello"))
        await _reply(reader)
        state = ("org.freedesktop.systemd1.Manager", "SystemState")
        writer.write(
            _call(2, "org.freedesktop.systemd1", "org.freedesktop.DBus.Properties", "Get", *state)
        )
        # A variant: the type `s` in four bytes, the length in four, the text, and a NUL.
        return (await _reply(reader))[8:-1].decode()


def _call(serial: int, service: str, interface: str, method: str, *arguments: str) -> bytes:
    """Encode a call of the service's main object, as in "Message Protocol" of the D-Bus standard."""
    fields = b""
    for code, kind, value in (
        (_PATH, b"o", _string("/" + service.replace(".", "/"))),
        (_INTERFACE, b"s", _string(interface)),
        (_MEMBER, b"s", _string(method)),
        (_DESTINATION, b"s", _string(service)),
        (_SIGNATURE, b"g", b"%c%s\0" % (len(arguments), b"s" * len(arguments))),
    ):
        fields = _padded(fields, 8) + b"%c\1%s\0%s" % (code, kind, value)
    body = b""
    for argument in arguments:
        body = _padded(body, 4) + _string(argument)
    header = struct.pack("<cBBBIII", b"l", _METHOD_CALL, 0, 1, len(body), serial, len(fields))
    return _padded(header + fields, 8) + body


async def _reply(reader: asyncio.StreamReader) -> bytes:
    """Return the body of the next reply."""
    while True:
        header = await reader.readexactly(16)
        byte_order = "<" if header.startswith(b"l") else ">"
        kind, body_bytes, field_bytes = struct.unpack(f"{byte_order}xBxxI4xI", header)
        await reader.readexactly(field_bytes + -field_bytes % 8)
        body = await reader.readexactly(body_bytes)
        if kind == _METHOD_RETURN:
            return body
        if kind != _SIGNAL:
            raise OSError(f"D-Bus has answered with an error: {body!r}")


def _string(text: str) -> bytes:
    return struct.pack("<I", len(text)) + text.encode() + b"\0"


def _padded(data: bytes, multiple: int) -> bytes:
    return data + bytes(-len(data) % multiple)

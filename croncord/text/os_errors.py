"""User-facing messages for operating system errors."""

import errno
import os
import ssl
from typing import Literal

from croncord.errors import ConfigError, StartBlocked


def os_error_text(error: Exception) -> str:
    """Return a non-empty description of a file or network error, without the errno."""
    if isinstance(error, UnicodeDecodeError):
        return "not a text file"
    system = getattr(error, "os_error", error)  # aiohttp wraps it
    if isinstance(system, ssl.SSLError):
        reason = getattr(system, "reason", None) or str(system)
        detail = "the other side does not use TLS" if reason == "WRONG_VERSION_NUMBER" else reason
        return f"TLS handshake failed: {detail}"
    if isinstance(system, OSError) and system.errno:
        # Name resolution errors have their own, negative codes.
        return os.strerror(system.errno) if system.errno > 0 else str(system.strerror)
    if isinstance(error, ConnectionError):
        return str(error) or "the other side closed the connection"
    return str(error) or "timed out"


def cannot_listen(
    setting: Literal["http", "raft", "health_http"], address: str, error: OSError
) -> ConfigError:
    """Return the error, with a hint, for an address that a node cannot bind."""
    if str(error).startswith("could not bind on any address"):  # newer asyncio drops the errno
        error = OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
    option = f"--{setting.replace('_', '-')}"
    hints = {
        errno.EADDRINUSE: f"Stop the process that uses the port (see `ss -ltnp`), or change {option}.",
        errno.EACCES: f"Ports below 1024 require root. Choose a higher port with {option}.",
    }
    hint = hints.get(
        error.errno or 0,
        f"Set {option} to an IP address of this host. Run `ip address` to list them.",
    )
    # At boot, the address may not be assigned yet, or its name may not resolve yet.
    kind = ConfigError if error.errno == errno.EACCES else StartBlocked
    return kind(f"{setting}: cannot listen on {address}: {os_error_text(error)}", hint=hint)

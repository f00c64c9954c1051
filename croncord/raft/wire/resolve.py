"""Host name resolution that does not block the engine thread."""

import ipaddress
import math
import socket
import threading
import time
from collections import deque
from typing import Any

from croncord.errors import ConfigError
from croncord.net.addresses import DNS_CACHE_SECONDS

Target = tuple[socket.AddressFamily, Any]


def split_address(address: str) -> tuple[str, int]:
    """Split "host:port" or "[v6]:port". Raises ConfigError."""
    host, separator, port = address.rpartition(":")
    if not separator or not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise ConfigError(f"{address!r} is not a valid address", hint="Use the format HOST:PORT.")
    return host.strip("[]"), int(port)


def is_loopback(address: str) -> bool:
    """Whether an address can only be reached from this machine."""
    host, _port = split_address(address)
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


class Resolver:
    """Returns the addresses of a host name in turn, and looks the name up again while it is dialed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._targets: dict[str, deque[Target]] = {}
        self._look_up_at: dict[str, float] = {}

    def resolve(self, address: str) -> Target | None:
        """Return the address family and socket address to try next, or None if not resolved yet."""
        host, port = split_address(address)
        try:
            version = ipaddress.ip_address(host).version
        except ValueError:
            return self._next_target(address)
        family = socket.AF_INET6 if version == 6 else socket.AF_INET
        return family, (host, port)

    def _next_target(self, address: str) -> Target | None:
        with self._lock:
            if time.monotonic() >= self._look_up_at.get(address, 0.0):
                self._start_lookup(address)
            targets = self._targets.get(address)
            if not targets:
                return None
            targets.rotate(-1)
            return targets[-1]

    def _start_lookup(self, address: str) -> None:
        """Use one thread per name, so that a lookup that hangs delays no other name."""
        thread = threading.Thread(
            target=self._look_up, args=[address], name="raft-dns", daemon=True
        )
        try:
            thread.start()
        except RuntimeError:
            return  # the host has no free threads; the next connection attempt tries again
        self._look_up_at[address] = math.inf

    def _look_up(self, address: str) -> None:
        try:
            answers = socket.getaddrinfo(*split_address(address), type=socket.SOCK_STREAM)
        except (OSError, UnicodeError):
            answers = []  # the last known addresses stay in use while DNS is down
        found = dict.fromkeys((answer[0], answer[4]) for answer in answers)
        with self._lock:
            self._look_up_at[address] = time.monotonic() + DNS_CACHE_SECONDS
            if found:
                # Known addresses keep their turn, because DNS servers shuffle their answers.
                known = [it for it in self._targets.get(address, ()) if it in found]
                self._targets[address] = deque([*(it for it in found if it not in known), *known])

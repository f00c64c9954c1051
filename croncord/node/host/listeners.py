"""This host's IP addresses, and the processes that listen on its ports."""

import ipaddress
import socket
from pathlib import Path

import psutil

from croncord.net.addresses import is_wildcard


def own_addresses() -> list[str]:
    """Return the addresses at which other hosts may reach this one; IPv6 only without IPv4."""
    entries = [entry for found in psutil.net_if_addrs().values() for entry in found]
    for family in (socket.AF_INET, socket.AF_INET6):
        found = {ipaddress.ip_address(it.address) for it in entries if it.family == family}
        if usable := sorted(str(it) for it in found if not (it.is_loopback or it.is_link_local)):
            return usable
    return []


def is_held_through(file: Path, host: str, port: int) -> bool:
    """Check that the port is in use, and only by processes that have `file` open."""
    conflicting = [
        listener.pid
        for listener in psutil.net_connections("tcp")
        if listener.status == psutil.CONN_LISTEN
        and listener.laddr
        and listener.laddr.port == port
        and (listener.laddr.ip == host or is_wildcard(host) or is_wildcard(listener.laddr.ip))
    ]
    return bool(conflicting) and all(pid and _holds(pid, file.resolve()) for pid in conflicting)


def _holds(pid: int, file: Path) -> bool:
    try:
        return str(file) in {each.path for each in psutil.Process(pid).open_files()}
    except psutil.Error:
        return False

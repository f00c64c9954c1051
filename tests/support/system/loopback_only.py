"""A network with nothing in it but loopback, for tests whose requests may name any address."""

import ctypes
import fcntl
import os
import socket
import struct
from contextlib import contextmanager
from pathlib import Path

NEW_NETWORK = 0x40000000
GET_FLAGS, SET_FLAGS, IS_UP = 0x8913, 0x8914, 1


@contextmanager
def loopback_only():
    """Give this thread and what it starts such a network; yields whether that is allowed here."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as network:
        is_alone = libc.unshare(NEW_NETWORK) == 0
        if is_alone:
            _start_loopback()
        try:
            yield is_alone
        finally:
            if is_alone and libc.setns(network.fileno(), NEW_NETWORK):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _start_loopback():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        told = struct.pack("16sH14x", b"lo", 0)
        _, flags = struct.unpack("16sH14x", fcntl.ioctl(any_socket, GET_FLAGS, told))
        fcntl.ioctl(any_socket, SET_FLAGS, struct.pack("16sH14x", b"lo", flags | IS_UP))

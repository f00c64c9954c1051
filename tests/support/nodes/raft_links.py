"""Links between nodes that a test can cut, one at a time: a relay before each node's Raft port.

The greeting that opens a connection names who calls, so the relay knows which link it carries.
"""

import contextlib
import socket
import struct
import threading
from functools import partial

import msgspec

from tests.support.servers.http_relay import pump


class Relay:
    """Carries connections to one node, but for those of callers that are cut off from it."""

    def __init__(self, name: str, place: str, target: str, cuts: set[frozenset[str]], wait) -> None:
        self._name, self._target, self._cuts = name, _split(target), cuts
        self._wait = wait
        self._carried: list[tuple[frozenset[str], socket.socket, socket.socket]] = []
        self._listener = socket.create_server(_split(place))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # closed
            while True:
                caller, _ = self._listener.accept()
                threading.Thread(target=self._carry, args=(caller,), daemon=True).start()

    def _carry(self, caller: socket.socket) -> None:
        with caller, contextlib.suppress(OSError, struct.error, msgspec.DecodeError):  # killed
            greeting = caller.recv(4, socket.MSG_WAITALL)
            greeting += caller.recv(struct.unpack(">I", greeting)[0], socket.MSG_WAITALL)
            link = frozenset({self._name, msgspec.msgpack.decode(greeting[4:])["name"]})
            if link in self._cuts:
                return
            wait = partial(self._wait, link)
            wait()
            with socket.create_connection(self._target) as called:
                called.sendall(greeting)
                self._carried.append((link, caller, called))
                back = threading.Thread(target=pump, args=(called, caller, wait), daemon=True)
                back.start()
                pump(caller, called, wait)
                back.join()

    def drop(self) -> None:
        """End what goes over links that are cut now."""
        for link, *ends in self._carried:
            if link in self._cuts:
                for end in ends:
                    with contextlib.suppress(OSError):
                        end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


class Links:
    """The relays of a fleet whose nodes have not started; use as a context manager."""

    def __init__(self, fleet, free_ports) -> None:
        self._cuts: set[frozenset[str]] = set()
        self._stalls: dict[frozenset[str], threading.Event] = {}
        self._relays = []
        for node, port in zip(fleet.nodes, free_ports(len(fleet.nodes)), strict=True):
            place, node.raft = node.raft, f"127.0.0.1:{port}"
            self._relays.append(Relay(node.name, place, node.raft, self._cuts, self._wait))

    def __enter__(self):
        return self

    def __exit__(self, *_error) -> None:
        self.mend()
        for relay in self._relays:
            relay.close()

    def cut(self, one: str, other: str) -> None:
        self._cuts.add(frozenset({one, other}))
        for relay in self._relays:
            relay.drop()

    def stall(self, one: str, other: str) -> None:
        """Hold back all traffic until `mend` and close nothing, like TCP when packets are dropped."""
        self._stalls.setdefault(frozenset({one, other}), threading.Event())

    def mend(self) -> None:
        self._cuts.clear()
        while self._stalls:
            self._stalls.popitem()[1].set()

    def _wait(self, link: frozenset[str]) -> None:
        if mended := self._stalls.get(link):
            mended.wait()


def _split(place: str) -> tuple[str, int]:
    host, _, port = place.rpartition(":")
    return host, int(port)

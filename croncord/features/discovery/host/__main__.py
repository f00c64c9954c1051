"""Answers one request on standard input. The arguments are those of `Machine.of_node`."""

import sys

import msgspec

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Move, Scan


def main() -> None:
    machine = Machine.of_node(*sys.argv[1:])
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Scan | Move)
    reply = scan(machine, request) if isinstance(request, Scan) else move(machine, request)
    sys.stdout.buffer.write(msgspec.msgpack.encode(reply))


if __name__ == "__main__":
    main()

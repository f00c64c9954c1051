"""Answers one request on standard input. The arguments are those of `Machine.of_node`."""

import sys
import traceback
from types import TracebackType

import msgspec

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Move, Scan


def main() -> None:
    machine = Machine.of_node(*sys.argv[1:])
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Scan | Move)
    machine.level = request.level
    reply = scan(machine, request) if isinstance(request, Scan) else move(machine, request)
    sys.stdout.buffer.write(msgspec.msgpack.encode(reply))


def print_failure(kind: type[BaseException], _: BaseException, trace: TracebackType | None) -> None:
    """Leave out the exception's message, which the node would log although it may quote a command."""
    sys.stderr.writelines([*traceback.format_tb(trace), f"{kind.__name__}\n"])


if __name__ == "__main__":
    sys.excepthook = print_failure
    main()

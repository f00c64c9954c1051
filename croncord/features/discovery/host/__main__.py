"""Answers one request on standard input.

The arguments are those of `Machine.of_node`, and then the IDs of the user who reads the host.
"""

import importlib
import os
import sys
import traceback
from types import TracebackType
from typing import Final

import msgspec

from croncord.clock.identity import switch_to
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.inputs.recording import Recording
from croncord.features.discovery.inputs.status import RECORDING_VARIABLE, RecordedReply
from croncord.features.discovery.messages import Inventory, Move, Results, Scan
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from croncord.schedule.zone_files import preload_bundled_zones

_IMPORTED_ON_USE: Final = (
    *(
        "croniter",
        "oncalendar",
        "dateutil.rrule",
        "difflib",
        "grp",
        "pwd",
        "_strptime",
        "unicodedata",
    ),
    *("encodings.ascii", "encodings.latin_1", "encodings.utf_8_sig", "encodings.unicode_escape"),
)


def main() -> None:
    name, mode, samples, *ids = sys.argv[1:]
    if ids:
        _load_installation()
        switch_to([*map(int, ids)])
    machine = Machine.of_node(name, mode, samples)
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Scan | Move)
    sys.stdout.buffer.write(msgspec.msgpack.encode(_answer(machine, request)))


def _load_installation() -> None:
    """Read all that a request may need, since an installation below /root is closed to others."""
    for module in _IMPORTED_ON_USE:
        importlib.import_module(module)
    preload_bundled_zones()


def _answer(machine: Machine, request: Scan | Move) -> Inventory | Results | RecordedReply:
    if isinstance(request, Move):
        return move(machine, request)
    if not (request.is_periodic and os.environ.get(RECORDING_VARIABLE)):
        return scan(machine, request)
    recording = Recording(machine)
    inventory = scan(machine, request)
    # What the check could not read may change without a trace, or may be readable next time.
    inputs = None if inventory.gaps else recording.inputs()
    if inputs is None:
        return inventory
    recorded = RecordedReply(reply=msgspec.msgpack.encode(inventory), inputs=inputs)
    return recorded if len(msgspec.msgpack.encode(recorded)) <= REPLY_BYTES_MAX else inventory


def print_failure(kind: type[BaseException], _: BaseException, trace: TracebackType | None) -> None:
    """Leave out the exception's message, which the node would log although it may quote a command."""
    sys.stderr.writelines([*traceback.format_tb(trace), f"{kind.__name__}\n"])


if __name__ == "__main__":
    sys.excepthook = print_failure
    main()

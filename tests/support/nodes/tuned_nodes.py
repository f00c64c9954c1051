"""Node programs with other timeouts than the product's, for `Fleet.running` or `FleetNode.PROGRAM`.

These timeouts are not settings, so the program changes them before the node starts.
"""

_PROGRAM = """
from functools import partial
from importlib import import_module

for name, value in {changes!r}.items():
    path, _, attribute = name.rpartition(".")
    module = import_module("croncord." + path)
    old = getattr(module, attribute)
    setattr(module, attribute, partial(old, **value) if isinstance(value, dict) else value)

raise SystemExit(import_module("croncord.__main__").main())
"""

STEADY = {
    "raft.replica.EngineSettings": {"election_min_seconds": 5.0, "election_max_seconds": 6.0},
    "raft.wire.transport.SILENCE_SECONDS": 60.0,
    "scheduler.dispatcher.PlannerTimeouts": {
        "quiet_after_seconds": 50.0,
        "node_timeout_seconds": 50.0,
    },
}
"""For tests in which the leader must stay and no node may count as down only because the machine is busy."""


def tuned(changes: dict[str, float | dict[str, float]]) -> tuple[str, str]:
    """Return the arguments for Python that run a node with these changes.

    A key is a name in a module below `croncord`. A number replaces a constant, and a dict gives keyword
    arguments to a class. The node does not start if a name does not exist.
    """
    return "-c", _PROGRAM.format(changes=changes)


def lost_after(seconds: float) -> tuple[str, str]:
    """Return a program that records the runs of an unreachable node as lost after that time."""
    return tuned({"scheduler.dispatcher.PlannerTimeouts": {"lost_after_seconds": seconds}})

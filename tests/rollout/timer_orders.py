"""Runs on a test host: sends one order for each named timer, and prints the results as JSON.

    timer_orders.py adopt|release [--kill] NAME...

With --kill, the order for the Nth timer ends with SIGKILL just before its Nth change.
"""

import os
import signal
import sys
from itertools import count
from pathlib import Path

import msgspec

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Move, Order, Scan
from croncord.state.adoptions.table import AdoptedEntry

MACHINE = Machine("node1")
CHANGES = {"os.remove", "os.rename", "os.mkdir", "os.rmdir", "os.symlink", "os.utime"}


def orders(action, names):
    inventory = scan(MACHINE, Scan(drafts="all"))
    entries = {Path(it.file).name: it for it in inventory.entries}
    fingerprints = {it.id: it.fingerprint for it in inventory.drafts}
    for entry in map(entries.get, names):
        fingerprint = fingerprints.get(entry.id, "")
        adopted = AdoptedEntry(id=entry.id, kind="timer", file=entry.file, fingerprint=fingerprint)
        yield Order(action=action, job_id=entry.id, entry=adopted)


def is_change(event, arguments):
    if event == "open":
        return isinstance(arguments[0], str | Path) and bool(arguments[2] & os.O_ACCMODE)
    if event == "subprocess.Popen":
        return "show" not in arguments[1]
    return event in CHANGES and not (event == "os.mkdir" and Path(arguments[0]).exists())


def is_killed(order, step):
    if child := os.fork():
        return os.waitpid(child, 0)[1] == signal.SIGKILL
    steps = count()

    def kill(event, arguments):
        if is_change(event, arguments) and next(steps) == step:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(kill)
    move(MACHINE, Move(orders=(order,)))
    os._exit(0)


def main(action, *names):
    if names[0] == "--kill":
        return [is_killed(it, step) for step, it in enumerate(orders(action, names[1:]))]
    return move(MACHINE, Move(orders=tuple(orders(action, names)))).results


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(main(*sys.argv[1:])))

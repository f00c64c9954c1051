"""Results on a host that shuts down before the node is told. tests/guest has the real D-Bus."""

import asyncio
import contextlib
import os
import struct
from unittest.mock import Mock

import pytest

from croncord.node.host import shutdown_watch
from croncord.node.host.shutdown_watch import ShutdownWatch

RETURN, ERROR, SIGNAL = 2, 3, 4


def message(kind, body):
    fields = b"\5\1u\0\1\0\0\0\10\1g\0\1v\0"
    header = struct.pack("<cBBBIII", b"l", kind, 0, 1, len(body), 1, len(fields))
    return header + fields + b"\0" + body


class Bus:
    """Answers with systemd's `state`; None is no answer, and "" an error."""

    def __init__(self):
        self.state, self.questions = "running", 0

    async def serve(self, reader, writer):
        with contextlib.closing(writer):
            await reader.readline()
            writer.write(b"OK 1234\r\n")
            await reader.readuntil(b"Hello")
            writer.write(message(RETURN, b"name") + message(SIGNAL, b"acquired"))
            await reader.readuntil(b"SystemState\0")
            self.questions += 1
            if self.state is not None:
                variant = b"\1s\0\0%s%s\0" % (
                    struct.pack("<I", len(self.state)),
                    self.state.encode(),
                )
                writer.write(message(RETURN if self.state else ERROR, variant))
            await reader.read()


@pytest.fixture
async def bus(tmp_path, monkeypatch):
    """A host on which a unit changes during each run."""
    units, it = tmp_path / "units", Bus()
    units.mkdir()
    os.utime(units, (2**32, 2**32))
    monkeypatch.setattr(shutdown_watch, "ACTIVE_UNITS", units)
    monkeypatch.setattr(shutdown_watch, "SYSTEM_BUS", tmp_path / "bus")
    monkeypatch.setattr(shutdown_watch, "is_host_stopping", Mock(side_effect=AssertionError))
    async with await asyncio.start_unix_server(it.serve, tmp_path / "bus"):
        yield it


@pytest.mark.parametrize(
    ("state", "script", "outcome", "is_warned"),
    [
        ("stopping", "exit 143", "node_stopped", False),
        ("stopping", "exit 0", "exited", True),
        ("degraded", "exit 143", "exited", False),
    ],
)
async def test_node_asks_before_it_judges(bus, bench, state, script, outcome, is_warned):
    bus.state = state
    _, end = await bench.run(script)
    assert (end.outcome, bool(end.messages.warnings)) == (outcome, is_warned)
    assert end.is_host_shutdown == (state == "stopping")


async def test_node_asks_before_it_keeps_the_result_of_an_autonomous_run(bus, bench):
    bus.state = "stopping"
    request = bench.request("exit 143")
    await bench.runner.launch_local(request)
    await bench.runner._attempts[request.key].end
    await bench.runner.stop()
    bus.state, bench.runner = "running", bench.fresh_runner()
    await bench.runner.start()
    assert (await bench.runner.wait(request.key)).outcome == "node_stopped"


async def test_nothing_is_asked_if_no_unit_has_changed_during_the_run(bus, bench):
    os.utime(shutdown_watch.ACTIVE_UNITS, (1, 1))
    await bench.run("exit 143")
    assert bus.questions == 0


async def test_results_share_a_question_that_was_asked_after_them(bus):
    watch = ShutdownWatch(on_shutdown := Mock())
    await asyncio.gather(*(watch.look(0) for _ in range(50)))
    assert (bus.questions, on_shutdown.call_count) == (2, 0)
    bus.state = "stopping"
    await asyncio.gather(*(watch.look(0) for _ in range(50)))
    assert (bus.questions, on_shutdown.call_count, watch.is_stopping) == (3, 1, True)


@pytest.mark.parametrize("has_bus", [True, False])
async def test_systemctl_replaces_a_bus_that_fails(bus, monkeypatch, has_bus):
    bus.state, watch = "", ShutdownWatch(Mock())
    if not has_bus:
        shutdown_watch.SYSTEM_BUS.unlink()
    monkeypatch.setattr(shutdown_watch, "is_host_stopping", lambda: True)
    await watch.look(0)
    assert watch.is_stopping


async def test_result_arrives_although_systemd_hangs(bus, bench, monkeypatch, caplog):
    bus.state = None
    monkeypatch.setattr(shutdown_watch, "_ANSWER_SECONDS", 0.01)
    assert (await bench.run("true"))[1].exit_code == 0
    assert "systemd does not answer" in caplog.text

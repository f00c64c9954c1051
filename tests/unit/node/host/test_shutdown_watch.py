"""Results on a host that shuts down before the node is told. tests/guest has the real systemd."""

import asyncio
import os
from unittest.mock import Mock

import pytest

from croncord.node.host import shutdown_watch
from croncord.node.host.shutdown_watch import ShutdownWatch


@pytest.fixture
def is_stopping(tmp_path, monkeypatch):
    """The question to systemd, on a host on which a unit changes during each run."""
    units, question = tmp_path / "units", Mock(return_value=False)
    units.mkdir()
    os.utime(units, (2**32, 2**32))
    monkeypatch.setattr(shutdown_watch, "ACTIVE_UNITS", units)
    monkeypatch.setattr(shutdown_watch, "is_host_stopping", question)
    return question


@pytest.mark.parametrize(
    ("answer", "script", "outcome", "is_warned"),
    [
        (True, "exit 143", "node_stopped", False),
        (True, "exit 0", "exited", True),
        (False, "exit 143", "exited", False),
    ],
)
async def test_node_asks_before_it_judges(is_stopping, bench, answer, script, outcome, is_warned):
    is_stopping.return_value = answer
    _, end = await bench.run(script)
    assert (end.outcome, bool(end.messages.warnings)) == (outcome, is_warned)
    assert end.is_host_shutdown == answer


async def test_node_asks_before_it_keeps_the_result_of_an_autonomous_run(is_stopping, bench):
    is_stopping.return_value = True
    request = bench.request("exit 143")
    await bench.runner.launch_local(request)
    await bench.runner._attempts[request.key].end
    await bench.runner.stop()
    is_stopping.return_value, bench.runner = False, bench.fresh_runner()
    await bench.runner.start()
    assert (await bench.runner.wait(request.key)).outcome == "node_stopped"


async def test_nothing_is_asked_if_no_unit_has_changed_during_the_run(is_stopping, bench):
    os.utime(shutdown_watch.ACTIVE_UNITS, (1, 1))
    await bench.run("exit 143")
    assert is_stopping.call_count == 0


async def test_results_share_a_question_that_was_asked_after_them(is_stopping):
    watch = ShutdownWatch(on_shutdown := Mock())
    await asyncio.gather(*(watch.look(0) for _ in range(50)))
    assert (is_stopping.call_count, on_shutdown.call_count) == (2, 0)
    is_stopping.return_value = True
    await asyncio.gather(*(watch.look(0) for _ in range(50)))
    assert (is_stopping.call_count, on_shutdown.call_count, watch.is_stopping) == (3, 1, True)

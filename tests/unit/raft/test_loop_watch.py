"""The consensus thread measures how long the event loop does not respond."""

import pytest

from croncord.raft.loop_watch import STEP_SECONDS_MAX, LoopWatch

TICK_SECONDS = 0.05


class Process:
    """A consensus thread and an event loop that run only when the test says so."""

    def __init__(self, *, is_started=True):
        self.callbacks = []
        self.now = 100.0
        self.watch = LoopWatch(self.callbacks.append)
        self.watch.is_enabled = is_started

    def run(self, seconds, *, is_stalled):
        for _ in range(round(seconds / TICK_SECONDS)):
            while self.callbacks and not is_stalled:
                self.callbacks.pop()()
            self.now += TICK_SECONDS
            lag = self.watch.lag_seconds(self.now)
        return lag


def test_the_lag_grows_during_a_stall_and_ends_with_it():
    process = Process()
    assert process.run(10, is_stalled=False) == 0
    assert process.run(4, is_stalled=True) == pytest.approx(3.75, abs=0.3)
    assert len(process.callbacks) == 1
    assert process.run(TICK_SECONDS, is_stalled=False) == 0


def test_a_freeze_of_the_whole_process_is_not_a_stall():
    process = Process()
    process.run(TICK_SECONDS, is_stalled=True)
    process.now += 3600
    assert process.run(TICK_SECONDS, is_stalled=True) == STEP_SECONDS_MAX


def test_startup_is_not_a_stall():
    assert Process(is_started=False).run(60, is_stalled=True) == 0


def test_loading_a_snapshot_is_not_a_stall():
    process = Process()
    process.run(TICK_SECONDS, is_stalled=True)
    with process.watch.paused():
        assert process.run(60, is_stalled=True) == 0
    assert process.run(1, is_stalled=True) == pytest.approx(1)

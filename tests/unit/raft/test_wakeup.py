"""A thread that waits in a poller is woken by whoever has work for it, each time."""

import select

import pytest

from croncord.raft.wakeup import WakeupSocket


@pytest.fixture
def bell():
    made = WakeupSocket()
    yield made
    made.close()


def wakes(bell: WakeupSocket) -> bool:
    return bool(select.select([bell], [], [], 0)[0])


def test_rings_until_it_is_silenced(bell):
    assert not wakes(bell)
    bell.ring()
    bell.ring()
    assert wakes(bell)
    bell.silence()
    assert not wakes(bell)
    bell.ring()
    assert wakes(bell)


@pytest.mark.parametrize("when", ["before it is read", "after it is read"])
def test_a_wakeup_during_a_reset_does_not_break_it(bell, when):
    """His work is seen all the same; the next one must be able to ring."""
    heard = bell._heard

    class Meanwhile:
        def recv(self, size):
            if when == "before it is read":
                bell.ring()
            data = heard.recv(size)
            if when == "after it is read":
                bell.ring()
            return data

    bell.ring()
    bell._heard = Meanwhile()
    bell.silence()
    bell._heard = heard
    bell.ring()
    assert wakes(bell)


def test_a_wakeup_after_closing_does_no_harm():
    bell = WakeupSocket()
    bell.close()
    bell.ring()

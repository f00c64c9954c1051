"""The model of autonomous jobs holds, finds each planted mistake, and shows the stated limits."""

import pytest

from tests.simulation.autonomous.model import DESIGN, LIMITS, MISTAKES, Model

pytestmark = pytest.mark.simulation


def by_cost(cases):
    """Each further fault multiplies the number of states."""
    tiers = {0: pytest.mark.smoke, 1: pytest.mark.full}
    return [
        pytest.param(name, faults, id=name, marks=tiers.get(len(faults.split()), pytest.mark.slow))
        for name, faults in cases.items()
    ]


@pytest.mark.parametrize(
    ("name", "faults"),
    by_cost({"no_faults": "", "reboot": "reboot", "pause": "pause", "removal": "remove"} | DESIGN),
)
def test_protocol_holds(name, faults):
    _, broken, trace = Model(faults).explore()
    assert not broken, "; ".join(trace)


@pytest.mark.parametrize(("name", "faults"), by_cost(MISTAKES))
def test_planted_mistake_is_found(name, faults):
    assert any({*faults.split()} <= {*it.split()} for it in DESIGN.values()), "it holds without"
    assert Model(faults, name).explore()[1]


@pytest.mark.parametrize(("name", "faults"), by_cost(LIMITS))
def test_time_can_start_twice_in_a_stated_case(name, faults):
    assert Model(faults).explore()[1] == "once"

"""Random faults and edits break no guarantee of autonomous jobs."""

import pytest

from tests.simulation.autonomous.scenario import run_seed

pytestmark = pytest.mark.simulation

SLOW = (*range(6, 40), 1088)


@pytest.mark.parametrize(
    "seed", [*range(6), 40, *(pytest.param(it, marks=pytest.mark.slow) for it in SLOW)]
)
def test_seed(seed):
    scenario, found = run_seed(seed)
    assert not found, f"python -m tests.simulation.autonomous.scenario {seed} 1"
    assert scenario.checker.checked_starts

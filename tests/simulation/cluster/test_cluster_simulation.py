"""The launch ledger under random faults, seed by seed. `pytest -m slow` plays 2,000."""

import os
import sys
from pathlib import Path

import pytest

from tests.plugins.selection import sweep
from tests.simulation.cluster.bug_searches import search_plan
from tests.simulation.cluster.scenario import check, plan_of, run_scenario

pytestmark = pytest.mark.simulation

CORPUS = Path(__file__).parent / "data" / "failed_seeds.txt"
"""Seeds that once showed a bug, each with what it was."""
SMOKE_SEEDS = [pytest.param(it, marks=pytest.mark.smoke) for it in range(1000, 1003)]


def corpus():
    lines = CORPUS.read_text().splitlines()
    return [int(line.split()[0]) for line in lines if line and not line.startswith("#")]


@pytest.mark.parametrize("seed", [*SMOKE_SEEDS, *sweep(range(1003, 1010), 0)])
def test_every_scheduled_time_is_accounted_for_whatever_fails(seed):
    check(seed)


@pytest.mark.parametrize("seed", sweep(reversed(corpus()), 4))
def test_what_failed_once_does_not_fail_again(seed):
    check(seed)


@pytest.mark.slow
@pytest.mark.parametrize("block", range(50))
def test_every_scheduled_time_is_accounted_for_under_fresh_seeds(block, capsys):
    seeds = [int.from_bytes(os.urandom(4)) for _ in range(4)]
    with capsys.disabled():  # to be replayed; a worker's standard output is lost
        print(f"\nfresh seeds: {' '.join(map(str, seeds))} ", end="", file=sys.stderr)  # noqa: T201
    for seed in seeds:
        check(seed)


@pytest.mark.full
def test_the_same_seed_is_the_same_story():
    def told(seed):
        scenario, _ = run_scenario(search_plan(seed))
        return scenario.world.account.state.digest(), scenario.faults.log, scenario.world.witnesses

    assert told(1) == told(1)


def test_a_plan_is_drawn_from_its_seed_alone():
    assert plan_of(5) == plan_of(5) != plan_of(6)


@pytest.mark.slow
@pytest.mark.parametrize("block", range(40))
def test_every_scheduled_time_is_accounted_for_under_thousands_of_seeds(block):
    for seed in range(10_000 + 50 * block, 10_050 + 50 * block):
        check(seed)

"""Users keep editing targets while nodes crash, drain and leave."""

import pytest

from croncord.domain.model import Misfire, Target
from croncord.scheduler.stranded import StrandedRuns
from tests.simulation.cluster.scenario import Plan, run_scenario

pytestmark = [pytest.mark.simulation, pytest.mark.full]

TARGETS = (
    *(Target(nodes=(name,)) for name in ("n1", "n2", "n3")),
    Target(labels={"zone": "typo"}),
    Target(every_node=True),
    Target(),
)


def violations(seed):
    plan = Plan(
        seed=seed,
        jobs=3,
        faults=frozenset({"crash", "drain", "member"}),
        calm_seconds=5,
        fault_seconds=60,
        user_pause_seconds=3,
        narrowed={
            "target": TARGETS,
            "schedule": (("@every 10s",),),
            "script": ("play 0.5 0 0", "play 2.0 30 0"),
            "misfire": (Misfire(),),
        },
        actions={"edit": 4, "trigger": 2, "backfill": 1},
    )
    return run_scenario(plan)[1]


@pytest.mark.parametrize("seed", range(3))
def test_jobs_run_on_their_new_targets(seed):
    assert violations(seed) == []


def test_the_checker_finds_runs_that_stay_behind(monkeypatch):
    monkeypatch.setattr(StrandedRuns, "commands", lambda *_: [])
    assert any(it.kind == "no-recovery" for seed in range(20) for it in violations(seed))

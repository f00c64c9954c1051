"""Once nodes are up and scripts work, the offered actions leave nothing owed, and all views agree."""

from collections import Counter

import pytest

from tests.simulation.failures import bugs
from tests.simulation.failures.repair_scenario import run_seed
from tests.simulation.workflow.scenario import describe

pytestmark = pytest.mark.simulation

SITUATIONS = (
    "repeated reruns",
    "killed reruns",
    "edits of target",
    "edits of after",
    "edits of for_each",
    "repaired backfills",
    "a queued rerun is active",
    "a moved job runs on its new node",
    "no workflow succeeds with an owed step",
    "retries repair a workflow run",
    "a succeeded workflow has run its steps",
    "a repaired backfill has succeeded",
)


def test_the_repairs_of_one_seed_work():
    report = run_seed(0)
    assert not report.violations, describe(0, report, "failures.repair_scenario")
    assert report.counts["repairs empty the failure list"]


@pytest.mark.full
@pytest.mark.parametrize("seeds", [30, pytest.param(300, marks=pytest.mark.slow)])
def test_every_repair_works(seeds):
    counts = Counter()
    for seed in range(seeds):
        report = run_seed(seed)
        assert not report.violations, describe(seed, report, "failures.repair_scenario")
        counts += report.counts
    assert [name for name in SITUATIONS if not counts[name]] == []


@pytest.mark.full
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(5228, id="a lost run reports after its retry has completed a group"),
        pytest.param(5344, id="a step that also handles a failure was skipped for a lost run"),
        pytest.param(5398, id="a backfill's lost run reconnects after its repair"),
        pytest.param(6237, id="a backfill's omitted step runs later on its only node"),
        pytest.param(7810, id="the last try was for a node that has left the target"),
        pytest.param(8151, id="a repaired backfill does not need a failure handler"),
        pytest.param(9063, id="the only node of a dropped rollout has left the target"),
        pytest.param(9275, id="the node chosen for a failed run has left the target"),
        pytest.param(10173, id="a backfill's counters count a late step twice"),
        pytest.param(11253, id="a backfill's omitted step is repaired between idle reruns"),
        pytest.param(11454, id="a backfill's omitted step becomes a failure handler"),
        pytest.param(12402, id="a superseded handler is repaired, but its backfill is not"),
        pytest.param(13041, id="a repaired backfill does not need the step after a handler"),
        pytest.param(13296, id="a backfill's omitted step is repaired on fewer nodes"),
        pytest.param(14370, id="a job becomes a rollout between a failure and its reruns"),
        pytest.param(14607, id="a step becomes a join while a member of its group is lost"),
    ],
)
def test_a_rare_repair_works(seed):
    report = run_seed(seed)
    assert not report.violations, describe(seed, report, "failures.repair_scenario")


@pytest.mark.full
@pytest.mark.parametrize(
    ("plant", "rule"),
    [
        (bugs.a_rerun_answers_for_its_own_retry, "repairs empty the failure list"),
        (bugs.a_run_keeps_its_dead_node, "a moved job runs on its new node"),
        (bugs.any_rerun_supersedes_later_steps, "no workflow succeeds with an owed step"),
        (bugs.a_backfill_shows_its_counters, "a repaired backfill has succeeded"),
    ],
)
def test_the_checker_finds_a_planted_bug(plant, rule, monkeypatch):
    plant(monkeypatch.setattr)
    assert any(rule in dict(run_seed(seed).violations) for seed in range(60))

"""After every command, the failure list has all owed work and nothing else."""

import asyncio
from collections import Counter

import pytest

from croncord.scheduler.planner_input import PlannerTimeouts
from tests.simulation.batch.history import FAILURE, Pace
from tests.simulation.cluster.loop import simulate
from tests.simulation.failures import bugs
from tests.simulation.failures.checker import check
from tests.simulation.failures.history import FailureHistory, FailureJob
from tests.simulation.failures.scenario import FixedScript, Scenario, run_seed
from tests.simulation.workflow.scenario import describe

pytestmark = pytest.mark.simulation

SEEDS = (0, 7, 35)
COMMON_SITUATIONS = (
    "leader changes",
    "restarts from a snapshot",
    "a script gets the inputs of its request",
    "a result is that of its script",
    "listed for over a day",
    "opened as failed",
    "opened as lost",
    "opened as missed",
    "opened as skipped",
    "closed by its rerun",
    "closed by a later run",
    "closed by a late success",
    "closed by the same date",
    "closed by the same node",
    "closed by the same values",
    "closed by a run that suits any_success",
    "closed by a run that suits same_date",
    "closed by the removal of its node",
    "kept without a later run",
    "kept without the same date",
    "kept without the same file",
    "kept without the same item",
    "kept without the same node",
    "kept without the same time",
    "kept without the same values",
    "acknowledgments",
    "undos",
    "no recovery while work is owed",
    "a recovery follows the last fix",
    "a succeeded backfill has done all work",
    "a failed backfill has work left",
    "repaired backfills",
)
RARE_SITUATIONS = (
    "closed by a reconnect",
    "closed by a group without its item",
    "closed by the same file",
    "closed by the same item",
    "closed by the same time",
    "failures after an acknowledgment",
    "reruns with other values",
    "steps skipped in vain",
)


def checked_counts(seed):
    report = run_seed(seed)
    assert not report.violations, describe(seed, report, "failures.scenario")
    return report.counts


def test_the_list_has_the_owed_work():
    """`SEEDS` exercise all rules today. Others are added if a change in the product alters that."""
    counts = sum(map(checked_counts, SEEDS), Counter())
    for seed in range(20):
        if not all(counts[name] for name in COMMON_SITUATIONS):
            counts += checked_counts(seed)
    assert [name for name in COMMON_SITUATIONS if not counts[name]] == []


@pytest.mark.slow
def test_the_list_has_the_owed_work_under_60_seeds():
    counts = sum(map(checked_counts, range(60)), Counter())
    assert [name for name in COMMON_SITUATIONS + RARE_SITUATIONS if not counts[name]] == []


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.full
@pytest.mark.parametrize(
    ("plant", "rule", "seed"),
    [
        (bugs.failures_expire_after_a_day, "all owed work is listed", 5),
        (bugs.an_earlier_date_closes_a_failure, "all owed work is listed", 0),
        (bugs.another_file_closes_a_failure, "all owed work is listed", 7),
        slow(bugs.a_reconnected_run_stays_on_the_list, "only owed work is listed", 0),
        slow(bugs.any_success_is_a_recovery, "no recovery while work is owed", 0),
        slow(bugs.backfills_count_no_failures, "a succeeded backfill has done all work", 0),
    ],
)
def test_the_checker_finds_a_planted_bug(plant, rule, seed, monkeypatch):
    plant(monkeypatch.setattr)
    assert any(rule in dict(run_seed(each).violations) for each in (seed, *range(20)))


def history_of(jobs: list[FailureJob], story) -> FailureHistory:
    async def play() -> FailureHistory:
        scenario = Scenario(1, jobs, PlannerTimeouts().lost_after_seconds)
        await scenario.begin()
        await story(scenario)
        await scenario.drain()
        return await scenario.end()

    history = simulate(play())
    assert check(history).violations == []
    return history


def test_an_hourly_job_that_fails_once_leaves_nothing_to_acknowledge():
    async def story(scenario: Scenario) -> None:
        await asyncio.sleep(25)
        scenario.use_scripts(FixedScript)
        await scenario.stop_until(3600)
        await asyncio.sleep(25)

    history = history_of([FailureJob("tidy", times=(15, 3615), exit_codes=(FAILURE,))], story)
    assert [it.kind for it in history.notifications] == ["failure", "recovery"]
    assert any(step.listed for step in history.steps)
    assert history.steps[-1].listed == frozenset()


def rolling_restart(outage_seconds: float) -> FailureHistory:
    async def story(scenario: Scenario) -> None:
        for node in scenario.world.nodes.values():
            await asyncio.sleep(12)
            # A result that is stuck on the stopped node would hold up the job's next runs.
            while any(
                it.job == "tidy" for it in scenario.world.account.state.runs_of_node(node.name)
            ):
                await asyncio.sleep(0.1)
            node.kill()
            await asyncio.sleep(outage_seconds)
            node.boot()
        await asyncio.sleep(20)

    # The latest times of the story; a job has at most 20.
    times, nodes = tuple(range(10, 59 + 3 * int(outage_seconds), 7))[-20:], ("n1", "n2", "n3")
    jobs = [
        FailureJob("tidy", times=times),
        FailureJob("after", after="tidy", overlap="queue_all"),
        FailureJob("load", times=times, items=("a", "b")),
        FailureJob("agent", times=times, nodes=nodes),
        FailureJob("patch", times=times, nodes=nodes, paces=(Pace(batch=1),) * 2),
    ]
    history = history_of(jobs, story)
    assert {it.job for it in history.runs.values() if it.state == "succeeded"} == {*history.jobs}
    return history


def test_a_rolling_restart_opens_no_failure():
    history = rolling_restart(outage_seconds=PlannerTimeouts().node_timeout_seconds - 2)
    assert [step.listed for step in history.steps if step.listed] == []
    assert history.notifications == []


@pytest.mark.parametrize(("seconds", "missing"), [(12, ["patch"]), (40, ["agent", "patch"])])
def test_a_slow_rolling_restart_leaves_nothing_to_acknowledge(seconds, missing):
    """Only runs outside a rollout wait 30 s for their node. Its next success closes a failure."""
    history = rolling_restart(outage_seconds=seconds)
    listed = [history.runs[it.run_id] for step in history.steps for it in step.listed]
    assert {(it.job, it.state, it.reason) for it in listed} == {
        (job, "missed", "node_down") for job in missing
    }
    assert history.steps[-1].listed == frozenset()
    last_events = {it.job: it.kind for it in history.notifications}
    assert last_events == dict.fromkeys(missing, "recovery")

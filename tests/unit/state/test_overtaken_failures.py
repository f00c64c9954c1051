"""An autonomous run's failure that is recorded after the success of a later time."""

from datetime import timedelta

import pytest

from croncord.domain.delegation import Entry
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Parameter, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.nodes import PutNode
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.builders import at, node
from tests.support.state.problem_cluster import ProblemCluster

BY_SCHEDULE = (Parameter(name="SCOPE", default="full", by_schedule={"* * * * *": "delta"}),)
DELTA = {"SCOPE": "delta"}


class World(ProblemCluster):
    """Times are seconds after noon."""

    def __init__(self, nodes=("n1",), **fields):
        super().__init__()
        for name in nodes:
            self.do(PutNode(at=self.now, node=node(name, level=LEVEL)))
        target = Target(every_node=True) if len(nodes) > 1 else Target(nodes=nodes)
        self.own = self.add_job("job", "* * * * *", autonomous=True, target=target, **fields)
        self.now = at(200)

    def reports(self, *entries, on="n1", until=None):
        self.decide()
        report = JobReport(
            job_id=self.own.id,
            delegation=self.state.delegations.of_job(self.own.id)[on].terms.id,
            job_version=1,
            until=entries[-1].time if until is None else at(until),
            entries=entries,
        )
        self.do(ReportRuns(at=self.now, node=on, instance="", member="n1", reports=(report,)))

    def finishes(self, time, state, *, on="n1", took=1):
        (run,) = (it for it in self.open_runs() if (it.nominal_time, it.node) == (at(time), on))
        result = RunResult(
            run_id=run.id,
            attempt=1,
            state=state,
            exit_code=int(state is RunState.FAILED),
            started_at=at(time),
            finished_at=at(time + took),
        )
        self.do(FinishRuns(at=self.now, node=on, results=(result,)))

    def fails_after_later_success(self, *, took=1, failed=None, succeeded=None):
        self.reports(entry(60, parameters=failed), entry(120, parameters=succeeded))
        self.finishes(120, RunState.SUCCEEDED)
        self.finishes(60, RunState.FAILED, took=took)

    async def rest(self):
        for _ in range(3):
            self.now += timedelta(seconds=11)
            await self.report()
        self.state.check()

    def listed(self):
        return [it.run.nominal_time for it in self.state.failures.values()]


def entry(time, action="started", **fields):
    day = at(time).date()
    return Entry(
        time=at(time), at=at(time), action=action, job_version=1, business_date=day, **fields
    )


async def test_an_overtaken_failure_is_sent_with_its_end_but_not_listed():
    world = World()
    world.fails_after_later_success()
    assert (world.listed(), world.state.jobs[world.own.id].failures) == ([], 0)
    await world.rest()
    assert world.events("ops") == ["failure", "recovery"]
    assert world.events("chat") == ["failure"]
    assert "The problem has already ended." in world.last_text()


async def test_a_time_that_an_early_run_has_passed_over_is_sent_but_not_listed():
    world = World()
    world.now = at(10)
    world.reports(entry(120), until=0)
    world.finishes(120, RunState.SUCCEEDED)
    world.now = at(60)
    world.reports(entry(60, "late"))
    assert world.listed() == []
    await world.rest()
    assert world.events("ops") == ["missed", "recovery"]


def test_a_run_that_fails_after_an_early_success_is_listed():
    world = World()
    world.now = at(10)
    world.reports(entry(120), until=0)
    world.finishes(120, RunState.SUCCEEDED)
    world.now = at(62)
    world.reports(entry(60))
    world.finishes(60, RunState.FAILED)
    assert world.listed() == [at(60)]


def test_a_slow_run_that_fails_after_the_later_success_is_listed():
    world = World(overlap="allow")
    world.fails_after_later_success(took=90)
    assert (world.listed(), world.state.jobs[world.own.id].failures) == ([at(60)], 1)


@pytest.mark.parametrize(
    ("failed", "succeeded", "listed"),
    [(DELTA, DELTA, []), (DELTA, None, [at(60)]), (None, DELTA, [at(60)])],
)
def test_only_a_success_with_the_same_values_overtakes_a_failure(failed, succeeded, listed):
    world = World(parameters=BY_SCHEDULE)
    world.fails_after_later_success(failed=failed, succeeded=succeeded)
    assert world.listed() == listed


@pytest.mark.parametrize(("parameters", "succeeded"), [((), None), (BY_SCHEDULE, DELTA)])
def test_the_runs_of_other_nodes_neither_hide_nor_replace_a_success(parameters, succeeded):
    nodes = tuple(f"n{number}" for number in range(1, 8))
    world = World(nodes, parameters=parameters)
    for name in nodes[1:]:
        world.reports(entry(60, "overlap"), entry(120, "overlap"), entry(180), on=name)
        world.finishes(180, RunState.SUCCEEDED, on=name)
    world.fails_after_later_success(succeeded=succeeded)
    assert world.listed() == ([at(60)] if succeeded else [])


def test_a_success_on_another_node_overtakes_no_failure():
    world = World(("n1", "n2", "n3"))
    world.reports(entry(60, "overlap"), entry(120), on="n2")
    world.finishes(120, RunState.SUCCEEDED, on="n2")
    world.reports(entry(60))
    world.finishes(60, RunState.FAILED)
    assert world.listed() == [at(60)]


@pytest.mark.parametrize(
    ("values", "listed"), [([None], []), ([DELTA], [at(60)]), ([None, DELTA], [])]
)
def test_only_a_success_with_the_same_values_closes_a_time_that_stays_lost(values, listed):
    world = World(parameters=(Parameter(name="SCOPE", default="full"),))
    world.now = at(60)
    world.decide()
    world.now = at(3600)
    world.do(ExpireReports(at=world.now, term=world.term, limit=10))
    for it in values:
        world.succeeds(world.own, environment=it or {})
    assert world.listed() == [at(60)]
    world.reports(until=60)
    assert world.listed() == listed

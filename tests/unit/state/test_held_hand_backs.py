"""A time that a recalled node has not started, in a pause that began after that time."""

import pytest

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.settings import PauseCluster
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.jobs import PauseJob
from tests.support.builders import at
from tests.unit.state.test_overtaken_failures import World, entry


def set_paused(world, reason, paused):
    if reason is Reason.PAUSED:
        world.do(PauseJob(at=world.now, job_id=world.own.id, paused=paused))
    else:
        world.do(PauseCluster(at=world.now, paused=paused))


def handed_back(reason, *, paused_at, is_returned=False):
    world = World()
    world.now = at(min(paused_at, 60))
    world.decide()
    world.now = at(paused_at)
    set_paused(world, reason, True)
    world.now = at(70)
    world.decide()
    report = JobReport(
        job_id=world.own.id,
        delegation=world.state.delegations.of_job(world.own.id)["n1"].terms.id,
        job_version=1,
        until=at(60 if is_returned else 0),
        entries=(entry(60, "returned"),) if is_returned else (),
        is_final=True,
    )
    world.do(ReportRuns(at=world.now, node="n1", instance="", member="n1", reports=(report,)))
    world.state.check()
    return world


@pytest.mark.parametrize("is_returned", [False, True])
@pytest.mark.parametrize("reason", [Reason.PAUSED, Reason.CLUSTER_PAUSED])
def test_a_later_pause_holds_the_time_until_it_ends(reason, is_returned):
    world = handed_back(reason, paused_at=65, is_returned=is_returned)
    assert [(it.nominal_time, it.reason) for it in world.open_runs()] == [(at(60), reason)]
    set_paused(world, reason, False)
    assert [(it.nominal_time, it.reason) for it in world.open_runs()] == [(at(60), None)]


def test_the_time_is_skipped_within_the_pause():
    world = handed_back(Reason.CLUSTER_PAUSED, paused_at=30)
    assert not world.open_runs()
    assert [(it.state, it.reason) for it in world.rows] == [
        (RunState.SKIPPED, Reason.CLUSTER_PAUSED)
    ]

"""`job why` for exit codes, `@after-end`, waits and rollouts."""

import pytest

from croncord.domain.model import Dependency, ExitCodes, ForEach, Rollout, WaitCondition
from croncord.domain.runs.lifecycle import RunState
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from croncord.state.waiting.lost_files import UnpinRuns
from tests.support.builders import at
from tests.support.state.why_cluster import WhyCluster, launched, rules_of, text_of


@pytest.mark.parametrize(("kind", "reason"), [("warning", "warning"), ("nothing", "nothing_to_do")])
async def test_mapped_exit_code_names_its_list(kind, reason):
    cluster, run = launched(exit_codes=ExitCodes(**{kind: (9,)}))
    cluster.add_job("load", "@manual", after=(Dependency(job="job"),))
    cluster.finish(run, exit_code=9)
    answer = await cluster.why(at(60))
    assert answer.reason == reason
    assert f"exit_codes.{kind}" in rules_of(answer)
    status = (await cluster.why(at(60), "load")).now[-1].text
    assert status.startswith("The last run of job had nothing to do") == (kind == "nothing")


async def test_nothing_to_do_does_not_hide_an_open_failure():
    cluster, run = launched(exit_codes=ExitCodes(nothing=(9,)))
    cluster.finish(run, RunState.FAILED)
    cluster.run_until(at(120))
    cluster.finish(*cluster.claim_all(), exit_code=9)
    assert (await cluster.why()).summary.endswith("An earlier failure of the job is still open.")


async def test_after_end_time_is_explained_before_it_comes():
    cluster = WhyCluster()
    cluster.add_job(schedule="@after-end 10m")
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    answer = await cluster.why(at(600))
    assert (answer.kind, answer.tick) == ("future", answer.next.at)


async def test_an_expired_wait_names_the_missing_file():
    cluster = WhyCluster()
    cluster.add_job(wait_for=(WaitCondition(file="/in/{date}.csv"),), wait_until="10s")
    cluster.run_until(at(75))
    answer = await cluster.why(at(60))
    assert answer.reason == "wait_expired"
    assert "/in/2026-11-24.csv" in answer.summary


async def test_an_item_whose_file_was_replaced_names_the_file():
    cluster = WhyCluster()
    wait_for, items = (WaitCondition(file="/in/*", new=True),), ForEach(items=("a", "b"))
    cluster.add_job(wait_for=wait_for, for_each=items, rollout=Rollout(batch=1))

    def find(ctime):
        finding = Finding(run_id=cluster.open_runs()[0].id, files=((ctime, "/in/a"),))
        cluster.do(ReportFiles(at=cluster.now, node="n1", findings=(finding,)))

    cluster.run_until(at(61))
    find(1)
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    run_ids = tuple(it.id for it in cluster.open_runs())
    cluster.do(UnpinRuns(at=cluster.now, term=cluster.state.term, run_ids=run_ids))
    cluster.decide()
    find(2)
    answer = await cluster.why(at(60))
    assert answer.reason == "file_replaced"
    assert "the new version of /in/a is left to another run" in text_of(answer)


async def test_a_stopped_rollout_names_the_canary_and_the_next_step():
    cluster = WhyCluster()
    cluster.add_job(for_each=ForEach(items=("a", "b")), rollout=Rollout(first=1))
    cluster.run_until(at(61))
    (canary,) = cluster.claim_all()
    cluster.finish(canary, RunState.FAILED)
    answer = await cluster.why(at(60))
    assert answer.reason == "rollout_stopped"
    assert f"canary run {canary.id} failed" in text_of(answer)
    assert "croncord run continue" in text_of(answer)

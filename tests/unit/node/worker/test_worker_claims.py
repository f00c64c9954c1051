"""A worker's report or reconnection gets it no job version and no secret that was not meant for it."""

from datetime import date, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.model import Dependency, Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Messages
from croncord.node.agent.encrypted_outputs import audience, output_label
from croncord.protocol.ports import LogKey
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.worker_orders import state_of
from croncord.state.cluster.workers import AcceptLabels
from croncord.state.delegations.reports import ReportRuns
from croncord.state.jobs import DeleteJob
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.requeue import Requeue, RequeueRuns
from croncord.state.runs.results import FinishRuns
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.state import ClusterState
from croncord.state.tables.job_versions import VERSIONS_KEPT
from tests.support.backend.claiming_worker import VAULT, ClaimingWorker, claim_of, on
from tests.support.backend.member_and_worker import ME

pytestmark = pytest.mark.heavy

ELSEWHERE = {"target": on("n1"), "secrets": ("DB",)}

before_upgrade = pytest.mark.parametrize("site", [OLDEST_LEVEL], indirect=True)


@pytest.fixture
async def site(request, tmp_path):
    it = ClaimingWorker(tmp_path, getattr(request, "param", LEVEL))
    await it.open()
    await it.put_secret("DB")
    yield it
    await it.close()


async def delegate(site, script, **fields):
    await site.delegate(script, **fields)
    await site.catch_up()


async def raise_level(site):
    await site.support_level(LEVEL)
    await site.propose(RaiseLevel, term=1, level=LEVEL)


async def assign(site, run, node=ME):
    assignment = Assignment(run_id=run.id, attempt=run.attempt, node=node, replicas=("n1",))
    await site.propose(AssignRuns, term=1, assignments=(assignment,))
    await site.catch_up()


async def report_past_the_member(site, version):
    """Commit a report unchanged."""
    reports = (site.job_report(version),)
    await site.propose(ReportRuns, node=ME, instance="first", member="n1", reports=reports)
    await site.catch_up()
    (run,) = site.state.runs_of_node(ME)
    return run


async def test_a_version_from_before_the_delegation_is_not_sent(site):
    await site.save("private", **ELSEWHERE)
    await delegate(site, "own")
    assert (await site.report(1)).job_version == 2
    assert (site.scripts(), site.secrets()) == ({"own"}, set())


@pytest.mark.parametrize("claimed", [2, 99, 0, -1], ids=["current", "future", "zero", "negative"])
async def test_a_job_that_was_moved_away_is_not_sent(site, claimed):
    await delegate(site, "own")
    await site.save("private", **ELSEWHERE)
    assert (await site.report(claimed)).job_version == 1
    assert (site.scripts(), site.secrets()) == ({"own"}, set())


@pytest.mark.parametrize("between", [ELSEWHERE, {"target": on("w2"), "autonomous": True}])
async def test_a_version_between_two_delegations_is_not_sent(site, between):
    await delegate(site, "own")
    await site.save("private", **between)
    await site.save("private too", **ELSEWHERE)
    await site.give_up()
    await delegate(site, "own again")
    assert (await site.report(2)).job_version == 4
    assert (site.scripts(), site.secrets()) == ({"own", "own again"}, set())


@pytest.mark.parametrize("claimed", [1, 3, 99])
async def test_other_versions_of_a_deleted_job_are_not_sent(site, claimed):
    await site.save("private", **ELSEWHERE)
    await delegate(site, "own")
    await site.save("private", **ELSEWHERE)
    await site.propose(DeleteJob, job_id="sync")
    await site.send_report(site.job_report(claimed))
    assert [it.job_version for it in site.state.runs_of_node(ME)] == [2]
    assert (site.scripts(), site.secrets()) == ({"own"}, set())


async def test_a_version_from_before_the_worker_joined_is_not_sent(site):
    everywhere = Target(every_node=True, labels={"rack": "a"})
    await site.delegate("private", target=everywhere)
    await site.delegate("own", target=everywhere)
    site.now += timedelta(seconds=1)
    newcomer = replace(site.state.nodes[ME], labels={"rack": "a"}, joined_at=site.now)
    site.state.nodes[ME] = newcomer
    await site.propose(PutNode, node=newcomer)
    assert (await site.report(1)).job_version == 2
    assert site.scripts() == {"own"}


async def test_a_version_that_was_paused_until_the_next_one_is_not_sent(site):
    await site.delegate("private", paused=True)
    await delegate(site, "own")
    assert (await site.report(1)).job_version == 2
    assert site.scripts() == {"own"}


async def test_a_report_causes_no_retry_of_another_version(site):
    await site.save("private", retries=Retries(count=1), **ELSEWHERE)
    await delegate(site, "own")
    run = await site.report(1)
    failure = site.result(run.id, RunState.FAILED, exit_code=1)
    await site.send(FinishRuns, node=ME, results=(failure,))
    assert site.state.runs_of_job("sync") == []


async def test_the_state_itself_records_only_a_delegated_version(site):
    await site.save("private", **ELSEWHERE)
    await delegate(site, "own")
    assert (await report_past_the_member(site, 1)).job_version == 2


async def test_late_reports_keep_their_versions(site):
    for script in ("a", "b", "c"):
        await delegate(site, script)
    await site.save("private", **ELSEWHERE)
    runs = [await site.report(it, confirms=3) for it in (1, 2, 3, 1)]
    assert [(it.job_version, it.state) for it in runs] == [(it, "running") for it in (1, 2, 3, 1)]


async def test_late_reports_keep_their_versions_after_the_worker_has_left_the_target(site):
    async def relabel(**labels):
        await site.send(PutNode, node=site.own_node(labels=labels))
        await site.propose(AcceptLabels, name=ME, labels=labels)

    await relabel(rack="a")
    for script in ("a", "b"):
        await delegate(site, script, target=Target(every_node=True, labels={"rack": "a"}))
    await relabel(rack="b")
    assert (await site.report(1)).job_version == 1


async def test_a_version_that_is_no_longer_stored_is_recorded_as_the_last_delegated_one(site):
    await delegate(site, "a")
    await delegate(site, "b")
    await site.report(2, action="overlap", confirms=2)
    for number in range(VERSIONS_KEPT):
        await site.save(f"private {number}", **ELSEWHERE)
    assert site.state.job_version("sync", 1) is None
    run = await site.report(1)
    assert (run.job_version, run.state) == (2, "running")
    assert (site.scripts(), site.secrets()) == ({"a", "b"}, set())


@before_upgrade
async def test_a_delegation_continues_when_the_feature_level_rises(site):
    await site.save("private", **ELSEWHERE)
    await delegate(site, "a")
    await delegate(site, "b")
    before = site.state.delegations.of_job("sync")[ME].terms
    await raise_level(site)
    assert site.state.delegations.of_job("sync")[ME].terms == before
    assert [(await site.report(it)).job_version for it in (2, 3, 1)] == [2, 3, 3]
    assert (site.scripts(), site.secrets()) == ({"a", "b"}, set())


async def test_the_worker_does_not_choose_the_date_of_a_time_that_it_returns(site):
    await delegate(site, "own", timezone="UTC")
    await site.save("private", **ELSEWHERE)
    run = await site.report(1, action="returned", business_date=date(site.now.year - 1, 1, 1))
    assert (run.job_version, run.state, run.node) == (2, "pending", None)
    assert run.business_date == run.nominal_time.date()
    assert (site.scripts(), site.secrets()) == ({"own"}, set())


async def test_a_worker_can_cause_only_one_run_of_a_job_that_was_moved_away(site):
    await delegate(site, "own")
    await site.save("private", **ELSEWHERE)
    runs = [await site.report(1, action="returned") for _ in range(3)]
    assert [it.reason for it in runs] == [None, Reason.LATE, Reason.LATE]
    assert len(site.state.runs_of_job("sync")) == 1


async def test_a_lost_run_does_not_get_the_current_version_in_place_of_its_own(site):
    await site.save("own", target=on(ME))
    run_id = await site.start_run()
    await site.catch_up()
    await site.lose(run_id)
    for number in range(VERSIONS_KEPT):
        await site.save(f"private {number}", **ELSEWHERE)
    await site.attach(in_hand=(LogKey(run_id, 1),))
    await site.send(ReconnectRuns, node=ME, claims=claim_of(run_id))
    assert site.state.run(run_id).state is RunState.RUNNING
    assert (site.scripts(), site.secrets()) == ({"own"}, set())


async def test_a_reconnected_run_does_not_get_the_version_of_its_retry(site):
    await site.save("own", target=on(ME), delivery="at_least_once")
    run_id = await site.start_run()
    await site.lose(run_id)
    await site.save("own", delivery="at_least_once", environment={"A": "private"}, **ELSEWHERE)
    await site.propose(
        RequeueRuns, term=1, runs=(Requeue(run_id=run_id, attempt=2, job_version=2),)
    )
    await site.attach(in_hand=(LogKey(run_id, 1),))
    await site.send(ReconnectRuns, node=ME, claims=claim_of(run_id))
    assert site.state.run(run_id).state is RunState.RUNNING
    assert {job.version for it in site.orders() for job in it.jobs} <= {1}
    assert site.secrets() == set()


async def reconnect_after_a_new_value(site, run_id, attempt):
    await site.catch_up()
    await site.lose(run_id)
    await site.put_secret("DB", "second")
    await site.send(ReconnectRuns, node=ME, claims=claim_of(run_id, attempt))
    assert site.state.run(run_id).state is RunState.RUNNING


async def test_a_reconnected_run_gets_no_new_value_but_its_retry_does(site):
    await site.save("own", target=on(ME), secrets=("DB",), tags=("a",), retries=Retries(count=1))
    run_id = await site.start_run()
    await reconnect_after_a_new_value(site, run_id, 1)
    assert site.secrets() == {("DB", "first")}
    view = ClusterState()
    for orders in site.orders():
        view = state_of(orders, view)
    assert audience(view, view.run(run_id)) is None, "its outputs are for the same jobs as before"
    failure = site.result(run_id, RunState.FAILED, exit_code=1)
    await site.send(FinishRuns, node=ME, results=(failure,))
    await assign(site, site.state.run(run_id))
    assert ("DB", "second") in site.secrets()


async def test_a_reconnected_retry_gets_no_new_value(site):
    await site.save("own", target=on(ME), secrets=("DB",), retries=Retries(count=1))
    run_id = await site.start_run()
    failure = site.result(run_id, RunState.FAILED, exit_code=1)
    await site.send(FinishRuns, node=ME, results=(failure,))
    await assign(site, site.state.run(run_id))
    await site.propose(ClaimRuns, node=ME, claims=claim_of(run_id, 2))
    await reconnect_after_a_new_value(site, run_id, 2)
    assert site.secrets() == {("DB", "first")}


async def test_secret_outputs_that_arrive_after_the_assignment_are_recorded(site):
    await site.save("dump", "dump", target=on("w2"), secrets=("DB",))
    await site.save("clean", "clean", after=(Dependency(job="dump", on="always"),))
    upstream = await site.start_run("dump", "w2")
    await site.lose(upstream)
    await assign(site, *site.state.runs_of_job("clean"))
    sealed = VAULT.seal(output_label(upstream, "url"), '{"values":{"url":"pw"},"secrets":["pw"]}')
    messages = Messages(outputs={"url": "***"}, sealed_outputs={"url": sealed})
    await site.propose(FinishRuns, node="w2", results=(site.result(upstream, messages=messages),))
    await site.attach()
    assert site.orders()[-1].before[0].messages.sealed_outputs["url"]
    assert site.recorded_secrets() == {"secrets in the upstream outputs of job clean"}

"""Impossible or oversized values from one worker do not disturb members or other jobs."""

import math
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from croncord.domain.model import JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Execution, Messages
from croncord.errors import CronCordError, Forbidden, Malformed
from croncord.node.peers.node_reports import NodeReports
from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.worker import Report
from croncord.service.cluster.worker_permissions import RUNS_MAX, own_command
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.commands import COMMAND_BYTES_MAX
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.kills import ReportKill
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.backend.member_and_worker import DISK, ME, Site
from tests.support.backend.scripted_runner import Play

NOW = datetime(2026, 5, 1, tzinfo=UTC)
NAIVE = NOW.replace(tzinfo=None)
FIRST, LAST = datetime(1, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, 59, tzinfo=UTC)


@pytest.fixture
async def site(tmp_path):
    it = Site(tmp_path)
    await it.open()
    await it.give_key()
    it.link = await it.connect()
    yield it
    await it.close()


def result(run_id="r", **fields):
    fields = {"finished_at": NOW} | fields
    return RunResult(run_id=run_id, attempt=1, state=RunState.SUCCEEDED, **fields)


def accepted(kind, **fields):
    return own_command(kind(at=NOW, **fields), ME, DISK, NOW)


def test_a_deregistering_worker_cannot_revoke_the_join_token_of_its_pool():
    assert accepted(RemoveNode, name=ME, deregisters=True, force=True).deregisters
    with pytest.raises(Forbidden):
        accepted(RemoveNode, name=ME, deregisters=True, revokes_token=True)


def test_a_worker_cannot_name_an_admin_token_as_the_author():
    assert not accepted(RemoveNode, name=ME, deregisters=True, admin_token_of="n1").admin_token_of


async def test_a_result_from_the_future_does_not_disable_late_alerts(site):
    spec = JobSpec(name="watched", script="true", expect_within_seconds=3600)
    await site.propose(PutJob, job_id="w", spec=spec, next_due=None)
    run_id = await site.run(Play(), job="w")
    await site.submit(site.link, ClaimRuns, node=ME, claims=(Claim(run_id=run_id, attempt=1),))
    await site.submit(site.link, FinishRuns, node=ME, results=(result(run_id, finished_at=LAST),))
    state = site.replica.state
    assert state.run(run_id).state is RunState.SUCCEEDED
    assert max(state.watches["w"].since, state.result_of("w").succeeded_at) <= site.clock.now()


@pytest.mark.parametrize("instant", [FIRST, LAST])
def test_impossible_times_become_the_members_time(instant):
    times = dict.fromkeys(("started_at", "finished_at", "signalled_at"), instant)
    (taken,) = accepted(FinishRuns, node=ME, results=(result(**times),)).results
    kill = accepted(ReportKill, node=ME, run_id="r", attempt=1, signalled_at=instant)
    assert {taken.started_at, taken.finished_at, taken.signalled_at, kill.signalled_at} == {NOW}


def test_a_late_result_with_usual_values_is_unchanged():
    usual = result(
        started_at=NOW - timedelta(days=40),
        finished_at=NOW - timedelta(days=30),
        cpu_seconds=0.25,
        excerpt="x" * 2001,
        messages=Messages(progress=40.0, metrics={"change": -1.5}),
    )
    assert accepted(FinishRuns, node=ME, results=(usual,)).results == (usual,)


def test_a_result_keeps_only_finite_numbers_and_short_texts():
    messages = Messages(progress=math.inf, metrics={"a": math.nan, "b": 2.0})
    sent = result(cpu_seconds=math.nan, excerpt="x" * 10**6, detail="x" * 10**6, messages=messages)
    (taken,) = accepted(FinishRuns, node=ME, results=(sent,)).results
    assert (taken.cpu_seconds, taken.messages) == (0, Messages(progress=100, metrics={"b": 2}))
    assert len(taken.excerpt) == len(taken.detail) == 4000


async def test_the_member_sets_the_times_and_liveness_of_a_worker(site):
    node = site.node(ME, "worker", "", disk=DISK, up=False)
    await site.submit(site.link, PutNode, node=msgspec.structs.replace(node, changed_at=NAIVE))
    known = site.replica.state.nodes[ME]
    assert known.up
    assert known.changed_at <= site.clock.now()


@pytest.mark.parametrize("at", [NAIVE, FIRST, LAST])
async def test_the_leader_can_record_any_status_report(site, at):
    numbers = {"cpu_percent": math.nan, "load_1m": -math.inf, "uptime_seconds": math.inf}
    users = UnixUsers(**dict.fromkeys(("own", "usable", "missing"), "x" * 100_000))
    vitals = site.vitals(at=at, daemon_user="x" * 2_000_000, users=users, **numbers)
    await site.link.ask(Report(vitals=vitals), int)
    forwarded = site.desk.added_to(lambda *_: site.vitals(name="n1"))(0, 0)
    assert len(msgspec.msgpack.encode(forwarded)) < 2000
    reports = NodeReports(site.clock)
    reports.record(forwarded)
    worker, member = reports.table()
    assert (worker.vitals.name, member.vitals.name) == (ME, "n1")
    assert all(math.isfinite(getattr(worker.vitals, name)) for name in numbers)


async def test_the_user_lists_of_many_workers_are_forwarded(site):
    users = UnixUsers(own="root", can_switch=True, usable="ada " * 2000)
    for number in range(500):
        site.desk.note(site.vitals(name=f"w{number}", users=users))
    forwarded = site.desk.added_to(lambda *_: site.vitals(name="n1"))(0, 0)
    assert [it.users for it in forwarded.workers if it.name != ME] == [users] * 499


async def test_oversized_commands_do_not_reach_the_raft_log(site):
    index = site.replica.status().applied_index
    claims = (Claim(run_id="r", attempt=1),) * (RUNS_MAX + 1)
    labels = {str(number): "x" * 100 for number in range(1000)}
    for kind, fields in (
        (ClaimRuns, {"node": ME, "claims": claims}),
        (ReconnectRuns, {"node": ME, "claims": claims}),
        (FinishRuns, {"node": ME, "results": (result(),) * (RUNS_MAX + 1)}),
        (PutNode, {"node": site.node(ME, "worker", "", disk=DISK, labels=labels)}),
        (PutNode, {"node": site.node(ME, "worker", "", disk=DISK, boot="x" * 301)}),
    ):
        with pytest.raises(Malformed):
            await site.submit(site.link, kind, **fields)
    with pytest.raises(Malformed, match="process or disk ID is too long"):
        await site.connect(instance="x" * 301)
    huge = result(messages=Messages(outputs={"a": "x" * COMMAND_BYTES_MAX}))
    with pytest.raises(CronCordError):
        await site.submit(site.link, FinishRuns, node=ME, results=(huge,))
    assert site.replica.status().applied_index == index


def test_error_and_execution_context_are_bounded():
    sent = result(error="x" * 10**6, execution=Execution(path="x" * 10**6))
    (taken,) = accepted(FinishRuns, node=ME, results=(sent,)).results
    assert (len(taken.error), len(taken.execution.path)) == (400, 1000)

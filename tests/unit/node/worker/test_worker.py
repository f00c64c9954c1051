"""The agent on a worker: its orders, results and outputs go over one connection to a member."""

import asyncio

import pytest

from croncord.domain.model import JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import run_id
from croncord.errors import Conflict, StoreError
from croncord.node.worker import connection
from croncord.node.worker.remote_logs import RemoteLogs
from croncord.protocol.log_frames import STDOUT, encode_frame
from croncord.protocol.ports import LogKey
from croncord.protocol.worker import Attach, CatchUp, NumberedRequest
from croncord.service.cluster.worker_access import Peer
from croncord.service.cluster.worker_sessions import AccessEnded, ConnectedWorker
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.cluster.settings import InitCluster
from croncord.state.cluster.worker_orders import OrderTracker, state_of
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion, FinishRuns, RunResult
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.state import ClusterState
from tests.support.backend.member_and_worker import DISK, ME, Site, vitals
from tests.support.backend.peer_server import SECRET
from tests.support.backend.scripted_runner import Play
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.fixture
async def site(tmp_path):
    it = Site(tmp_path)
    await it.open()
    await it.give_key()
    yield it
    await it.close()


async def text_of(logs, id_):
    return b"".join([chunk.data async for chunk in logs.read(LogKey(id_, 1))])


async def test_a_run_is_claimed_started_and_reported_and_its_output_is_at_the_member(site):
    site.begin()
    id_ = await site.run(Play(exit_code=3, output=b"one\n"))
    run = await site.in_state(id_, RunState.FAILED)
    assert (run.exit_code, run.node, run.log.complete) == (3, ME, True)
    assert await text_of(site.logs, id_) == b"one\n"
    assert site.machine.starts == [LogKey(id_, 1)]
    await eventually(lambda: not site.machine.parts)


async def test_a_worker_knows_of_its_own_runs_only(site):
    site.begin()
    mine = await site.run(Play(seconds=600))
    await site.in_state(mine, RunState.RUNNING)
    await site.propose(TriggerRun, job_id="j", run_id=run_id("j", site.clock.now(), "other"))
    await site.attachment.barrier()
    state = site.attachment.state
    assert ([*state.open_runs], [*state.nodes]) == ([mine], [ME])


async def test_a_kill_reaches_the_worker_and_is_confirmed(site):
    site.begin()
    id_ = await site.run(Play(seconds=600))
    await site.in_state(id_, RunState.RUNNING)
    await eventually(site.machine.running)
    await site.propose(RequestKill, by="user:ada", run_id=id_, grace_seconds=1)
    run = await site.in_state(id_, RunState.KILLED)
    assert run.kill.signalled_at
    assert run.kill.confirmed_at


async def test_a_script_continues_without_the_connection_and_is_reported_when_it_is_back(site):
    site.begin()
    id_ = await site.run(Play(seconds=600, output=b"done\n"))
    await site.in_state(id_, RunState.RUNNING)
    await eventually(site.machine.running)
    port = site.server.port
    await site.server.stop()
    site.exit_script(id_)
    site.server = await site.serve(port)
    run = await site.in_state(id_, RunState.SUCCEEDED)
    assert await text_of(site.logs, id_) == b"done\n"
    assert run.attempts == ()
    assert len(site.machine.starts) == 1


async def test_a_restarted_worker_continues_its_active_runs(site):
    site.begin()
    id_ = await site.run(Play(seconds=600))
    await eventually(site.machine.running)
    await site.end()
    site.begin()
    await eventually(lambda: id_ in site.attachment.state.open_runs)
    site.exit_script(id_)
    await site.in_state(id_, RunState.SUCCEEDED)
    assert len(site.machine.starts) == 1


async def test_what_was_taken_for_lost_runs_again_when_the_worker_is_back(site):
    site.begin()
    id_ = await site.run(Play(seconds=600))
    await eventually(site.machine.running)
    await site.end()
    lost = Conclusion(run_id=id_, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    await site.propose(ConcludeRuns, term=1, conclusions=(lost,))
    site.begin()
    run = await site.in_state(id_, RunState.RUNNING)
    assert run.reconnected.had_ended
    assert site.machine.running()
    site.exit_script(id_)
    await site.in_state(id_, RunState.SUCCEEDED)


async def close_log_as_lost(site, id_):
    lost = Conclusion(run_id=id_, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    await site.propose(ConcludeRuns, term=1, conclusions=(lost,))
    site.logs.rest(LogKey(id_, 1))
    await site.logs.fence(LogKey(id_, 1))
    await site.logs.local.begin(LogKey(id_, 1), repairs=True)
    await site.logs.close(LogKey(id_, 1))


@pytest.mark.parametrize("delivery", ["at_most_once", "at_least_once"])
async def test_late_result_brings_its_log(site, delivery):
    spec = JobSpec(name="late", script="true", delivery=delivery)
    await site.propose(PutJob, job_id="k", spec=spec, next_due=None)
    site.begin()
    id_ = await site.run(Play(seconds=600, output=b"during\n"), job="k")
    await eventually(site.machine.running)
    await site.end()
    await close_log_as_lost(site, id_)
    site.exit_script(id_)
    site.begin()
    await eventually(lambda: not site.machine.parts)
    assert await text_of(site.logs, id_) == b"during\n"
    assert site.replica.state.run(id_).state is RunState.SUCCEEDED


async def test_lost_attempt_is_not_repeated_while_its_log_is_uploaded(site, monkeypatch):
    spec = JobSpec(name="late", script="true", delivery="at_least_once")
    await site.propose(PutJob, job_id="k", spec=spec, next_due=None)
    site.begin()
    id_ = await site.run(Play(seconds=600), job="k")
    await eventually(site.machine.running)
    may_close, close = asyncio.Event(), RemoteLogs.close

    async def slow_close(logs, key):
        await may_close.wait()
        return await close(logs, key)

    monkeypatch.setattr(RemoteLogs, "close", slow_close)
    site.exit_script(id_)
    lost = Conclusion(run_id=id_, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    await site.propose(ConcludeRuns, term=1, conclusions=(lost,))
    again = Assignment(run_id=id_, attempt=2, node=ME, replicas=("n1",))
    await site.propose(AssignRuns, term=1, assignments=(again,))
    await site.in_state(await site.run(Play(seconds=600)), RunState.RUNNING)
    assert site.replica.state.run(id_).state is RunState.PENDING
    may_close.set()
    assert (await site.in_state(id_, RunState.SUCCEEDED)).attempt == 1


async def test_retry_continues_a_log_that_was_closed_during_its_upload(site):
    site.begin()
    id_ = await site.run(Play(seconds=600))
    await eventually(site.machine.running)
    logs, key, line = RemoteLogs(site.attachment), LogKey(id_, 1), encode_frame(STDOUT, b"a\n", 0)
    at = await logs.append(key, await logs.open(key, started_at=site.clock.now()), line)
    await close_log_as_lost(site, id_)
    with pytest.raises(Conflict):
        await logs.append(key, at, line)
    await logs.append(key, at, line)
    assert await text_of(site.logs, id_) == b"a\na\n"


async def test_a_run_waits_for_another_that_came_back_elsewhere(site):
    spec = JobSpec(name="job", script="true", overlap="queue_one")
    await site.propose(PutJob, job_id="j", spec=spec, next_due=None)
    other = await site.run(Play(), node="n1")
    await site.propose(ClaimRuns, node="n1", claims=(Claim(run_id=other, attempt=1),))
    lost = Conclusion(run_id=other, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    await site.propose(ConcludeRuns, term=1, conclusions=(lost,))
    mine = await site.run(Play())
    await site.propose(ReconnectRuns, node="n1", claims=(Claim(run_id=other, attempt=1),))
    site.begin()
    await site.attachment.barrier()
    assert not site.attachment.state.open_runs
    now = site.clock.now()
    end = RunResult(
        run_id=other, attempt=1, state=RunState.SUCCEEDED, started_at=now, finished_at=now
    )
    await site.propose(FinishRuns, node="n1", results=(end,))
    await site.in_state(mine, RunState.SUCCEEDED)


async def test_a_worker_reports_its_status_and_learns_the_leaders_time(site):
    site.begin()
    told = await eventually(lambda: site.desk.added_to(vitals)(0, 0).workers)
    assert [(each.name, each.member) for each in told] == [(ME, "n1")]
    # A slow round trip gives a rough estimate, which the next quick one replaces.
    await eventually(lambda: abs(site.attachment.ahead_of_leader_ms() - 3000) < 200)


async def test_a_removed_worker_is_informed(site):
    site.begin()
    await eventually(lambda: site.attachment.state.nodes)
    await site.propose(RemoveNode, name=ME, force=True)
    async with asyncio.timeout(HANG_SECONDS):
        await site.dismissed.wait()


async def test_another_machine_under_the_name_of_a_worker_gets_no_orders(site):
    site.begin(disk="another")
    async with asyncio.timeout(HANG_SECONDS):
        await site.dismissed.wait()
    assert not site.attachment.state.nodes


async def test_a_worker_may_not_speak_for_others(site):
    site.begin()
    await eventually(lambda: site.attachment.state.nodes)
    now = site.clock.now()
    command = RemoveNode(at=now, name="n1", force=True)
    with pytest.raises(Exception, match="w1 is not allowed to submit the command RemoveNode"):
        await site.attachment.propose(command)


async def test_a_worker_leaves_a_member_that_has_no_leader_for_another_one(site, monkeypatch):
    monkeypatch.setattr(connection, "REPORT_SECONDS", 0.3)
    other = await site.serve()
    site.begin(other.url)
    left = (await eventually(lambda: site.attachment.link)).url
    monkeypatch.setattr(site.replica, "_running", False)
    await eventually(lambda: site.attachment.link and site.attachment.link.url != left)
    await other.stop()


async def test_a_member_of_another_cluster_does_not_dismiss_a_worker(site):
    await site.propose(InitCluster, cluster_id="theirs", session_key=b"")
    await site.propose(RemoveNode, name=ME, force=True)
    greeting = Attach(name=ME, disk=DISK, cluster_id="ours")
    with pytest.raises(
        Conflict, match=r"w1 belongs to another cluster \(ours\) than n1 \(theirs\)"
    ):
        ConnectedWorker(site.desk, greeting, None, None)


async def test_what_a_removed_worker_knows_does_not_count_as_caught_up(site):
    greeting = site.credentials().add_to(site.greeting())
    worker = ConnectedWorker(site.desk, greeting, None, Peer(SECRET, "", ""))
    await site.propose(RemoveNode, name=ME, force=True)
    with pytest.raises(AccessEnded):
        await worker.answer(NumberedRequest(1, CatchUp()))


async def test_a_definition_that_comes_again_is_kept_once(site):
    await site.run(Play())
    orders = OrderTracker(ME, (), lambda _: None).news(site.replica.state, {})
    known = state_of(orders, state_of(orders, ClusterState()))
    assert [job.version for job in known.versions["j"]] == [1]


class _Full:
    """A store without room."""

    def require_room(self):
        raise StoreError("the disk is full")

    async def open(self, _key, **_):
        self.require_room()


async def test_outputs_that_end_together_leave_the_members_that_refused_them(site):
    full = site.new_desk("n2", _Full())
    refusing = [await site.serve(desk=full) for _ in range(2)]
    keys = [LogKey(await site.run(Play()), 1) for _ in range(2)]
    site.begin()
    site.tasks[0].cancel()  # the agent: this test writes the logs itself
    await eventually(lambda: site.attachment.state.nodes)
    site.attachment.members = {server.url: server.url for server in (*refusing, site.server)}
    site.attachment.member = site.server.url
    outputs = RemoteLogs(site.attachment)
    for key in keys:
        await outputs.open(key, started_at=site.clock.now())
    await asyncio.gather(*map(outputs.close, keys))
    assert [site.logs.status(key).complete for key in keys] == [True, True]
    await eventually(lambda: not any(server.busy for server in refusing))
    for server in refusing:
        await server.stop()

"""What users did while the node of an autonomous job was away, and how that ends at its return."""

import pytest
from msgspec.structs import replace

from croncord.domain.model import Retries
from croncord.state.cluster.settings import PauseCluster
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.workflows.reruns import ContinueFlow
from tests.simulation.autonomous.checker import every
from tests.simulation.autonomous.scene import JOB, LOST, RAN, case, on, run_case
from tests.simulation.cluster.workload import put

pytestmark = [pytest.mark.simulation, pytest.mark.heavy]


def manual_results(s):
    runs = (it for it in s.world.account.seen.values() if it.trigger == "manual")
    return [(it.state, it.reason) for it in runs]


@pytest.mark.parametrize(
    ("edits", "node"),
    [
        ([{"target": on("w2")}], "w2"),
        ([{"autonomous": False}], "w1"),
        ([{"paused": True}, {"paused": False}], "w1"),
    ],
)
def test_recall_from_a_stopped_node_keeps_the_catch_up(edits, node):
    async def play(s):
        s.w1.power_cut()
        for edit in edits:
            await s.save(**edit)
        await s.at(310)
        assert s.results(120, 240) == LOST
        s.w1.boot()
        await s.at(330)
        assert (s.starts(node), s.results(120), s.results(240)) == ([240], {"missed late"}, RAN)

    assert run_case(play, schedule=every(120)) == []


@pytest.mark.parametrize(
    ("command", "fields", "reason"),
    [(PauseJob, {"job_id": JOB}, "paused"), (PauseCluster, {}, "cluster_paused")],
)
def test_times_within_an_ended_pause_are_not_missed(command, fields, reason):
    async def play(s):
        s.w1.power_cut()
        await s.at(130)
        await s.do(command, paused=True, **fields)
        await s.at(400)
        await s.do(command, paused=False, **fields)
        s.w1.boot()
        await s.at(420)
        assert (s.results(120), s.results(240, 360)) == ({"missed late"}, {f"skipped {reason}"})
        assert s.starts() == []

    assert run_case(play, schedule=every(120)) == []


@pytest.mark.parametrize("back_at", [33, 45, 333])
@pytest.mark.parametrize("asked_at", [15.5, 25])
def test_manual_run_is_not_skipped_for_runs_that_have_ended(asked_at, back_at):
    async def play(s):
        s.w1.cut_off()
        await s.at(asked_at)
        await s.do(s.trigger)
        await s.at(back_at)
        s.w1.reconnect()
        await s.at(back_at + 20)
        assert manual_results(s) == [("succeeded", None)]

    assert run_case(play) == []


@case(script="play 1 100 0", pause_after_failures=2, retries=Retries(count=1, delay_seconds=1))
async def test_only_the_newest_run_of_a_short_outage_is_retried(s):
    s.w1.cut_off()
    await s.at(42)
    s.w1.reconnect()
    await s.at(49)
    assert [s.record(it).attempt for it in (20, 30, 40)] == [1, 1, 2]


@pytest.mark.parametrize(("leave", "come_back"), [("cut_off", "reconnect"), ("power_cut", "boot")])
def test_waiting_rerun_does_not_repeat_a_time_that_the_node_starts(leave, come_back):
    async def play(s):
        getattr(s.w1, leave)()
        await s.at(190)
        lost = s.record(120)
        fields = {"failed_run": lost.id, "flow": lost.id, "nominal_time": lost.nominal_time}
        await s.do(ContinueFlow, job_id=JOB, **fields)
        getattr(s.w1, come_back)()
        await s.at(220)
        assert (len(s.world.witnesses), s.results(120)) == (1, RAN)
        assert manual_results(s) == [("skipped", "replaced")]
        assert not s.state.failures

    assert run_case(play, schedule=every(120)) == []


@case(overlap="queue_one", script="play 4 0 0")
async def test_claimed_run_precedes_the_next_local_one(s):
    await s.save(script="play 11 0 0")
    await s.at(18.5)
    run = await s.do(s.trigger)
    await s.until(lambda: s.state.run(run.id).claimed_at)
    s.w1.cut_off()
    await s.at(20.2)
    s.w1.reconnect()
    await s.save(script="play 1 0 0")
    await s.at(35)
    assert [it.trigger for it in s.world.witnesses] == ["schedule", "schedule", "manual"]


@pytest.mark.parametrize(
    ("seconds", "kill", "result"),
    [(5, False, "succeeded"), (100, False, "succeeded"), (100, True, "killed deleted")],
)
@pytest.mark.parametrize("knows_report", [False, True])
def test_lost_run_of_a_deleted_job_gets_its_result(seconds, kill, result, knows_report):
    async def play(s):
        if not knows_report:
            s.drop_answers_after_next_report()
        await s.at(122)
        s.w1.cut_off()
        await s.at(190)
        assert s.results(120) == {"lost node_down"}
        await s.do(DeleteJob, job_id=JOB, kill=kill)
        s.w1.reconnect()
        await s.at(230)
        assert s.results(120) == {result}

    assert run_case(play, schedule=every(120), script=f"play {seconds} 0 0") == []


@pytest.mark.parametrize(
    ("deleted_at", "back_at"), [(119.9, 120.5), (110, 130), (125, 130), (125, 230), (190, 230)]
)
def test_deletion_kills_a_run_that_was_not_reported(deleted_at, back_at):
    async def play(s):
        s.w1.cut_off()
        await s.at(deleted_at)
        await s.do(DeleteJob, job_id=JOB, kill=True)
        await s.at(back_at)
        s.w1.reconnect()
        await s.at(back_at + 8)
        assert (s.scripts()[120].how, s.results(120)) == ("killed", {"killed deleted"})

    assert run_case(play, schedule=every(120), script="play 500 0 0") == []


@case(script="play 25 0 0", overlap="allow")
async def test_deletion_kills_no_finished_run_and_none_after_a_restore(s):
    spec = s.state.jobs[JOB].spec
    s.w1.cut_off()
    await s.at(35)
    await s.do(DeleteJob, job_id=JOB, kill=True)
    await s.at(45)
    await s.do(lambda at: replace(put(JOB, spec, at, 0, None), restores=True))
    await s.at(51)
    s.w1.reconnect()
    await s.at(80)
    assert (s.results(20, 50), s.results(30, 40)) == (RAN, {"killed deleted"})
    assert (s.record(20).kill, s.record(50).kill) == (None, None)
    await s.save(script="play 1 0 0")
    await s.at(110)


@pytest.mark.parametrize(("kill", "result"), [(False, "succeeded"), (True, "killed deleted")])
@pytest.mark.parametrize("restarts", [False, True])
def test_lost_run_of_a_purged_job_gets_its_result(kill, result, restarts):
    async def play(s):
        await s.at(122)
        s.w1.cut_off()
        await s.at(190)
        await s.do(DeleteJob, job_id=JOB, kill=kill)
        await s.do(PurgeJobs, job_ids=(JOB,))
        if restarts:
            s.w1.restart()
        s.w1.reconnect()
        await s.at(230)
        assert s.results(120) == {result}

    assert run_case(play, schedule=every(120), script="play 100 0 0") == []


@pytest.mark.parametrize("seconds", [1, 60])
@pytest.mark.parametrize("overlap", ["allow", "skip", "queue_one"])
def test_reclaimed_node_does_not_repeat_a_time_that_it_has_started(seconds, overlap):
    async def play(s):
        s.w1.cut_off()
        await s.at(100)
        await s.do(ReclaimJob, job_id=JOB, nodes=("w1",))
        await s.at(130)
        s.w1.reconnect()
        await s.at(200)
        assert (len(s.world.witnesses), s.results(120), s.w1.machine.unrecorded) == (1, RAN, [])
        await s.save(script="play 1 0 0")

    fields = {"schedule": every(120), "script": f"play {seconds} 0 0", "overlap": overlap}
    assert run_case(play, **fields) == []


@case(schedule=every(120), script="play 500 0 0")
async def test_reclaimed_node_kills_the_scripts_that_have_no_record(s):
    s.w1.cut_off()
    await s.at(130)
    await s.do(ReclaimJob, job_id=JOB, nodes=("w1",))
    await s.do(DeleteJob, job_id=JOB, kill=True)
    s.w1.machine.disown_runs()
    s.w1.reconnect()
    await s.at(165)
    assert (s.scripts()[120].how, s.results(120)) == ("killed", LOST)
    assert len(s.w1.machine.unrecorded) == 1


async def delete_and_restore(s):
    spec = s.state.jobs[JOB].spec
    await s.do(DeleteJob, job_id=JOB)
    await s.until(lambda: s.results(100) == RAN)
    await s.do(lambda at: replace(put(JOB, spec, at, 0, None), restores=True))


async def reboot(s):
    s.w1.reboot()


INTERRUPTIONS = {
    "edit": lambda s: s.save(),
    "move": lambda s: s.save(target=on("w2")),
    "pause": lambda s: s.do(PauseJob, job_id=JOB, paused=True),
    "restore": delete_and_restore,
    "reboot": reboot,
}


@pytest.mark.full
@pytest.mark.parametrize("name", INTERRUPTIONS)
def test_interrupted_backlog_is_a_problem_until_it_is_complete(name):
    async def play(s):
        s.w1.cut_off()
        await s.at(301)
        s.w1.reconnect()
        await s.until(lambda: s.results(20) == RAN)
        await INTERRUPTIONS[name](s)
        assert s.results(230) == LOST
        await s.until(lambda: not s.state.failures)
        assert not s.results(*range(16, 301, 2)) & LOST
        await s.at(380)
        assert (s.results(*range(16, 301, 2)), [*s.state.failures]) == (RAN, [])

    assert run_case(play, schedule=every(2), script="play 0.01 0 0") == []

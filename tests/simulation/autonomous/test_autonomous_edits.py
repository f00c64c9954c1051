"""Autonomous jobs through edits and recalls, and their concurrency policy and jitter."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Retries
from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions
from croncord.state.adoptions.table import AdoptedEntry, Adoption
from croncord.state.cluster.nodes import DrainNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.kills import RequestKill
from tests.simulation.autonomous.checker import every
from tests.simulation.autonomous.scene import JOB, RAN, UNREPORTED, case, on, run_case, tens

pytestmark = pytest.mark.simulation

AROUND_20 = (18.5, 19.1, 19.7, 19.97, 20.05)
"""The leader decides a time one second ahead, and the node journals it shortly before the start."""


@case()
async def test_cut_off_node_runs_the_old_version(s):
    s.w1.cut_off()
    for _ in range(30):
        await s.save(script="play 1 100 0")
    await s.at(33)
    assert s.unconfirmed == ["w1"]
    s.w1.reconnect()
    await s.at(45)
    assert [s.record(it).job_version for it in (20, 30, 40)] == [1, 1, 31]
    assert (s.results(20, 30), s.unconfirmed) == (RAN, [])


@case()
async def test_new_schedule_begins_after_the_last_journaled_time(s):
    s.w1.cut_off()
    await s.save(schedule=every(12))
    await s.at(41)
    s.w1.reconnect()
    await s.at(65)
    assert (s.starts(), s.results(24, 36)) == ([10, 20, 30, 40, 48, 60], {"missed late"})


@pytest.mark.parametrize("time", AROUND_20)
def test_schedule_edit_of_a_connected_node_loses_no_time(time):
    async def play(s):
        await s.at(time)
        await s.save(schedule=every(12))
        await s.at(37)
        assert s.starts() == ([10, 24, 36] if time < 19 else [10, 20, 24, 36])

    assert run_case(play, is_healthy=True) == []


@pytest.mark.parametrize("time", AROUND_20)
@pytest.mark.parametrize("edit", [{"target": on("w2")}, {"autonomous": False}], ids=["to", "off"])
def test_recall_from_a_connected_node_loses_no_time(time, edit):
    async def play(s):
        await s.at(time)
        await s.save(**edit)
        await s.at(35)
        assert s.starts() == [10, 20, 30]
        assert "w1" not in s.owners

    assert run_case(play, is_healthy=True) == []


@case(is_healthy=True)
async def test_expected_time_is_handed_to_the_next_node(s):
    await s.at(19.1)
    assert s.results(20) == UNREPORTED
    await s.save(target=on("w2"))
    await s.at(25)
    assert s.starts("w2") == [20]


@case(is_healthy=True, schedule=every(15), script="play 12 0 0", overlap="queue_one")
async def test_new_node_waits_for_a_run_that_is_queued_for_the_old_one(s):
    await s.at(17)
    await s.do(s.trigger)
    await s.save(target=on("w2"), script="play 1 0 0")
    await s.at(62)
    assert (s.starts("w2"), s.owners) == ([30, 45, 60], ["w2"])


@case(is_healthy=True, script="play 6 100 0", retries=Retries(count=1, delay_seconds=10))
async def test_new_node_waits_for_a_retry_on_the_old_one(s):
    await s.save(target=on("w2"), script="play 1 0 0")
    await s.at(42)
    assert (s.record(10).node, s.record(10).attempt, s.owners) == ("w1", 2, ["w2"])


@case(is_healthy=True)
async def test_new_node_does_not_wait_for_a_run_that_is_delayed_until_next_week(s):
    await s.do(lambda at: replace(s.trigger(at), run_at=at + timedelta(days=7)))
    await s.save(target=on("w2"))
    await s.at(25)
    assert s.owners == ["w2"]


@case(is_healthy=True, autonomous=False, target=on("w2"), overlap="allow")
async def test_claim_from_before_the_delegation_stays_with_its_node(s):
    await s.at(19.5)
    await s.save(autonomous=True, target=on("w1"))
    await s.at(35)
    assert (s.starts("w2"), s.starts("w1")) == ([10, 20], [30])


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        (PauseJob, {"job_id": JOB, "paused": True}),
        (PauseCluster, {"paused": True}),
        (DrainNode, {"name": "w1", "draining": True}),
        (DeleteJob, {"job_id": JOB}),
    ],
)
def test_cut_off_node_runs_a_stopped_job_until_it_returns(command, fields):
    async def play(s):
        s.w1.cut_off()
        await s.do(command, **fields)
        await s.at(43)
        assert s.unconfirmed == ["w1"]
        s.w1.reconnect()
        await s.at(65)
        assert (s.starts(), s.results(*tens(10, 40)), s.owners) == (tens(10, 40), RAN, [])
        assert not s.w1.machine.store.values, "the script is no longer stored"
        await s.do(DrainNode, name="w1", draining=False)

    assert run_case(play) == []


@case()
async def test_returning_node_drops_a_purged_job(s):
    s.w1.cut_off()
    await s.do(DeleteJob, job_id=JOB)
    await s.do(PurgeJobs, job_ids=(JOB,))
    await s.at(33)
    s.w1.machine.disown_runs()
    s.w1.reconnect()
    await s.at(55)
    assert s.starts() == [10, 20, 30]


@pytest.mark.smoke
@case()
async def test_new_node_waits_for_the_final_report(s):
    s.w1.cut_off()
    await s.save(target=on("w2"))
    await s.at(93)
    s.w1.reconnect()
    await s.at(115)
    assert (s.starts("w1"), s.starts("w2")) == (tens(10, 90), [100, 110])


@case(autonomous=False, overlap="queue_one")
async def test_a_recall_returns_no_long_queue(s):
    s.w1.cut_off()
    await s.save(autonomous=True)
    await s.save(target=on("w2"))
    await s.at(61)
    s.w1.reconnect()
    await s.at(69)
    assert (s.starts("w2"), s.results(20, 40)) == ([50, 60], {"skipped queue_full"})


@case()
async def test_recall_outlasts_a_reboot(s):
    await s.save(target=on("w2"))
    await s.until(lambda: s.owners != ["w1"])
    s.w1.cut_off()
    s.w1.reboot()
    await s.at(45)
    assert s.starts("w1") == [10]


@case()
async def test_final_report_of_an_earlier_delegation_is_ignored(s):
    await s.do(PauseJob, job_id=JOB, paused=True)
    await s.at(16)
    final = s.reports()[-1]
    await s.do(PauseJob, job_id=JOB, paused=False)
    await s.at(17)
    s.w1.cut_off()
    await s.save(target=on("w2"))
    await s.do(lambda at: replace(final, at=at))
    await s.at(35)
    assert s.owners == ["w1"]


@case()
async def test_times_after_a_local_release_are_skipped(s):
    adoption = Adoption(
        node="w1",
        entry=AdoptedEntry(id="line", kind="crontab", file="/etc/crontab"),
        job_id=JOB,
        phase="adopted",
        request="request",
        requested_at=s.world.instant(),
        requested_by="admin",
    )
    await s.do(ChangeAdoptions, changes=(AdoptionChange(adoption=adoption),))
    await s.at(17)
    s.w1.cut_off()
    await s.at(25)
    s.w1.machine.released_at = s.world.instant()
    await s.at(43)
    s.w1.reconnect()
    await s.at(49)
    assert (s.starts(), s.results(30, 40)) == ([10, 20], {"skipped paused"})


@case(is_healthy=True, script="play 1 100 0", retries=Retries(count=1, delay_seconds=1))
async def test_retries_and_manual_runs_are_claimed(s):
    await s.do(s.trigger)
    await s.at(17)
    started = [(it.trigger, it.key.attempt, bool(it.fence)) for it in s.world.witnesses]
    assert started == [("schedule", 1, False), ("schedule", 2, True), ("manual", 1, True)]


@case(script="play 8 0 0")
async def test_only_a_reported_run_can_be_killed(s):
    await s.do(RequestKill, run_id=s.record(10).id)
    await s.at(17)
    s.w1.cut_off()
    await s.at(25)
    assert s.scripts()[10].how == "killed"
    assert (await s.world.attempt(RequestKill, run_id=s.record(20).id)).result == "fail"


@pytest.mark.parametrize("time", [*AROUND_20, 19.85, 19.9])
def test_manual_run_never_overlaps_a_local_one(time):
    async def play(s):
        await s.at(time)
        await s.do(s.trigger)

    assert run_case(play, is_healthy=True, overlap="skip", script="play 4 0 0") == []


@case(overlap="skip", script="play 4 0 0")
async def test_claimed_run_waits_for_a_local_one_also_after_a_recall(s):
    await s.at(18.5)
    run = await s.do(s.trigger)
    await s.until(lambda: s.state.run(run.id).claimed_at)
    s.w1.cut_off()
    await s.at(20.2)
    s.w1.reconnect()
    await s.at(22)
    await s.save(autonomous=False)
    await s.at(29)
    assert [it.trigger for it in s.world.witnesses] == ["schedule", "schedule", "manual"]


@case(overlap="skip", script="play 12 0 0")
async def test_only_living_scripts_count_as_overlap(s):
    s.w1.cut_off()
    await s.at(75)
    assert s.starts() == [10, 30, 50, 70]


@case(overlap="queue_one", script="play 23 0 0")
async def test_newest_time_waits_for_a_running_script(s):
    s.w1.cut_off()
    await s.at(60)
    s.w1.reconnect()
    await s.save(script="play 1 0 0")
    await s.at(69)
    first, second, _ = s.scripts().values()
    assert (s.starts(), s.results(20, 40)) == ([10, 30, 50], {"skipped queue_full"})
    assert 0 <= second.began - first.ended < 1.1


@case(is_healthy=True, overlap="queue_one", schedule=every(60), script="play 179 0 0")
async def test_time_that_waits_behind_a_long_run_is_never_lost(s):
    await s.at(65)
    await s.save(script="play 1 0 0")
    await s.at(245)
    assert all(it[0].state != "lost" for it in s.world.account.rows.values())


@pytest.mark.parametrize("overlap", ["allow", "skip"])
@pytest.mark.parametrize("jitter", [8, 25])
def test_jitter_delays_each_time_but_drops_none(jitter, overlap):
    async def play(s):
        s.w1.cut_off()
        await s.at(145)
        assert sorted(s.starts())[:12] == tens(10, 120)
        assert len({round(it.began - time) for time, it in s.scripts().items()}) > 2

    assert run_case(play, jitter_seconds=jitter, overlap=overlap, script="play 0.1 0 0") == []

"""A host with autonomous jobs joins again, after a restore, a removal or a replacement."""

import pytest

from croncord.domain.model import Misfire, Target
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.delegations.returning import OF_REMOVED_NODES
from croncord.state.jobs import PauseJob
from tests.simulation.autonomous.checker import every
from tests.simulation.autonomous.scene import JOB, LOST, RAN, case, on, run_case, tens

pytestmark = pytest.mark.simulation

FAILED = {"failed"}
FAILING = "play 1 100 0"


def open_failures(s):
    return [(str(it.run.state), bool(it.silence)) for it in s.state.failures.values()]


async def lose_members(s, *, until, backup_at=19.5, **options):
    await s.at(backup_at)
    backup = s.world.backup()
    s.n1.kill()
    await s.at(until)
    s.world.restore(backup, **{"catch_up": False} | options)


# Restores


@pytest.mark.parametrize("catch_up", [False, True])
def test_worker_reports_every_time_of_the_outage_after_a_restore(catch_up):
    async def play(s):
        await lose_members(s, until=125, catch_up=catch_up)
        await s.at(149)
        await s.w1.join_again(2)
        await s.at(175)
        assert s.starts() == tens(10, 170)
        assert (s.results(*tens(10, 170)), open_failures(s)) == (RAN, [])

    assert run_case(play, overlap="skip") == []


@pytest.mark.smoke
@case(schedule=every(120), script=FAILING)
async def test_failure_during_the_outage_is_open_before_and_after_its_report(s):
    await lose_members(s, until=150)
    assert (s.results(120), open_failures(s)) == (LOST, [("lost", True)])
    await s.at(160)
    await s.w1.join_again()
    await s.at(170)
    assert (s.results(120), open_failures(s)) == (FAILED, [("failed", False)])


@case(schedule=every(120))
async def test_time_that_a_new_host_cannot_account_for_stays_an_open_failure(s):
    await lose_members(s, until=150)
    await s.at(160)
    await s.w1.join()
    await s.at(170)
    assert (s.results(120), open_failures(s)) == (LOST, [("lost", False)])


@case(schedule=every(120))
async def test_time_at_which_the_worker_was_stopped_is_caught_up(s):
    s.w1.kill()
    await lose_members(s, until=150)
    await s.at(160)
    await s.w1.join_again()
    await s.at(170)
    assert (s.starts(), s.results(120), open_failures(s)) == ([120], RAN, [])


@case(schedule=every(120), target=on("n1"), script=FAILING)
async def test_restored_member_catches_up_on_its_own_job(s):
    await lose_members(s, until=160, on_same_hosts=True)
    await s.at(180)
    assert (s.starts(), s.results(120)) == ([120], FAILED)


@pytest.mark.parametrize("backup_at", [100, 125])
@pytest.mark.parametrize("joins_at", [145, 175])
def test_run_that_was_active_when_the_members_were_lost_gets_its_result(backup_at, joins_at):
    async def play(s):
        await s.at(backup_at)
        backup = s.world.backup()
        await s.at(130)
        assert s.results(120) == {"running"}
        s.n1.kill()
        await s.at(135)
        s.world.restore(backup, catch_up=False)
        await s.at(joins_at)
        await s.w1.join_again()
        await s.at(190)
        assert (s.results(120), open_failures(s)) == (FAILED, [("failed", False)])

    assert run_case(play, schedule=every(120), script="play 40 100 0") == []


@case()
async def test_runs_under_a_delegation_from_after_the_backup_are_reported(s):
    backup = s.world.backup()
    for paused in (True, False):
        await s.do(PauseJob, job_id=JOB, paused=paused)
        await s.at(s.world.time + 1)
    s.n1.kill()
    await s.at(75)
    s.world.restore(backup, catch_up=False)
    await s.at(85)
    await s.w1.join_again()
    await s.at(105)
    assert (s.starts(), s.results(*tens(20, 100))) == (tens(10, 100), RAN)


# Removals


async def remove_while_cut_off(s, *, at=35):
    s.w1.cut_off()
    await s.at(at)
    await s.do(RemoveNode, name="w1")
    s.checker.presume_gone("w1")


@pytest.mark.parametrize(
    ("overlap", "if_host_was_up", "joins_at", "seconds"),
    [
        ("allow", True, 58, 4),
        *(
            (overlap, overlap == "allow", *join)
            for overlap in ("allow", "skip", "queue_one")
            for join in ((58, 1), (60.3, 0), (64, 0), (203, 0))
        ),
    ],
)
def test_removed_host_repeats_no_time_and_reports_all(joins_at, seconds, overlap, if_host_was_up):
    async def play(s):
        await remove_while_cut_off(s)
        await s.at(joins_at)
        await s.w1.join_again(seconds)
        await s.at(225)
        assert sorted(s.starts()) == tens(10, 220)
        assert (s.results(*tens(10, 220)), open_failures(s)) == (RAN, [])
        assert not OF_REMOVED_NODES.of(s.state)

    misfire = Misfire(if_host_was_up=if_host_was_up)
    assert run_case(play, overlap=overlap, misfire=misfire) == []


@case()
async def test_removed_worker_exits_when_it_reconnects_and_reports_after_its_join(s):
    await remove_while_cut_off(s)
    await s.at(55)
    s.w1.reconnect()
    await s.until(lambda: not s.w1.is_up)
    s.w1.reboot()
    await s.at(85)
    assert (s.w1.is_up, s.starts()) == (False, tens(10, 50))
    await s.w1.join_again()
    await s.at(105)
    assert s.results(*tens(10, 50), 90, 100) == RAN


@case()
async def test_removed_worker_keeps_its_runs_if_it_has_only_just_connected(s):
    s.w1.cut_off()
    await s.at(55)
    s.w1.reconnect()
    await s.until(lambda: s.w1.attachment.link)
    await s.do(RemoveNode, name="w1", force=True)
    await s.until(lambda: not s.w1.is_up)
    await s.at(85)
    await s.w1.join_again()
    await s.at(105)
    assert s.results(*tens(10, 50)) == RAN


@case(schedule=every(120), script="play 40 100 0")
async def test_worker_that_is_removed_during_a_run_reports_its_result_after_its_join(s):
    await s.at(125)
    await s.do(RemoveNode, name="w1", force=True)
    await s.until(lambda: not s.w1.is_up)
    assert not s.w1.machine.store.values
    await s.at(140)
    await s.w1.join_again()
    await s.at(170)
    assert s.results(120) == FAILED


@case(schedule=every(120), script=FAILING, misfire=Misfire(policy="skip"))
async def test_failures_of_a_removed_host_replace_the_leaders_records(s):
    await remove_while_cut_off(s)
    await s.at(275)
    assert (s.results(120), s.results(240)) == ({"pending no_target"}, {"missed no_target"})
    await s.w1.join_again()
    await s.at(290)
    assert (s.results(120, 240), open_failures(s)) == (FAILED, [("failed", False)])


@case(schedule=every(120))
async def test_time_that_a_removed_host_has_not_started_is_left_to_the_leader(s):
    s.w1.kill()
    await remove_while_cut_off(s)
    await s.at(160)
    await s.w1.join_again()
    await s.at(170)
    assert (s.starts(), s.results(120), open_failures(s)) == ([120], RAN, [])


@case()
async def test_times_that_a_removed_host_has_missed_keep_their_one_record(s):
    s.w1.kill()
    await remove_while_cut_off(s)
    await s.at(203)
    await s.w1.join_again()
    await s.at(225)
    assert (s.results(20, 30), s.results(60, 150)) == ({"missed late"}, {"missed no_target"})


@case(target=Target(every_node=True))
async def test_removed_host_reports_its_runs_of_a_job_for_every_node(s):
    await remove_while_cut_off(s)
    await s.at(85)
    await s.w1.join_again()
    await s.at(105)
    assert s.results(*tens(10, 100), target="w1") == RAN


@case()
async def test_returning_host_cannot_replace_the_runs_of_the_jobs_other_node(s):
    s.w1.kill()
    await remove_while_cut_off(s)
    await s.save(target=on("w2"))
    await s.at(115)
    await s.save(target=on("w1"))
    await s.w1.join_again()
    await s.until(lambda: s.owners == ["w1"])
    assert s.state.delegations[f"{JOB}/w1"].left_at is None
    assert {s.record(it).node for it in tens(40, 110)} == {"w2"}


@case()
async def test_host_that_replaces_itself_without_a_removal_reports_its_runs(s):
    s.w1.cut_off()
    await s.at(95)
    await s.w1.join_again()
    await s.at(115)
    assert (s.results(*tens(10, 110)), open_failures(s)) == (RAN, [])

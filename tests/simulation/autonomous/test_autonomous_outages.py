"""Autonomous jobs through partitions, reboots, damaged disks and wrong clocks."""

import re
from collections import Counter
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Misfire, Retention, Retries, Target
from croncord.domain.notifications.model import Channel, Notify
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import ProblemReporter
from croncord.node.autonomous import journal
from croncord.service.jobs.views import job_state
from croncord.service.problems.listing import ProblemList
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.simulation.autonomous.checker import every, time_of
from tests.simulation.autonomous.scene import JOB, LOST, RAN, UNREPORTED, case, on, run_case, tens

pytestmark = pytest.mark.simulation


@pytest.mark.smoke
@case()
async def test_cut_off_node_runs_on_time_and_reports_later(s):
    await s.at(19.5)
    s.w1.cut_off()
    await s.at(95)
    assert s.starts() == tens(10, 90)
    assert (s.results(20, 30), s.results(40, 90)) == (LOST, UNREPORTED)
    assert job_state(s.state, s.state.jobs[JOB]) == "lost"
    s.w1.reconnect()
    await s.at(105)
    assert s.results(*tens(10, 100)) == RAN
    assert job_state(s.state, s.state.jobs[JOB]) == "succeeded"
    assert not s.state.failures


@pytest.mark.smoke
@case()
async def test_worker_reboots_while_all_members_are_off(s):
    s.n1.power_cut()
    await s.at(52)
    s.w1.reboot()
    await s.at(125)
    s.n1.boot()
    await s.at(165)
    assert s.results(*tens(10, 160)) == RAN


@case(members=3, target=on("n1"))
async def test_member_reboots_without_a_quorum(s):
    s.world.nodes["n2"].kill()
    s.world.nodes["n3"].kill()
    await s.at(32)
    s.n1.reboot()
    await s.at(65)
    assert s.starts() == tens(10, 60)


@case()
async def test_cluster_fails_while_it_takes_a_rebooted_worker_for_a_duplicate(s):
    s.w1.reboot()
    await s.at(16.5)
    s.n1.power_cut()
    await s.at(85)
    assert s.starts() == tens(10, 80)


@case(overlap="skip")
async def test_times_that_are_due_together_after_a_freeze_do_not_overlap(s):
    s.w1.life.freeze()
    await s.at(42)
    s.w1.life.thaw()
    await s.at(49)
    assert s.starts() == tens(10, 40)


@case()
async def test_run_without_a_result_after_a_power_cut_is_lost(s):
    s.w1.cut_off()
    await s.at(30.5)
    s.w1.reboot()
    s.w1.reconnect()
    await s.at(45)
    assert (s.results(20, 40), s.results(30)) == (RAN, {"lost node_restarted"})


@case(script="play 100 0 0", overlap="skip")
async def test_script_outlasts_a_partition_and_a_restart(s):
    s.w1.cut_off()
    await s.at(32)
    s.w1.restart()
    await s.save(script="play 1 0 0")
    await s.at(95)
    s.w1.reconnect()
    await s.at(125)
    assert (s.results(10, 120), s.results(*tens(20, 100))) == (RAN, {"skipped overlap"})


@case()
async def test_result_arrives_after_the_answer_to_its_report_was_lost(s):
    s.drop_answers_after_next_report()
    await s.at(105)
    assert s.results(20) == {"lost node_down"}


@case(schedule=every(2))
async def test_repeated_reports_change_nothing(s):
    await s.at(75)
    for report in s.reports()[:4]:
        await s.do(lambda at, old=report: replace(old, at=at))


@case()
async def test_report_from_before_a_reboot_is_refused(s):
    report = s.reports()[-1]
    s.w1.reboot()
    await s.at(35)
    assert (await s.world.attempt(lambda at: replace(report, at=at))).result == "fail"


@case(autonomous=False)
async def test_node_that_never_learned_of_its_delegation_starts_nothing(s):
    s.w1.cut_off()
    await s.save(autonomous=True)
    await s.at(85)
    assert (s.starts(), s.results(20), s.unconfirmed) == ([10], LOST, ["w1"])


@case(target=Target(every_node=True))
async def test_every_node_job_is_lost_while_one_node_is_unreachable(s):
    s.w1.cut_off()
    await s.at(25)
    await s.do(RemoveNode, name="w2")
    await s.at(85)
    assert (s.results(20, 80, target="n1"), s.results(20, target="w1")) == (RAN, LOST)
    assert job_state(s.state, s.state.jobs[JOB]) == "lost"
    assert {(it.fence, it.shard) for it in s.scripts("w1").values()} == {(0, (1, 3))}
    s.w1.reconnect()
    await s.at(105)
    assert (s.scripts("n1")[100].shard, s.scripts("w1")[100].shard) == ((0, 2), (1, 2))
    assert s.record(20, "w1").flow_id == s.record(20, "n1").flow_id


@case(target=Target(every_node=True))
async def test_every_node_job_runs_while_all_members_are_off(s):
    s.n1.power_cut()
    await s.at(125)
    s.n1.boot()
    await s.at(145)
    assert s.results(*tens(10, 140), target="w2") == RAN
    assert s.results(*tens(20, 110), target="n1") == {"missed late"}


# Catch-up


@case(schedule=every(60))
async def test_catch_up_waits_for_the_cluster(s):
    s.w1.cut_off()
    s.w1.kill()
    await s.at(155)
    s.w1.boot()
    await s.at(170)
    assert s.starts() == []
    s.w1.reconnect()
    await s.at(179)
    assert (s.results(60), s.results(120)) == ({"missed late"}, RAN)
    assert s.scripts()[120].trigger == "catch_up"


@case(schedule=every(60))
async def test_next_time_supersedes_a_waiting_catch_up(s):
    s.w1.cut_off()
    s.w1.kill()
    await s.at(95)
    s.w1.boot()
    await s.at(125)
    s.w1.reconnect()
    await s.at(135)
    assert (s.starts(), s.results(60)) == ([120], {"missed late"})


@case(schedule=every(60), misfire=Misfire(if_host_was_up=True, window_seconds=31))
async def test_if_host_was_up_catches_up_only_a_time_at_which_it_was(s):
    s.w1.kill()
    await s.at(70)
    s.w1.power_cut()
    await s.at(155)
    s.w1.boot()
    await s.at(175)
    assert (s.results(60), s.results(120)) == (RAN, {"missed host_off"})


# Disks


@case()
async def test_wiped_disk_leaves_its_times_lost(s):
    s.w1.cut_off()
    await s.at(35)
    s.w1.reconnect()
    await s.w1.join()
    await s.at(55)
    assert (s.results(20, 30), s.results(40, 50), s.owners) == (LOST, RAN, ["w1"])


@case()
async def test_removal_also_covers_the_times_that_no_leader_has_decided(s):
    s.w1.cut_off()
    await s.save(target=on("w2"))
    await s.at(16)
    s.n1.kill()
    await s.at(73)
    s.w1.kill()
    s.w1.machine.wipe()
    s.n1.boot()
    await s.n1.life.spawn(s.n1.member.propose(RemoveNode(at=s.world.instant(), name="w1")))
    await s.at(95)
    assert (s.results(*tens(20, 70)), s.starts("w2")) == (LOST, [80, 90])


async def lose_journal(s):
    s.w1.cut_off()
    await s.at(30.5)
    s.w1.machine.replace_store({})
    s.w1.reboot()


@case()
async def test_times_before_a_lost_journal_stay_lost(s):
    await lose_journal(s)
    s.w1.reconnect()
    await s.at(45)
    assert (s.results(20, 30), s.results(40)) == (LOST, RAN)


@case()
async def test_times_before_a_lost_journal_are_not_handed_to_the_next_node(s):
    await lose_journal(s)
    await s.save(target=on("w2"))
    s.w1.reconnect()
    await s.at(45)
    assert (s.results(20, 30), s.starts("w2")) == (LOST, [40])


@case(schedule=every(30))
async def test_older_disk_does_not_repeat_reported_runs(s):
    copy = s.w1.machine.store.load()
    await s.at(63)
    s.w1.cut_off()
    s.w1.machine.replace_store(copy)
    s.w1.reboot()
    await s.at(95)
    assert s.starts() == [30, 60, 90]


@case(schedule=every(60))
async def test_older_disk_does_not_repeat_a_recent_run_after_a_brief_refusal(s):
    await s.at(55)
    copy = s.w1.machine.store.load()
    await s.at(63)
    s.w1.cut_off()
    s.w1.machine.replace_store(copy)
    s.w1.machine.is_refused = True
    s.w1.restart()
    await s.at(71)
    s.w1.machine.is_refused = False
    await s.at(72.5)  # the node has not caught up yet
    s.w1.reconnect()
    await s.at(125)
    assert s.starts() == [60, 120]


@case()
async def test_refused_clone_starts_nothing(s):
    clone = s.w1.clone()
    clone.boot()
    await s.at(55)
    clone.cut_off()
    clone.reboot()
    await s.at(85)
    assert s.starts("clone") == []


def test_clone_that_never_reaches_the_cluster_repeats_runs():
    async def play(s):
        clone = s.w1.clone()
        clone.cut_off()
        clone.boot()
        await s.at(35)

    assert "once" in {it.kind for it in run_case(play)}


@case()
async def test_nothing_starts_while_the_store_is_unwritable(s):
    s.w1.machine.store.is_broken = True
    await s.at(35)
    assert s.starts() == [10]
    s.w1.machine.store.is_broken = False
    await s.at(45)
    assert (s.results(20), s.results(40)) == ({"missed late"}, RAN)


@case()
async def test_reclaimed_node_drops_its_delegation_when_it_returns(s):
    s.w1.cut_off()
    await s.save(target=on("w2"))
    assert (await s.world.attempt(ReclaimJob, job_id=JOB, nodes=("w1",))).result == "fail"
    await s.at(35)
    s.w1.power_cut()
    s.w1.machine.disown_runs()
    await s.do(ReclaimJob, job_id=JOB, nodes=("w1",))
    await s.at(49.9)
    s.heal()
    await s.at(65)
    assert (s.results(20, 30), s.starts("w1"), s.starts("w2")) == (LOST, tens(10, 30), tens(40, 60))
    await s.at(80)
    assert len(s.w1.machine.unrecorded) == 2


@case()
async def test_reported_runs_are_not_taken_for_unrecorded_ones(s):
    await s.until(lambda: s.results(20) == RAN)
    s.w1.kill()
    assert s.w1.machine.local, "the daemon had not cleaned up yet"
    s.heal()
    await s.at(35)
    s.w1.cut_off()
    await s.save(target=on("w2"))
    await s.at(55)
    s.heal()
    await s.at(85)
    assert (s.owners, s.w1.machine.unrecorded) == (["w2"], [])


async def alert_on(s, *events):
    channel = Channel(
        name="ops", kind="webhook", shown="ops", updated_at=s.world.instant(), updated_by="admin"
    )
    await s.do(PutChannel, channel=channel)
    await s.save(notify=Notify(channels=("ops",), on=events))


def alerts(s):
    return [it.notice.kind for it in s.state.deliveries.values()]


async def restore(s, *, catch_up):
    await alert_on(s, "lost")
    await s.at(19.5)
    backup = s.world.backup()
    s.n1.kill()
    await s.at(75)
    s.world.restore(backup, catch_up=catch_up)
    findings = Findings(ProblemList(), s.n1.run_history.get)
    reporter = ProblemReporter(name="n1", replica=s.n1.member, clock=s.n1.clock, findings=findings)
    s.n1.life.spawn(reporter.run())
    await s.at(93)
    assert (s.starts(), s.owners) == (tens(10, 90), ["w1"])
    assert (s.w1.is_up, s.w2.is_up) == (True, False), "only autonomous jobs keep a worker running"


@case()
async def test_restore_keeps_the_delegation_until_the_node_joins(s):
    await restore(s, catch_up=False)
    assert (s.results(*tens(20, 70)), alerts(s)) == (LOST, ["lost"])
    await s.w1.join_again()
    await s.at(115)
    assert (s.results(*tens(10, 110)), len(s.state.failures)) == (RAN, 0)


@case()
async def test_restore_catches_up_no_delegated_time(s):
    await restore(s, catch_up=True)
    await s.w1.join()  # with an empty disk, so nobody knows those results
    await s.at(115)
    assert (s.results(*tens(20, 90)), s.results(100, 110)) == (LOST, RAN)
    assert alerts(s)[:1] == ["lost"]


# Backlogs


@case(script="play 1 100 0", schedule=every(60))
async def test_backlog_alerts_once_and_retries_only_its_newest_run(s):
    await alert_on(s, "failure", "lost", "missed", "recovery")
    await s.save(retries=Retries(count=1, delay_seconds=1), pause_after_failures=3)
    await s.at(20)
    s.w1.cut_off()
    await s.at(305)
    assert alerts(s) == ["lost"]
    s.w1.reconnect()
    await s.at(355)
    await s.do(RaiseAlarms, term=s.state.term, reported=((JOB, None),))  # as the notifier does
    assert [s.record(it).attempt for it in range(60, 301, 60)] == [1, 1, 1, 1, 2]
    assert not s.state.jobs[JOB].spec.paused
    await s.save(script="play 1 0 0")
    await s.at(365)
    kinds = Counter(it.notice.kind for it in s.state.deliveries.values())
    assert kinds == {"lost": 1, "failure": 1, "recovery": 1}


async def return_with_backlog(s, seconds):
    await s.save(job_id="other", schedule=every(60), autonomous=False)
    s.n1.kill()
    s.w2.kill()
    await s.at(seconds)
    s.n1.boot()
    await s.until(lambda: s.results(seconds) == RAN, step=5)


@case(schedule=every(2))
async def test_long_backlog_is_committed_oldest_first_and_delays_no_other_run(s):
    await return_with_backlog(s, 596)
    rows = (row for it in s.world.account.applied for row in it.outcome.rows)
    times = [it.nominal_time for it in rows if it.job_id == JOB and it.late_report]
    assert times == sorted(times)
    assert len(times) > 250
    assert s.scripts(job_id="other")[600].began < 601


@pytest.mark.parametrize("limit", [100, pytest.param(journal.ENTRIES_MAX, marks=pytest.mark.slow)])
def test_oldest_entries_over_the_limit_stay_lost(monkeypatch, limit):
    async def play(s):
        host, end = s.w1.machine, limit + 66
        s.n1.kill()
        s.w2.kill()
        await s.at(end + 0.5)
        assert limit * 0.98 <= len(host.parts) <= limit + 1
        assert len(host.store.values) <= limit + 4
        for it in s.world.witnesses[: 10 - int(limit * 0.98)]:  # more start until it has reported
            it.is_forgotten = True
        s.n1.boot()
        await s.until(lambda: s.results(end) == RAN, step=5)
        assert s.results(20, 60) <= {*LOST, None}

    monkeypatch.setattr(journal, "ENTRIES_MAX", limit)
    # The leader omits the times of an outage that exceed either of these.
    monkeypatch.setattr("croncord.scheduler.misfire._RECORDS_MAX", limit + 1000)
    kept = Retention(runs=limit + 1000)
    assert run_case(play, schedule=every(1), script="play 0.1 0 0", retention=kept) == []


# Clocks


@pytest.mark.parametrize(("name", "offset"), [("w1", -100), ("w1", 8), ("w1", 100), ("n1", -8)])
def test_runs_start_by_the_clock_of_their_host(name, offset):
    async def play(s):
        s.world.hosts[name].set_clock(offset * 1000)
        await s.at(145)
        for time in tens(130 + offset // 10 * 10, 140 + offset):
            assert 0 <= s.scripts()[time].began + offset - time < 0.1
        assert all(it[0].state != "lost" for it in s.world.account.rows.values())

    assert run_case(play, members=3 if name == "n1" else 1, target=on(name)) == []


@case(overlap="allow")
async def test_early_runs_keep_their_times(s):
    s.w1.set_clock(100_000)
    await s.at(150)
    assert s.results(120, 140) == RAN


@pytest.mark.smoke
@case(schedule=every(120))
async def test_connected_node_catches_up_on_no_time_in_the_clusters_future(s):
    s.w1.set_clock(150_000)
    await s.at(40)
    s.w1.set_clock(0)
    await s.at(125)
    assert 120 <= s.scripts()[120].began < 120.1


@case(schedule=every(120))
async def test_node_whose_clock_stays_ahead_catches_up_at_the_clusters_time(s):
    await s.at(80)
    s.w1.set_clock(80_000)
    await s.at(125)
    assert 115 <= s.scripts()[120].began < 125


@case(schedule=every(120), script="play 1 100 0")
async def test_early_run_is_recorded_at_once_and_not_repeated(s):
    s.w1.set_clock(100_000)
    await s.at(30)
    assert (s.results(120), len(s.state.failures)) == ({"failed"}, 1)
    s.w1.set_clock(0)
    s.w1.reboot()
    await s.at(200)
    assert (s.starts(), s.results(120), len(s.state.failures)) == ([120], {"failed"}, 1)


@case(overlap="allow")
async def test_more_early_runs_than_the_state_keeps_have_one_result_each(s):
    s.w1.set_clock(200_000)
    await s.at(125)
    assert s.results(*tens(220, 310)) == RAN
    s.w1.set_clock(0)
    await s.at(340)
    assert {len(s.world.account.rows[s.record(it).id]) for it in tens(220, 310)} == {1}


@case()
async def test_runs_of_a_clock_that_stays_a_day_ahead_are_recorded_now(s):
    s.w1.set_clock(86_400_000)
    await s.at(46)
    early = [it for it in s.world.witnesses if time_of(it) > 86_400]
    assert len(early) >= 3
    assert {s.world.account.seen[it.key.run_id].state for it in early} == {"succeeded"}
    s.w1.set_clock(0)


async def jump_ahead_and_back(s, seconds):
    """Start the time 20 s after `seconds` at 20 s, and miss those before it."""
    s.w1.set_clock(seconds * 1000)
    await s.at(20.5)
    s.w1.set_clock(0)


@case(misfire=Misfire(policy="skip"))
async def test_after_a_step_back_only_unstarted_times_are_due_again(s):
    s.w1.cut_off()
    await jump_ahead_and_back(s, 100)
    early = s.starts()[1:]
    s.w1.reboot()
    await s.at(135)
    assert early
    assert s.starts() == [10, *early, *(it for it in tens(30, 130) if it not in early)]


@case(overlap="allow")
async def test_recall_waits_for_runs_that_started_early(s):
    await jump_ahead_and_back(s, 60)
    await s.at(25)
    await s.save(target=on("w2"))
    await s.at(105)
    assert s.starts("w2")[-2:] == [90, 100]


@case(schedule=every(60), misfire=Misfire(policy="skip"))
async def test_time_that_was_sent_as_missed_is_not_due_again(s):
    s.w1.kill()
    await s.at(95)
    s.drop_answers_after_next_report()
    s.w1.boot()
    await s.at(105)
    s.w1.set_clock(-55_000)
    await s.at(125)
    assert (s.results(60), s.starts()) == ({"missed late"}, [])


@case()
async def test_runs_that_started_a_year_early_are_recorded_now(s):
    await jump_ahead_and_back(s, 365 * 86400)
    await s.at(55)
    assert s.results(30, 40, 50) == RAN


@pytest.mark.parametrize("ahead", [timedelta(minutes=3), timedelta(hours=4)], ids=str)
def test_job_continues_after_all_clocks_were_set_back(ahead):
    async def play(s):
        for node in s.world.hosts.values():
            node.set_clock(ahead // timedelta(milliseconds=1))
        await s.at(65)
        s.heal()
        await s.at(305)
        assert any(isinstance(it.command, RescheduleJobs) for it in s.world.account.applied)
        assert set(s.starts()) >= {120, 180, 240, 300}
        assert s.results(120, 300) == RAN

    assert run_case(play, schedule=every(60)) == []


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_node_with_the_right_clock_runs_on_while_the_leader_is_set_back(is_cut_off):
    async def play(s):
        s.w2.kill()
        s.n1.set_clock(150_000)
        await s.at(45)
        if is_cut_off:
            s.w1.cut_off()
        s.n1.set_clock(0)
        await s.at(125)
        s.w1.reconnect()
        await s.at(215)
        assert any(isinstance(it.command, RescheduleJobs) for it in s.world.account.applied)
        assert s.starts() == list(range(30, 211, 30))
        assert not s.state.failures

    assert run_case(play, schedule=every(30)) == []


@case(autonomous=False, schedule=every(30))
async def test_delegation_that_began_in_the_future_follows_the_corrected_clock(s):
    for node in s.world.hosts.values():
        node.set_clock(600_000)
    await s.at(45)
    await s.save(autonomous=True)
    await s.at(65)
    s.heal()
    await s.at(125)
    assert s.results(90, 120) == RAN


@case(schedule=every(30))
async def test_returning_node_catches_up_since_all_clocks_were_set_back(s):
    for node in s.world.hosts.values():
        node.set_clock(600_000)
    await s.at(45)
    s.w1.cut_off()
    await s.at(55)
    for node in s.world.hosts.values():
        node.set_clock(0)
    await s.at(125)
    s.w1.reconnect()
    await s.at(155)
    assert (s.results(90), s.results(120, 150)) == ({"missed late"}, RAN)


@pytest.mark.parametrize("name", ["n1", "w1"])
@pytest.mark.parametrize(
    ("corrected_at", "is_stopped"), [(152, False), (158, False), (190, False), (190, True)]
)
@pytest.mark.parametrize("behind_hours", [1, 5])
def test_boot_with_a_clock_in_the_past_repeats_nothing(
    behind_hours, corrected_at, is_stopped, name
):
    async def play(s):
        await s.at(135)
        s.w1.power_cut()
        for node in s.world.hosts.values():
            node.set_clock(-behind_hours * 3_600_000)
        s.n1.reboot()
        await s.at(150)
        s.w1.boot()
        await s.at(corrected_at)
        if is_stopped:
            s.w1.power_cut()
            for node in s.world.hosts.values():
                node.set_clock(0)
            s.n1.reboot()
        s.heal()
        await s.at(245)
        assert [time_of(it) for it in s.world.witnesses] == [120, 240]
        ends = {it.reason for it in s.world.account.seen.values() if it.state != "succeeded"}
        assert ends <= {"clock_set_back"}

    found = run_case(play, schedule=every(120), target=on(name))
    before_creation = re.compile(r"accounted: (-\d+|0) of job has no record")
    assert [it for it in found if not before_creation.fullmatch(str(it))] == []


def test_node_says_once_that_its_clock_is_before_its_reports(caplog):
    async def play(s):
        s.w1.cut_off()
        s.w1.set_clock(-600_000)
        await s.at(55)
        assert s.starts() == [10]

    assert run_case(play) == []
    assert caplog.text.count("this host's clock shows an earlier time") == 1

from datetime import timedelta

import pytest

from croncord.domain.model import JobSpec, Misfire, Parameter, Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.state.cluster.nodes import DrainNode, PutNode, RemoveNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import PauseJob, PutJob
from tests.support.builders import NOON, Cluster, at, node


def test_a_tick_is_decided_before_its_instant_and_only_once():
    cluster = Cluster()
    cluster.add_job(schedule="* * * * *")
    cluster.run_until(at(58.9))
    assert cluster.open_runs() == []
    cluster.run_until(at(59.1))
    (run,) = cluster.open_runs()
    assert (run.nominal_time, run.trigger, run.state) == (at(60), "schedule", "pending")
    assert run.node is not None
    cluster.run_until(at(60.5))
    assert cluster.open_runs() == [run]


def test_while_the_time_is_in_question_no_tick_is_decided_and_requested_runs_start():
    cluster = Cluster()
    job = cluster.add_job(schedule="* * * * *", overlap="allow")
    cluster.knows_time = False
    cluster.trigger(job)
    cluster.run_until(at(70))
    assert [run.trigger for run in cluster.open_runs()] == ["manual"]
    cluster.knows_time = True
    cluster.run_until(at(71))
    assert [(run.trigger, run.nominal_time) for run in cluster.open_runs()][1:] == [
        ("schedule", at(60))
    ]


def test_followers_execute_and_the_leader_only_when_no_other_node_is_up():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", overlap="allow")
    for index in range(5):
        cluster.trigger(job, key=str(index))
    cluster.decide()
    assert {run.node for run in cluster.open_runs()} == {"n2"}
    cluster.silent = {"n2": 6}
    cluster.trigger(job, key="last")
    cluster.decide()
    assert {run.node for run in cluster.open_runs()} == {"n1"}


def test_the_least_loaded_node_gets_the_next_run():
    cluster = Cluster("n1", "n2", "n3")
    job = cluster.add_job(schedule="@manual", overlap="allow")
    for index in range(6):
        cluster.trigger(job, key=str(index))
    cluster.decide()
    nodes = [run.node for run in cluster.open_runs()]
    assert (nodes.count("n2"), nodes.count("n3")) == (3, 3)


@pytest.mark.parametrize(
    ("overlap", "expected"),
    [
        ("skip", [("12:02:00", "skipped", "overlap"), ("12:03:00", "skipped", "overlap")]),
        ("queue_one", [("12:03:00", "skipped", "queue_full")]),
        ("queue_all", []),
        ("allow", []),
    ],
)
def test_ticks_during_an_active_run_follow_the_overlap_policy(overlap, expected):
    cluster = Cluster()
    cluster.add_job(overlap=overlap)
    cluster.run_until(at(60))
    (first,) = cluster.claim_all()
    cluster.run_until(at(180))
    assert cluster.outcomes() == expected
    waiting = [run for run in cluster.open_runs() if run.is_queued]
    assert len(waiting) == {"queue_one": 1, "queue_all": 2}.get(overlap, 0)
    cluster.finish(first)
    cluster.decide()
    active = [run.nominal_time for run in cluster.open_runs() if run.has_node]
    expected_active = {"skip": [], "allow": [at(120), at(180)]}.get(overlap, [at(120)])
    assert active == expected_active


def test_replace_ends_the_active_run_at_the_new_ticks_instant_and_then_starts():
    cluster = Cluster()
    cluster.add_job(overlap="replace")
    cluster.run_until(at(60))
    (first,) = cluster.claim_all()
    cluster.run_until(at(119.9))
    assert cluster.state.open_runs[first.id].kill is None
    cluster.run_until(at(120))
    assert cluster.state.open_runs[first.id].kill.reason == "replaced"
    assert [run.is_queued for run in cluster.open_runs()] == [False, True]
    cluster.finish(first, RunState.KILLED)
    cluster.decide()
    assert cluster.outcomes() == [("12:01:00", "killed", "replaced")]
    assert [run.nominal_time for run in cluster.open_runs() if run.has_node] == [at(120)]


def test_of_several_replacing_ticks_only_the_newest_waits():
    cluster = Cluster()
    cluster.add_job(overlap="replace")
    cluster.run_until(at(60))
    cluster.claim_all()
    cluster.run_until(at(180))
    assert cluster.outcomes() == [("12:02:00", "skipped", "replaced")]


def test_a_run_that_ends_just_before_the_next_tick_does_not_make_it_skip():
    cluster = Cluster()
    cluster.add_job(overlap="skip")
    cluster.run_until(at(60))
    (first,) = cluster.claim_all()
    cluster.run_until(at(119.8))
    cluster.finish(first)
    cluster.run_until(at(120))
    assert cluster.outcomes() == [("12:01:00", "succeeded", "")]
    assert [run.nominal_time for run in cluster.open_runs()] == [at(120)]


@pytest.mark.parametrize(
    ("policy", "window_seconds", "missed", "caught_up"),
    [
        ("skip", 3600, 5, []),
        ("run_once", 3600, 4, [at(300)]),
        ("run_once", 10, 5, []),
        ("run_all", 3600, 0, [at(60), at(120), at(180), at(240), at(300)]),
        ("run_all", 130, 3, [at(240), at(300)]),
    ],
)
def test_after_an_outage_late_ticks_go_by_the_misfire_policy(
    policy, window_seconds, missed, caught_up
):
    cluster = Cluster()
    misfire = Misfire(policy=policy, window_seconds=window_seconds)
    cluster.add_job(misfire=misfire, overlap="allow")
    cluster.now = at(340)
    cluster.decide()
    assert [row[1:] for row in cluster.outcomes()] == [("missed", "late")] * missed
    runs = cluster.open_runs()
    assert [run.nominal_time for run in runs] == caught_up
    assert all(run.trigger is Trigger.CATCH_UP for run in runs)


def test_after_a_long_outage_every_tick_has_a_record_and_run_once_launches_only_the_last():
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="run_once", window_seconds=86400))
    cluster.now = at(3 * 3600 + 40)
    cluster.decide()
    assert len(cluster.rows) == 179
    assert len({row.id for row in cluster.rows}) == 179
    assert [run.nominal_time for run in cluster.open_runs()] == [at(3 * 3600)]


@pytest.mark.parametrize(("late", "starts"), [(5, True), (29.9, True), (30.1, False)])
def test_a_short_gap_is_only_a_late_start(late, starts):
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="skip"))
    cluster.now = at(60 + late)
    cluster.decide()
    assert [run.trigger for run in cluster.claim_all()] == ([Trigger.SCHEDULE] if starts else [])
    assert cluster.outcomes() == ([] if starts else [("12:01:00", "missed", "late")])


def test_ticks_of_a_paused_job_are_skipped_and_not_caught_up_after_resume():
    cluster = Cluster()
    job = cluster.add_job()
    cluster.run_until(at(59.5))
    cluster.do(PauseJob(at=cluster.now, job_id=job.id, paused=True))
    cluster.run_until(at(130))
    cluster.do(PauseJob(at=cluster.now, job_id=job.id, paused=False))
    cluster.run_until(at(179))
    assert cluster.outcomes() == [
        ("12:01:00", "skipped", "paused"),
        ("12:02:00", "skipped", "paused"),
    ]
    assert [run.nominal_time for run in cluster.open_runs()] == [at(180)]


def test_a_paused_cluster_skips_ticks_but_starts_manual_runs():
    cluster = Cluster()
    job = cluster.add_job()
    cluster.do(PauseCluster(at=cluster.now, paused=True))
    cluster.run_until(at(61))
    manual = cluster.trigger(job)
    cluster.decide()
    assert cluster.outcomes() == [("12:01:00", "skipped", "cluster_paused")]
    assert cluster.state.open_runs[manual.id].node is not None


def test_pending_runs_of_an_unreachable_node_move_and_running_ones_are_lost_after_a_while():
    cluster = Cluster("n1", "n2", "n3")
    job = cluster.add_job(schedule="@manual", overlap="allow", target=Target(nodes=("n2", "n3")))
    for index in range(4):
        cluster.trigger(job, key=str(index))
    cluster.decide()
    on_n2 = [run for run in cluster.open_runs() if run.node == "n2"]
    cluster.claim(on_n2[0])
    cluster.silent = {"n2": 4.9}
    cluster.decide()
    assert cluster.state.nodes["n2"].up is True
    cluster.silent = {"n2": 6}
    cluster.decide()
    assert cluster.state.nodes["n2"].up is False
    assert cluster.state.open_runs[on_n2[0].id].node == "n2"
    assert cluster.state.open_runs[on_n2[1].id].node == "n3"
    cluster.silent = {"n2": 59.9}
    cluster.decide()
    assert cluster.rows == []
    cluster.silent = {"n2": 61}
    cluster.decide()
    assert [(row.id, row.state, row.reason) for row in cluster.rows] == [
        (on_n2[0].id, "lost", "node_down")
    ]


def test_a_lost_run_is_not_repeated_by_default_and_holds_up_no_later_run():
    cluster = Cluster()
    cluster.add_job(overlap="skip")
    cluster.run_until(at(60))
    (lost,) = cluster.claim_all()
    cluster.silent = {lost.node: 61}
    cluster.run_until(at(120))
    assert cluster.outcomes() == [("12:01:00", "lost", "node_down")]
    assert [run.nominal_time for run in cluster.claim_all()] == [at(120)]


def test_run_claimed_before_the_first_report_of_a_returning_node_is_not_lost():
    cluster = Cluster("n1", "n2", "n3")
    cluster.trigger(cluster.add_job(schedule="@manual", target=Target(nodes=("n2",))))
    cluster.decide()
    cluster.silent = {"n2": 6}
    cluster.decide()
    cluster.now, cluster.silent = at(80), {"n2": 86}
    cluster.claim_all()
    cluster.decide()
    assert [run.state for run in cluster.open_runs()] == ["running"]
    cluster.now, cluster.silent = at(141), {"n2": 147}
    cluster.decide()
    assert [row.state for row in cluster.rows] == ["lost"]


def test_a_lost_run_is_launched_again_only_when_delivery_is_at_least_once():
    cluster = Cluster("n1", "n2", "n3")
    job = cluster.add_job(schedule="@manual", delivery="at_least_once")
    run = cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.silent = {run.node: 61}
    cluster.decide()
    again = cluster.state.open_runs[run.id]
    assert (again.attempt, again.attempts[0].state) == (2, "lost")
    assert again.node not in (None, run.node)
    assert again.fence > run.fence


def test_the_result_of_a_node_that_comes_back_replaces_lost():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual")
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.silent = {run.node: 61}
    cluster.decide()
    cluster.silent = {}
    cluster.finish(run, RunState.SUCCEEDED)
    assert [row.state for row in cluster.rows] == ["lost", "succeeded"]
    assert cluster.state.recent[job.id][-1].state == "succeeded"
    assert not cluster.state.lost


def test_a_failed_run_is_retried_after_its_delay_and_keeps_one_record():
    cluster = Cluster()
    retries = Retries(count=2, delay_seconds=10, backoff=2.0, other_node=True)
    job = cluster.add_job(schedule="@manual", retries=retries)
    cluster.trigger(job)
    nodes = []
    for wait in (10, 20):
        cluster.decide()
        (run,) = cluster.claim_all()
        nodes.append(run.node)
        cluster.finish(run, RunState.FAILED)
        assert cluster.open_runs()[0].due_at == cluster.now + timedelta(seconds=wait)
        cluster.run_until(cluster.now + timedelta(seconds=wait))
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.FAILED)
    (row,) = cluster.rows
    assert (row.attempt, row.state, len(row.attempts)) == (3, "failed", 2)
    assert nodes[0] != nodes[1]


@pytest.mark.parametrize("other", ["n1", "n3"], ids=["leader", "quiet"])
@pytest.mark.parametrize("other_node", [False, True])
def test_other_node_sends_a_retry_also_to_the_leader_or_a_quiet_node(other, other_node):
    cluster = Cluster()
    cluster.quiet = frozenset({"n3"})
    retries = Retries(count=1, delay_seconds=1, other_node=other_node)
    target = Target(nodes=("n2", other))
    cluster.trigger(cluster.add_job(schedule="@manual", retries=retries, target=target))
    cluster.decide()
    (first,) = cluster.claim_all()
    cluster.finish(first, RunState.FAILED)
    cluster.run_until(at(1))
    (second,) = cluster.claim_all()
    assert (first.node, second.node) == ("n2", other if other_node else "n2")


def test_a_run_without_a_matching_node_waits_and_is_missed_when_its_window_ends():
    cluster = Cluster()
    cluster.add_job(
        schedule="1 12 * * *",
        target=Target(labels={"gpu": "yes"}),
        misfire=Misfire(window_seconds=300),
    )
    cluster.run_until(at(200))
    assert cluster.open_runs()[0].reason == "no_target"
    cluster.run_until(at(362))
    assert cluster.outcomes() == [("12:01:00", "missed", "no_target")]


def test_a_waiting_run_starts_when_a_matching_node_joins():
    cluster = Cluster()
    cluster.add_job(target=Target(labels={"gpu": "yes"}))
    cluster.run_until(at(61))
    cluster.do(PutNode(at=cluster.now, node=node("n4", labels={"gpu": "yes"})))
    cluster.decide()
    (run,) = cluster.open_runs()
    assert (run.node, run.reason) == ("n4", None)


@pytest.mark.parametrize("kind", ["down", "draining", "full", "clock"])
def test_nodes_that_must_not_get_work_get_none(kind):
    cluster = Cluster("n1", "n2", "n3")
    if kind == "down":
        cluster.silent = {"n2": 6}
    elif kind == "draining":
        cluster.do(DrainNode(at=NOON, name="n2", draining=True))
    elif kind == "full":
        cluster.do(PutNode(at=NOON, node=node("n2", max_runs=1)))
    else:
        cluster.offsets_ms = {"n2": -60_000}
    job = cluster.add_job(schedule="@manual", overlap="allow")
    for index in range(4):
        cluster.trigger(job, key=str(index))
    cluster.decide()
    on_n2 = [run for run in cluster.open_runs() if run.node == "n2"]
    assert len(on_n2) == (1 if kind == "full" else 0)


@pytest.mark.parametrize("name", ["n1", "n2"], ids=["leader", "follower"])
@pytest.mark.parametrize("offset_ms", [-5001, -5000, 5000, 5001])
def test_a_node_gets_runs_only_while_its_clock_is_within_five_seconds(name, offset_ms):
    cluster = Cluster("n1", "n2")
    cluster.offsets_ms = {name: offset_ms}
    cluster.trigger(cluster.add_job(schedule="@manual", target=Target(nodes=(name,))))
    cluster.decide()
    assert len(cluster.claim_all()) == (1 if abs(offset_ms) == 5000 else 0)


def test_when_all_are_full_runs_wait_for_a_place():
    cluster = Cluster()
    for name in ("n1", "n2", "n3"):
        cluster.do(PutNode(at=NOON, node=node(name, max_runs=1)))
        cluster.trigger(cluster.add_job(name, "@manual", target=Target(nodes=(name,))))
    cluster.decide()
    running = {run.node: run for run in cluster.claim_all()}
    waiting = cluster.trigger(cluster.add_job(schedule="@manual"))
    cluster.run_until(at(60))
    assert (len(running), cluster.claim_all(), cluster.rows) == (3, [], [])
    cluster.finish(running["n3"])
    cluster.decide()
    assert [(run.id, run.node) for run in cluster.claim_all()] == [(waiting.id, "n3")]


def test_an_every_node_job_has_one_record_per_node_also_for_the_one_that_is_down():
    cluster = Cluster("n1", "n2", "n3")
    cluster.add_job(target=Target(every_node=True))
    cluster.silent = {"n3": 10}
    cluster.run_until(at(60))
    shards = [(it.target, it.node, it.shard_index, it.shard_count) for it in cluster.open_runs()]
    assert sorted(shards) == [("n1", "n1", 0, 3), ("n2", "n2", 1, 3)]
    (row,) = cluster.rows
    assert (row.target, row.state, row.reason) == ("n3", RunState.MISSED, Reason.NODE_DOWN)


def test_runs_of_a_removed_node_are_lost_at_once():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual")
    cluster.trigger(job)
    cluster.decide()
    cluster.claim_all()
    cluster.silent = {"n2": 6}
    cluster.decide()
    cluster.do(RemoveNode(at=cluster.now, name="n2"))
    cluster.decide()
    assert [(row.state, row.reason) for row in cluster.rows] == [("lost", "node_down")]


def test_a_manual_run_of_a_job_that_runs_already_is_skipped_with_a_reason():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", overlap="skip")
    cluster.trigger(job, key="one")
    cluster.decide()
    cluster.claim_all()
    cluster.trigger(job, key="two", node="n3")
    cluster.decide()
    assert [(row.state, row.reason) for row in cluster.rows] == [("skipped", "overlap")]


def test_jitter_delays_the_start_but_not_the_identity_of_a_tick():
    cluster = Cluster()
    job = cluster.add_job(jitter_seconds=30)
    cluster.run_until(at(61))
    (run,) = cluster.open_runs()
    assert run.nominal_time == at(60)
    assert at(60) < run.due_at < at(90)
    assert run.id == run_id(job.id, at(60))
    other = Cluster(leader="n2")
    assert other.add_job(jitter_seconds=30) == job
    other.run_until(at(61))
    assert other.open_runs()[0].due_at == run.due_at


def test_two_leaders_that_decide_the_same_tick_change_nothing_the_second_time():
    cluster = Cluster()
    cluster.add_job()
    cluster.now = at(59.5)
    first, second = cluster.plan(), cluster.plan()
    for command in (*first.commands, *second.commands):
        cluster.do(command)
    assert len(cluster.open_runs()) == 1


def test_a_tick_has_the_values_of_the_schedule_that_made_it_due():
    cluster = Cluster()
    mode = Parameter(name="MODE", default="changes", by_schedule={"*/3 * * * *": "full"})
    schedule = ("* * * * *", "*/3 * * * *")
    spec = JobSpec(name="a", script="true", schedule=schedule, parameters=(mode,), overlap="allow")
    cluster.do(PutJob(at=at(0), job_id="id-a", spec=spec, next_due=at(60)))
    cluster.run_until(at(4 * 60))
    values = [run.environment["MODE"] for run in (*cluster.rows, *cluster.open_runs())]
    assert values == ["changes", "changes", "full", "changes"]


@pytest.mark.full
@pytest.mark.heavy
def test_many_runs_at_one_instant_are_decided_earlier():
    told = {}
    for workers in (10, 205, 1000):
        cluster = Cluster(*(f"n{number}" for number in range(workers)))
        cluster.add_job(schedule="* * * * *", target=Target(every_node=True))
        cluster.now = at(57)
        while not cluster.open_runs():
            wake_at = cluster.plan().wake_at
            cluster.decide()
            told[workers] = (at(60) - cluster.now).total_seconds()
            cluster.now = wake_at
    assert told == {10: 1.0, 205: 2.0, 1000: 2.0}


def test_jitter_neither_starts_a_run_after_the_end_date_nor_drops_it():
    cluster = Cluster()
    fields = {"schedule": "1 12 * * *", "jitter_seconds": 3600}
    for number in range(10):
        cluster.add_job(f"job{number}", end_at=at(120), **fields)
    cluster.run_until(at(60))
    starts = {run.due_at for run in cluster.open_runs()}
    assert len(starts) == 10
    assert at(60) <= min(starts) <= max(starts) < at(120)

"""Named locks: who may hold them together, who is next, and that nobody waits for ever."""

from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from croncord.domain.jobs.locks import has_room, parse_lock
from croncord.domain.model import Target
from croncord.state.runs.scheduling import Assignment, AssignRuns
from tests.support.builders import Cluster, at


@pytest.mark.parametrize(
    ("lock", "holders", "free"),
    [
        ("db", [], True),
        ("db", ["db"], False),
        ("db:2", ["db:2"], True),
        ("db:2", ["db:2", "db:2"], False),
        ("db", ["db:3"], False),
        ("db:3", ["db"], False),
        ("db:3", ["db:2"], True),
        ("db:3", ["db:2", "db:3"], False),
    ],
)
def test_the_smallest_number_anybody_names_counts(lock, holders, free):
    held = {str(n): parse_lock(other)[1] for n, other in enumerate(holders)}
    assert has_room(parse_lock(lock)[1], held) is free


def manual(cluster, name, *locks, overlap="queue_all", **fields):
    return cluster.add_job(name, "@manual", locks=locks, overlap=overlap, **fields)


def ask(cluster, job, key="k"):
    """Ask for a run a millisecond after the last one."""
    cluster.now += timedelta(milliseconds=1)
    return cluster.trigger(job, key=key)


def in_hand(cluster):
    return {run.job for run in cluster.open_runs() if run.has_node}


def let_end(cluster, name):
    cluster.claim_all()
    (run,) = [run for run in cluster.open_runs() if run.job == name and run.has_node]
    cluster.finish(run)
    cluster.decide()


def test_jobs_that_name_the_same_lock_run_one_after_another_in_the_order_asked():
    cluster = Cluster()
    jobs = [manual(cluster, name, "db") for name in "abc"]
    for job in jobs:
        ask(cluster, job)
    seen = []
    for _ in jobs:
        cluster.decide()
        (name,) = in_hand(cluster)
        seen.append(name)
        let_end(cluster, name)
    assert seen == ["a", "b", "c"]


def test_waiting_runs_get_a_lock_in_the_order_of_their_scheduled_times():
    cluster = Cluster()
    ask(cluster, manual(cluster, "holder", "db"))
    for name, minute in (("a", 3), ("b", 1), ("c", 2)):
        cluster.add_job(name, f"{minute} 12 * * *", locks=("db",))
    cluster.run_until(at(200))
    for name in ("holder", "b", "c", "a"):
        assert in_hand(cluster) == {name}
        let_end(cluster, name)


def test_a_semaphore_lets_so_many_in():
    cluster = Cluster()
    job = manual(cluster, "a", "db:2", overlap="allow")
    for key in "123":
        ask(cluster, job, key)
    cluster.decide()
    assert len([run for run in cluster.open_runs() if run.has_node]) == 2


def test_a_later_run_that_needs_less_does_not_overtake_one_that_waits():
    cluster = Cluster()
    ask(cluster, manual(cluster, "holder", "x"))
    cluster.decide()
    ask(cluster, manual(cluster, "both", "x", "y"))
    ask(cluster, manual(cluster, "late", "y"))
    cluster.decide()
    assert in_hand(cluster) == {"holder"}
    let_end(cluster, "holder")
    assert in_hand(cluster) == {"both"}
    let_end(cluster, "both")
    assert in_hand(cluster) == {"late"}


def test_a_run_that_no_node_can_take_holds_no_lock():
    cluster = Cluster()
    ask(cluster, manual(cluster, "nowhere", "db", target=Target(nodes=("n9",))))
    ask(cluster, manual(cluster, "other", "db"))
    cluster.decide()
    assert in_hand(cluster) == {"other"}


@pytest.mark.parametrize(
    ("overlap", "later"),
    [
        ("skip", ["skipped lock_held"] * 2),
        ("queue_one", ["skipped lock_held"] * 2),
        ("allow", ["skipped lock_held"] * 2),
        ("queue_all", ["pending None"] * 2),
    ],
)
def test_one_scheduled_run_waits_for_a_held_lock(overlap, later):
    cluster = Cluster()
    ask(cluster, manual(cluster, "holder", "db"))
    cluster.decide()
    cluster.claim_all()
    cluster.add_job("tick", locks=("db",), overlap=overlap)
    cluster.run_until(at(180))
    rows = [r for r in (*cluster.open_runs(), *cluster.rows) if r.job == "tick"]
    assert [f"{row.state} {row.reason}" for row in rows] == ["pending lock_held", *later]
    let_end(cluster, "holder")
    assert [run.nominal_time for run in cluster.open_runs() if run.node] == [at(60)]


def test_with_replace_the_newest_scheduled_run_waits_for_a_held_lock():
    cluster = Cluster()
    ask(cluster, manual(cluster, "holder", "db"))
    cluster.decide()
    cluster.claim_all()
    cluster.add_job("tick", locks=("db",), overlap="replace")
    cluster.run_until(at(180))
    let_end(cluster, "holder")
    assert [run.nominal_time for run in cluster.open_runs()] == [at(180)]


def test_a_lock_is_free_again_when_its_holder_is_lost_and_held_when_it_is_moved():
    cluster = Cluster("n1", "n2", "n3")
    ask(cluster, manual(cluster, "holder", "db"))
    ask(cluster, manual(cluster, "next", "db"))
    cluster.decide()
    (run,) = [run for run in cluster.open_runs() if run.has_node]
    cluster.silent = {run.node: 10}
    cluster.decide()
    assert in_hand(cluster) == {"holder"}
    cluster.silent = {}
    (run,) = cluster.claim_all()
    cluster.silent = {run.node: 100}
    cluster.decide()
    assert in_hand(cluster) == {"next"}


def test_a_plan_that_was_overtaken_cannot_give_a_held_lock_away():
    cluster = Cluster()
    first = ask(cluster, manual(cluster, "first", "db"))
    second = ask(cluster, manual(cluster, "second", "db"))
    for run in (first, second):
        assignment = Assignment(run_id=run.id, attempt=1, node="n2")
        cluster.do(AssignRuns(at=cluster.now, term=1, assignments=(assignment,)))
    assert in_hand(cluster) == {"first"}


def test_a_tick_decided_on_an_old_view_of_the_locks_waits():
    cluster = Cluster()
    cluster.add_job("tick", "1 12 * * *", locks=("db",))
    holder = manual(cluster, "holder", "db")
    cluster.now = at(60)
    old = cluster.plan()
    cluster.trigger(holder)
    for command in (*cluster.plan().commands[:1], *old.commands):
        cluster.do(command)
    waiting = [run for run in cluster.open_runs() if run.job == "tick"]
    assert [(run.node, run.reason) for run in waiting] == [(None, "lock_held")]


LOCKS = st.lists(st.sampled_from(["x", "y", "z:2"]), min_size=1, max_size=3, unique=True)


@pytest.mark.full
@pytest.mark.heavy
@settings(max_examples=60)
@given(wanted=st.lists(LOCKS, min_size=1, max_size=8), data=st.data())
def test_whatever_locks_runs_need_all_of_them_get_their_turn(wanted, data):
    cluster = Cluster()
    for number, locks in enumerate(wanted):
        ask(cluster, manual(cluster, f"j{number}", *locks))
    for _ in wanted:
        cluster.decide()
        names = sorted(in_hand(cluster))
        assert names, "somebody always runs"
        let_end(cluster, data.draw(st.sampled_from(names)))
    assert not cluster.open_runs()


def test_time_spent_waiting_for_a_lock_does_not_use_up_the_misfire_window():
    cluster = Cluster("n1")
    ask(cluster, manual(cluster, "holder", "db"))
    cluster.decide()
    cluster.claim_all()
    ask(cluster, manual(cluster, "next", "db"))
    cluster.now = at(4000)
    cluster.pressed = {"n1": "low on memory"}
    let_end(cluster, "holder")
    cluster.now = at(4000 + 3600)
    cluster.decide()
    assert [run.job for run in cluster.open_runs()] == ["next"]
    cluster.now = at(4000 + 3601)
    cluster.decide()
    assert (cluster.rows[-1].job, cluster.rows[-1].state) == ("next", "missed")

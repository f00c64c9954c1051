"""What a backup's state becomes when a new cluster begins with it: nothing of the past is launched."""

from datetime import timedelta

import msgspec
import pytest

from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Dependency, ForEach, Misfire, Retention, Retries, Rollout, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.nodes import PutNode
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.restoring import FENCE_STEP, RestoreParameters, Restoring
from tests.support.builders import NOON, Cluster, at, node
from tests.support.state.restores import Disk
from tests.support.state.snapshots import through_snapshot


def restored(cluster, *, minutes=5, history=None, **fields):
    """Return the state after the restore, and the rows that became final."""
    state = through_snapshot(cluster.state)
    beginning = RestoreParameters(
        at=cluster.now + timedelta(minutes=minutes, seconds=-1),
        backup_at=cluster.now,
        cluster_id="new",
        session_key=b"s" * 32,
        nodes=(node("m1", joining=True, up=False),),
        **{"rows_per_job": 1000, **fields},
    )
    restoring = Restoring(state, beginning, history or Disk())
    rows = [row for step in restoring.steps() for row in step]
    state.check()
    return state, rows, restoring


def told(rows):
    return [(f"{row.nominal_time:%H:%M}", str(row.state), str(row.reason)) for row in rows]


def test_a_reserved_member_stays_reserved_and_gets_no_records_for_other_jobs():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("m1", only_for=("billing",))))
    cluster.add_job(target=Target(every_node=True))
    state, rows, _ = restored(cluster)
    assert state.nodes["m1"].only_for == ("billing",)
    assert {row.target for row in rows} == {"n1"}


def test_scheduled_times_between_backup_and_restore_are_skipped_with_a_reason_and_the_next_one_is_due():
    cluster = Cluster("n1")
    job = cluster.add_job()
    state, rows, restoring = restored(cluster)
    assert told(rows) == [(f"12:0{n}", "skipped", "restored") for n in range(1, 5)]
    assert state.jobs[job.id].next_due == at(300)
    assert restoring.ticks == 4
    assert "the old cluster may have run it" in rows[0].detail
    assert [row.id for row in state.recent[job.id]] == [row.id for row in rows]


def test_a_run_that_failed_after_the_backup_is_an_open_failure_if_the_history_has_it():
    cluster = Cluster("n1")
    job = cluster.add_job()
    last = restored(cluster)[1][-1]
    failed = msgspec.structs.replace(last, state=RunState.FAILED, reason=None, exit_code=1)
    state, rows, _ = restored(cluster, history=Disk([failed]))
    assert failed.id not in {row.id for row in rows}
    assert state.recent[job.id][-1] == failed
    assert len(state.failures) == 1


def test_the_planner_of_the_new_cluster_launches_nothing_of_the_past():
    cluster = Cluster("n1")
    cluster.add_job(misfire=Misfire(policy="run_all"))
    cluster.state = restored(cluster)[0]
    cluster.now = at(300)
    cluster.leader, cluster.term = "m1", 9
    cluster.do(msgspec.structs.replace(_put_node("m1"), at=cluster.now))
    cluster.decide()
    assert [f"{run.nominal_time:%H:%M}" for run in cluster.open_runs()] == ["12:05"]


def _put_node(name):
    return PutNode(at=NOON, node=node(name, disk="new-disk"))


def test_a_loss_from_before_the_backup_does_not_replace_the_failure_that_followed_it():
    cluster = Cluster("n1")
    cluster.trigger(cluster.add_job("load", "@manual", retries=Retries(count=1)))
    cluster.decide()
    [run] = cluster.claim_all()
    lost = msgspec.structs.replace(run, state=RunState.LOST, finished_at=cluster.now)
    cluster.now = at(100)
    cluster.finish(run, RunState.FAILED)
    state, [row], _ = restored(cluster, history=Disk([lost]))
    assert (row.state, row.exit_code) == (RunState.FAILED, 1)
    assert state.recent[row.job_id] == (row,)


def test_runs_that_were_open_are_closed_and_nothing_follows_from_them():
    cluster = Cluster("n1")
    running = cluster.add_job("running", "@manual", retries=Retries(count=3))
    waiting = cluster.add_job("waiting", "@manual", overlap="queue_all")
    cluster.add_job("alarm", "@manual", after=(Dependency(job="running", on="always"),))
    for job in (running, waiting):
        cluster.trigger(job, key="first")
    cluster.decide()
    cluster.claim_all()
    cluster.trigger(waiting, key="second")
    cluster.decide()
    state, rows, restoring = restored(cluster)
    assert sorted((row.job, str(row.state), str(row.reason)) for row in rows) == [
        ("running", "lost", "restored"),
        ("waiting", "lost", "restored"),
        ("waiting", "skipped", "restored"),
    ]
    assert (restoring.lost, restoring.not_launched) == (2, 1)
    assert not state.open_runs
    assert not state.lost, "the truth about them went with the disks"


def test_a_record_in_the_backups_run_history_overrides_its_older_state():
    cluster = Cluster("n1")
    job = cluster.add_job()
    cluster.now = at(61)
    cluster.decide()
    (run,) = cluster.claim_all()
    done = msgspec.structs.replace(run, state=RunState.SUCCEEDED, finished_at=at(62))
    history = Disk([done])
    state, rows, restoring = restored(cluster, minutes=1, history=history)
    assert restoring.lost == 0
    assert done in state.recent[job.id]
    assert run.id not in {row.id for row in rows}


def test_with_catch_up_the_misfire_policy_decides_except_for_times_that_have_a_record():
    cluster = Cluster("n1")
    job = cluster.add_job()
    _, skipped, _ = restored(cluster)
    ran = [msgspec.structs.replace(row, state=RunState.SUCCEEDED) for row in skipped[:2]]
    state, rows, restoring = restored(cluster, history=Disk(ran), catch_up=True)
    assert rows == []
    assert restoring.ticks == 0
    assert state.jobs[job.id].next_due == at(180)


def test_a_long_gap_makes_no_more_records_than_would_be_kept():
    cluster = Cluster("n1")
    cluster.add_job("every", "* * * * *")
    cluster.add_job("few", "* * * * *", retention=Retention(runs=3))
    _, rows, _ = restored(cluster, minutes=600, rows_per_job=50)
    assert len([row for row in rows if row.job == "every"]) == 50
    assert told(rows)[-1] == ("21:59", "skipped", "restored")
    assert len([row for row in rows if row.job == "few"]) == 3


def test_a_job_on_every_node_gets_a_record_for_each_node_that_there_was():
    cluster = Cluster("n1", "n2")
    cluster.add_job(target=Target(every_node=True))
    _, rows, _ = restored(cluster, minutes=2)
    assert [(row.target, row.shard_index, row.shard_count) for row in rows] == [
        ("n1", 0, 2),
        ("n2", 1, 2),
    ]


def test_the_cluster_has_an_identity_of_its_own_and_old_disks_are_excluded_permanently():
    cluster = Cluster("n1", "n2")
    cluster.do(msgspec.structs.replace(_put_node("n1"), node=node("n1", disk="old-disk")))
    fence = cluster.state.fence
    state, _, _ = restored(cluster, paused=True)
    assert (state.cluster_id, state.session_key) == ("new", b"s" * 32)
    assert list(state.nodes) == ["m1"]
    assert "old-disk" in state.removed
    assert state.fence == fence + FENCE_STEP
    assert state.paused


@pytest.mark.parametrize(("held", "replicas"), [(True, ("m1",)), (False, ())])
def test_output_is_said_to_be_on_the_new_node_or_nowhere(held, replicas):
    cluster = Cluster("n1")
    job = cluster.add_job()
    cluster.now = at(61)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.finish(run)
    history = Disk(outputs=[(run.id, 1)] if held else [])
    state, _, _ = restored(cluster, minutes=1, history=history)
    assert state.recent[job.id][0].replicas == replicas


@pytest.mark.parametrize(
    ("is_running", "catch_up", "due"),
    [(True, False, 359), (True, True, 359), (False, False, 359), (False, True, 60)],
)
def test_after_end_job_continues_after_a_restore(is_running, catch_up, due):
    cluster = Cluster("n1")
    job = cluster.add_job(schedule="@after-end 1m")
    cluster.decide()
    (run,) = cluster.claim_all()
    if not is_running:
        cluster.finish(run)
    assert restored(cluster, catch_up=catch_up)[0].jobs[job.id].next_due == at(due)


def test_an_interrupted_rollout_becomes_the_result_of_its_job():
    cluster = Cluster()
    items = ForEach(items=("a", "b"))
    job = cluster.add_job("roll", "@manual", for_each=items, rollout=Rollout(batch=1))
    cluster.trigger(job)
    cluster.decide()
    cluster.claim_all()
    state, *_ = restored(cluster)
    assert [it.state for it in state.result_of(job.id).failures(job, state)] == ["lost"]


@pytest.mark.parametrize("catch_up", [False, True])
@pytest.mark.parametrize("name", ["m1", "w1"])
def test_an_autonomous_job_stays_with_its_node_until_that_has_joined(name, catch_up):
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node(name, disk="old", level=LEVEL)))
    job = cluster.add_job(autonomous=True, target=Target(nodes=(name,)))
    cluster.run_until(at(60))
    cluster.state, rows, restoring = restored(cluster, catch_up=catch_up)
    assert (restoring.unreported, restoring.ticks) == (len(rows), 0)
    cluster.now, cluster.term = at(370), 9
    cluster.do(PutNode(at=cluster.now, node=node("n1", disk="other", level=LEVEL)))
    cluster.decide()
    assert cluster.state.delegations.unconfirmed_nodes(job.id) == [name]

    cluster.do(PutNode(at=cluster.now, node=node(name, disk="new", level=LEVEL)))
    owner = cluster.state.delegations.of_job(job.id)[name]
    assert (owner.disk, owner.terms.is_recalled) == ("new", True)
    nothing = JobReport(
        job_id=job.id, delegation=owner.terms.id, job_version=1, until=cluster.now, is_final=True
    )
    cluster.do(ReportRuns(at=cluster.now, node=name, instance="", member="n1", reports=(nothing,)))

    assert [it.silence for it in cluster.state.failures.of_job(job.id)] == [None]
    expected = [(f"12:0{n}", "lost", "unreported") for n in range(1, 7)]
    recorded = sorted(set(told([*rows, *cluster.state.recent[job.id]])))
    assert (recorded, cluster.open_runs()) == (expected, [])
    owner = cluster.state.delegations.of_job(job.id)[name]
    assert (owner.disk, owner.terms.first_due, owner.terms.is_recalled) == ("new", at(420), False)


def test_a_time_that_stays_lost_is_no_failure_if_a_later_run_has_succeeded():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("w1", disk="old", level=LEVEL)))
    job = cluster.add_job(autonomous=True, target=Target(nodes=("w1",)), overlap="allow")
    cluster.run_until(at(70))
    cluster.state, *_ = restored(cluster)
    cluster.now, cluster.term = at(380), 9
    cluster.do(PutNode(at=cluster.now, node=node("w1", disk="new", level=LEVEL)))
    cluster.trigger(job)
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    assert [bool(it.silence) for it in cluster.state.failures.values()] == [True]

    terms = cluster.state.delegations.of_job(job.id)["w1"].terms
    nothing = JobReport(
        job_id=job.id, delegation=terms.id, job_version=1, until=cluster.now, is_final=True
    )
    cluster.do(ReportRuns(at=cluster.now, node="w1", instance="", member="n1", reports=(nothing,)))
    assert not cluster.state.failures


@pytest.mark.parametrize(("reported", "failures"), [(-1, 0), (-2, 1)])
def test_a_success_in_the_history_does_the_work_of_earlier_unreported_times(reported, failures):
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("w1", disk="old", level=LEVEL)))
    cluster.add_job(autonomous=True, target=Target(nodes=("w1",)))
    cluster.run_until(at(70))
    lost = restored(cluster)[1][reported]
    success = msgspec.structs.replace(lost, state=RunState.SUCCEEDED, reason=None, exit_code=0)
    state, *_ = restored(cluster, history=Disk([success]))
    assert len(state.failures) == failures


def test_catching_up_records_the_other_nodes_of_a_time_that_one_has_finished():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(target=Target(every_node=True))
    first = restored(cluster)[1][0]
    success = msgspec.structs.replace(first, state=RunState.SUCCEEDED, reason=None, exit_code=0)
    state, rows, _ = restored(cluster, history=Disk([success]), catch_up=True)
    assert (told(rows), rows[0].target) == ([("12:01", "skipped", "restored")], "n2")
    assert state.jobs[job.id].next_due == at(120)


def test_only_the_delegated_times_of_an_every_node_job_are_lost():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("n1", level=LEVEL)))
    cluster.do(PutNode(at=NOON, node=node("n2", level=LEVEL, max_runs=1)))
    cluster.add_job(autonomous=True, target=Target(every_node=True))
    found = {(row.target, str(row.state)) for row in restored(cluster)[1]}
    assert found == {("n1", "lost"), ("n2", "skipped")}

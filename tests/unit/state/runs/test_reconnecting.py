"""A silent node comes back with a script that was taken for lost: its run is followed again."""

import pytest

from croncord.domain.model import Dependency
from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.jobs import DeleteJob
from croncord.state.runs.claims import Claim
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.reconnecting import ReconnectRuns
from tests.support.builders import Cluster


def back(cluster, run):
    """Have the run's node answer again, and say that the run goes on; returns what was accepted."""
    cluster.silent = {}
    cluster.decide()
    claims = (Claim(run_id=run.id, attempt=run.attempt),)
    return cluster.do(ReconnectRuns(at=cluster.now, node=run.node, claims=claims)).value


def lost_run_of(cluster, job):
    """Start a run, and let its node be away for so long that it is taken for lost."""
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.silent = {run.node: 100}
    cluster.decide()
    return run


def lost_run(**fields):
    cluster = Cluster()
    return cluster, lost_run_of(cluster, cluster.add_job(schedule="@manual", **fields))


def test_the_run_is_running_again_and_ends_with_its_true_result():
    cluster, run = lost_run()
    assert cluster.state.run(run.id).state is RunState.LOST
    assert back(cluster, run) == (run.id,)
    again = cluster.state.open_runs[run.id]
    assert (again.state, again.reason, again.finished_at) == (RunState.RUNNING, None, None)
    cluster.finish(again)
    row = cluster.state.run(run.id)
    assert (row.state, row.attempt) == (RunState.SUCCEEDED, 1)
    told = " ".join(each.text for each in explain_run(row, None))
    assert "marked as lost" in told
    assert "reconnected" in told


def test_it_can_be_killed():
    cluster, run = lost_run()
    back(cluster, run)
    outcome = cluster.do(RequestKill(at=cluster.now, run_id=run.id))
    assert outcome.refusal is None
    assert cluster.state.open_runs[run.id].kill is not None


def test_it_counts_for_overlap():
    cluster, run = lost_run()
    back(cluster, run)
    cluster.trigger(cluster.state.jobs[run.job_id], key="second")
    cluster.decide()
    assert cluster.rows[-1].reason is Reason.OVERLAP


def test_what_was_given_out_meanwhile_and_not_begun_is_skipped():
    cluster, run = lost_run()
    second = cluster.trigger(cluster.state.jobs[run.job_id], key="second")
    cluster.decide()
    assert cluster.state.open_runs[second.id].node
    back(cluster, run)
    cluster.decide()
    row = cluster.state.run(second.id)
    assert (row.state, row.reason) == (RunState.SKIPPED, Reason.OVERLAP)
    assert run.id in row.detail


def test_it_holds_its_locks_again_beside_the_run_that_got_them_meanwhile():
    cluster, run = lost_run(locks=("db",), overlap="queue_all")
    other = cluster.add_job("other", "@manual", locks=("db",), overlap="queue_all")
    cluster.trigger(other)
    cluster.decide()
    (second,) = cluster.claim_all()
    back(cluster, run)
    cluster.finish(second)
    cluster.trigger(other, key="third")
    cluster.decide()
    assert cluster.claim_all() == [], "the run that came back holds the lock"
    cluster.finish(run)
    cluster.decide()
    assert len(cluster.claim_all()) == 1


def test_what_follows_from_its_end_happens_once():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual")
    cluster.add_job("next", "@manual", overlap="allow", after=(Dependency(job="job", on="always"),))
    run = lost_run_of(cluster, job)
    back(cluster, run)
    cluster.finish(run, RunState.FAILED)
    assert len(cluster.state.runs_of_job("id-next")) == 1
    assert cluster.state.jobs[job.id].failures == 1


def test_with_at_least_once_it_continues_as_long_as_the_next_attempt_has_not_begun():
    cluster, run = lost_run(delivery="at_least_once")
    assert cluster.state.open_runs[run.id].attempt == 2
    assert back(cluster, run) == (run.id,)
    again = cluster.state.open_runs[run.id]
    assert (again.state, again.attempt, again.attempts) == (RunState.RUNNING, 1, ())
    assert cluster.claim_all() == []


@pytest.mark.parametrize("case", ["claimed elsewhere", "still silent", "deleted", "another node"])
def test_it_does_not_continue(case):
    delivery = "at_least_once" if case == "claimed elsewhere" else "at_most_once"
    cluster, run = lost_run(delivery=delivery)
    if case == "claimed elsewhere":
        cluster.decide()
        cluster.claim_all()
    if case == "deleted":
        cluster.do(DeleteJob(at=cluster.now, job_id=run.job_id))
    claims = (Claim(run_id=run.id, attempt=1),)
    if case != "still silent":
        cluster.silent = {}
        cluster.decide()
    name = "n1" if case == "another node" else run.node
    assert not cluster.do(ReconnectRuns(at=cluster.now, node=name, claims=claims)).value
    assert cluster.state.run(run.id) is None or cluster.state.run(run.id).reconnected is None


def test_a_kill_of_a_lost_run_waits_for_its_node():
    cluster, run = lost_run()
    outcome = cluster.do(RequestKill(at=cluster.now, run_id=run.id))
    assert (outcome.value.state, outcome.rows) == (RunState.LOST, (outcome.value,))
    cluster.finish(run, RunState.KILLED)
    assert cluster.state.run(run.id).state is RunState.KILLED


def test_deleting_a_job_with_what_runs_reaches_its_lost_run_too():
    cluster, run = lost_run()
    outcome = cluster.do(DeleteJob(at=cluster.now, job_id=run.job_id, kill=True))
    assert [row.id for row in outcome.rows if row.kill is not None] == [run.id]
    cluster.finish(run, RunState.KILLED)
    assert cluster.rows[-1].state is RunState.KILLED

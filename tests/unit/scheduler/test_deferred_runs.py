"""Runs that somebody asked for at a later time: they begin then, as their job is then."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import User
from croncord.domain.model import Parameter, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.auth.users import PutUser
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.starting import LATER_MAX
from tests.support.builders import Cluster, at, node
from tests.support.state.snapshots import through_snapshot

pytestmark = pytest.mark.heavy

HOUR = 3600


@pytest.fixture
def cluster():
    cluster = Cluster()
    requester = User(name="ada", role="operator", password="", created_at=cluster.now)
    cluster.do(PutUser(at=cluster.now, user=requester))
    return cluster


def ask(cluster, job, seconds=HOUR, **fields):
    return cluster.trigger(job, run_at=at(seconds), **fields)


def ended(cluster):
    return [(str(row.state), str(row.reason or "")) for row in cluster.rows]


def test_it_begins_at_its_time_with_its_values_as_the_job_is_then(cluster):
    def asks_for(**defaults):
        found = tuple(Parameter(name=name, default=value) for name, value in defaults.items())
        return cluster.add_job("report", "@manual", parameters=found)

    job = asks_for(FORMAT="csv", DAYS="1")
    asked = ask(cluster, job, environment={"DAYS": "7"})
    cluster.run_until(at(HOUR - 2))
    assert cluster.open_runs() == [asked]
    asks_for(FORMAT="pdf", DAYS="1")
    cluster.run_until(at(HOUR))
    (run,) = cluster.claim_all()
    assert (run.id, run.by, run.due_at, run.job_version) == (asked.id, "user:ada", at(HOUR), 2)
    assert run.environment == {"FORMAT": "pdf", "DAYS": "7"}
    cluster.finish(run)
    assert ended(cluster) == [("succeeded", "")]


def test_it_starts_once_although_the_leader_changes(cluster):
    asked, started = ask(cluster, cluster.add_job("job", "@manual")), []
    for seconds, leader in ((HOUR - 2, "n2"), (HOUR, "n3"), (2 * HOUR, "n1")):
        cluster.state = through_snapshot(cluster.state)
        cluster.term, cluster.leader = cluster.term + 1, leader
        cluster.run_until(at(seconds))
        for run in cluster.claim_all():
            cluster.finish(run)
            started.append((run.id, seconds))
    assert started == [(asked.id, HOUR)]


def test_it_runs_on_every_node_that_is_there_then(cluster):
    job = cluster.add_job("patch", "@manual", target=Target(every_node=True))
    cluster.do(PutNode(at=cluster.now, node=node("n3", up=False)))
    ask(cluster, job)
    for name in ("n3", "n4"):
        cluster.do(PutNode(at=cluster.now, node=node(name)))
    cluster.do(PutNode(at=cluster.now, node=node("n2", up=False)))
    cluster.silent["n2"] = HOUR
    cluster.run_until(at(HOUR))
    assert sorted(run.target for run in cluster.open_runs()) == ["n1", "n3", "n4"]
    assert [(row.target, row.finished_at) for row in cluster.rows] == [("n2", at(HOUR - 1))]


@pytest.mark.parametrize(
    ("before", "after", "becomes"),
    [
        ((), (), []),
        ((), ("pause",), [("skipped", "paused")]),
        ((), ("pause", "resume"), []),
        (("pause",), (), []),  # who asks of a paused job wants it all the same
        (("pause",), ("resume", "pause"), [("skipped", "paused")]),
        ((), ("pause cluster",), [("skipped", "cluster_paused")]),
        ((), ("delete",), [("skipped", "deleted")]),
        ((), ("take back",), [("killed", "requested")]),
    ],
)
def test_what_becomes_of_it_when_its_job_is_paused_or_deleted(cluster, before, after, becomes):
    job = cluster.add_job("job", "@manual")
    run = None
    for what in (*before, "ask", *after):
        cluster.now += timedelta(seconds=1)
        now = {"at": cluster.now, "by": "user:ada"}
        match what:
            case "ask":
                run = ask(cluster, job)
            case "pause" | "resume":
                cluster.do(PauseJob(**now, job_id=job.id, paused=what == "pause"))
            case "pause cluster":
                cluster.do(PauseCluster(**now, paused=True))
            case "delete":
                cluster.do(DeleteJob(**now, job_id=job.id))
            case "take back":
                cluster.do(RequestKill(**now, run_id=run.id))
    cluster.run_until(at(HOUR))
    assert ended(cluster) == becomes
    assert [open_run.node is not None for open_run in cluster.open_runs()] == [True] * (not becomes)


@pytest.mark.parametrize(("away", "becomes"), [(1800, []), (2 * HOUR, [("missed", "late")])])
def test_a_cluster_that_was_down_then_starts_it_within_the_jobs_window(cluster, away, becomes):
    ask(cluster, cluster.add_job("job", "@manual"))
    cluster.now = at(HOUR + away)
    cluster.decide()
    assert ended(cluster) == becomes
    assert len(cluster.open_runs()) == (not becomes)


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "queue_all", "replace", "allow"])
def test_until_then_it_is_in_nobodys_way(cluster, overlap):
    job = cluster.add_job("job", "* * * * *", overlap=overlap)
    ask(cluster, job)
    for minute in (1, 2, 3):
        cluster.run_until(at(60 * minute))
        for run in cluster.claim_all():
            cluster.finish(run)
    assert ended(cluster) == [("succeeded", "")] * 3


def test_a_clock_that_was_ahead_does_not_move_it(cluster):
    job = cluster.add_job("job", "* * * * *")
    true = cluster.now
    cluster.now += timedelta(minutes=30)
    run = ask(cluster, job)
    cluster.run_until(cluster.now + timedelta(minutes=2))
    cluster.set_back(true + timedelta(minutes=2))
    assert cluster.state.open_runs[run.id].due_at == at(HOUR)


def test_so_many_may_wait_and_no_more(cluster):
    job = cluster.add_job("job", "@manual")
    for number in range(LATER_MAX):
        assert ask(cluster, job, key=str(number)).state is RunState.PENDING
    assert ask(cluster, job, key="more") is None
    assert ask(cluster, cluster.add_job("other", "@manual")).is_later


def test_an_approved_run_stays_as_it_was(cluster):
    job = cluster.add_job("job", "@manual", approver="operator")
    run = ask(cluster, job)
    word = {"at": cluster.now, "by": "user:bob", "run_id": run.id, "is_approved": True}
    cluster.do(DecideApproval(**word))
    cluster.add_job("job", "@manual", approver="none", nice=5)
    cluster.run_until(at(HOUR - 2))
    assert cluster.state.open_runs[run.id].node is None
    cluster.run_until(at(HOUR))
    (begun,) = cluster.claim_all()
    assert (begun.job_version, begun.due_at) == (1, at(HOUR))

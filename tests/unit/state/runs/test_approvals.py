"""Runs that wait for the approval of a second person."""

import pytest

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Dependency, Target
from croncord.domain.notifications.model import Channel, Notify
from croncord.domain.notifications.text import text
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import PutNode
from croncord.state.notifications.channels import PutChannel
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.webhooks import PutJobAddress
from tests.support.builders import Cluster, at, node
from tests.support.state.snapshots import through_snapshot


def waiting(**fields):
    """A cluster with a run that ada asked for; returns both."""
    cluster = Cluster()
    job = cluster.add_job("restore", "@manual", approver="operator", **fields)
    run = cluster.trigger(job)
    cluster.decide()
    return cluster, run


def echo(cluster, run, by="user:bob", *, yes=True, note=""):
    """Approve or refuse a run."""
    command = DecideApproval(at=cluster.now, by=by, run_id=run.id, is_approved=yes, note=note)
    return cluster.do(command)


def test_it_starts_when_another_user_approves_it():
    cluster, run = waiting()
    cluster.now = at(3600)
    cluster.decide()
    assert [each.node for each in cluster.open_runs()] == [None]
    assert echo(cluster, run, "user:ada").refusal.code == "forbidden"
    assert echo(cluster, run).value.approval.by == "user:bob"
    assert echo(cluster, run, "user:eve").value.approval.by == "user:bob"
    assert echo(cluster, run, yes=False).refusal.message == "the run was already approved"
    cluster.decide()
    (run,) = cluster.open_runs()
    assert run.node
    assert run.due_at == at(3600)


def test_it_is_skipped_when_a_user_rejects_it():
    cluster, run = waiting()
    said = echo(cluster, run, yes=False, note="not today")
    assert said.rows == (said.value,)
    assert (said.value.state, said.value.reason) == (RunState.SKIPPED, Reason.REFUSED)
    assert (said.value.detail, said.value.ended_by) == ("not today", "user:bob")
    assert echo(cluster, run, yes=False).value == said.value
    assert echo(cluster, run).refusal.message == "the run was already rejected"


def test_it_is_skipped_after_a_day():
    cluster, run = waiting()
    cluster.run_until(at(86399))
    assert cluster.open_runs()
    cluster.now = at(86400)
    assert echo(cluster, run).refusal.code == "conflict"
    cluster.decide()
    assert [(row.state, row.reason) for row in cluster.rows] == [(RunState.SKIPPED, Reason.EXPIRED)]


def test_it_can_be_canceled_while_it_waits():
    cluster, run = waiting()
    cluster.do(RequestKill(at=cluster.now, run_id=run.id))
    assert [row.state for row in cluster.rows] == [RunState.SKIPPED]
    assert echo(cluster, run).refusal.code == "conflict"


def test_a_step_after_a_manual_run_waits():
    cluster = Cluster()
    first = cluster.add_job("first", "@manual")
    cluster.add_job("second", "@manual", approver="admin", after=(Dependency(job="first"),))
    cluster.trigger(first)
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    assert [run.awaits_approval for run in cluster.open_runs()] == [True]


def test_a_delayed_run_of_a_removed_user_is_skipped():
    cluster = Cluster()
    cluster.trigger(cluster.add_job("job", "@manual"), run_at=at(60))
    cluster.run_until(at(60))
    assert [row.reason for row in cluster.rows] == [Reason.PERMISSION_REVOKED]


def test_no_leader_can_give_it_to_a_node_before():
    cluster, run = waiting()
    given = Assignment(run_id=run.id, attempt=1, node="n1")
    assert cluster.do(AssignRuns(at=cluster.now, term=1, assignments=(given,))).value == ()


def test_a_decision_applies_to_all_nodes_and_to_one_request():
    cluster = Cluster()
    cluster.do(PutNode(at=at(0), node=node("n3", up=False)))
    job = cluster.add_job("each", "@manual", approver="admin", target=Target(every_node=True))
    first = cluster.trigger(job)
    cluster.now = at(1)
    other = cluster.trigger(job, key="other")
    echo(cluster, first)
    approved = {run.flow_id for run in cluster.open_runs() if run.approval.by}
    assert approved == {first.id}
    assert len([run for run in cluster.open_runs() if run.flow_id == first.id]) == 3
    assert len(echo(cluster, other, yes=False).rows) == 3


def test_scheduled_runs_and_downstream_jobs_need_no_approval():
    cluster = Cluster()
    first = cluster.add_job("first", "* * * * *", approver="operator")
    cluster.add_job("second", "@manual", approver="operator", after=(Dependency(job="first"),))
    cluster.run_until(at(60))
    (run,) = cluster.claim_all()
    assert run.job_id == first.id
    cluster.finish(run)
    cluster.decide()
    assert [run.job for run in cluster.claim_all()] == ["second"]


def test_a_run_that_waits_is_in_no_other_runs_way():
    cluster = Cluster()
    job = cluster.add_job("job", "* * * * *", approver="operator", overlap="queue_one")
    cluster.trigger(job)
    cluster.run_until(at(60))
    assert [run.node is None for run in cluster.open_runs()] == [True, False]


def test_the_creator_of_a_webhook_cannot_approve_what_it_started():
    cluster = Cluster()
    job = cluster.add_job("job", "@manual", approver="operator")
    made = JobAddress(id="1", name="ci", sha256="", created_at=at(0), created_by="user:bob")
    cluster.do(PutJobAddress(at=at(0), job_id=job.id, made=made))
    asked = TriggerRun(at=at(0), by="address:ci", job_id=job.id, run_id="r", address_id="1")
    run = cluster.do(asked).value
    assert echo(cluster, run, "user:bob").refusal.code == "forbidden"
    assert echo(cluster, run, "user:ada").value.approval.by == "user:ada"


def test_past_scheduled_runs_need_an_approval_each():
    cluster, run = waiting()
    asked = Backfill(at=at(0), job_id=run.job_id, backfill_id="1", ticks=(at(-60),))
    assert cluster.do(asked).refusal.code == "conflict"


@pytest.mark.parametrize("muted", [False, True])
def test_the_channels_of_the_job_are_notified_once(muted):
    cluster = Cluster()
    channel = Channel(name="ops", kind="webhook", shown="", updated_at=at(0), updated_by="")
    cluster.do(PutChannel(at=at(0), channel=channel))
    notify = Notify(channels=("ops",), muted=muted)
    target = Target(every_node=True)
    job = cluster.add_job("job", "@manual", approver="operator", notify=notify, target=target)
    run = cluster.trigger(job, environment={"CUSTOMER": "4711"})
    notifications = [each.notice for each in cluster.state.deliveries.values()]
    if muted:
        assert not notifications
    else:
        (notification,) = notifications
        assert (notification.kind, notification.run_id) == ("approval", run.id)
        assert notification.detail == (
            "user:ada requested this run. The request expires at 2026-11-25 12:00 UTC.\n"
            'CUSTOMER="4711"'
        )


def test_a_padded_value_cannot_hide_or_imitate_another_in_the_notification():
    cluster = Cluster()
    channel = Channel(name="ops", kind="webhook", shown="", updated_at=at(0), updated_by="")
    cluster.do(PutChannel(at=at(0), channel=channel))
    job = cluster.add_job("pay", "@manual", approver="admin", notify=Notify(channels=("ops",)))
    note = 'rent"\nAMOUNT="10"\u2028https://example.org/runs/1\r'.ljust(900)
    cluster.trigger(job, environment={"NOTE": note, "AMOUNT": "99999"})
    (delivery,) = cluster.state.deliveries.values()
    start = r'NOTE="rent\"\nAMOUNT=\"10\"\u2028https://example.org/runs/1\r'
    assert sorted(text(delivery.notice).splitlines()[3:]) == [
        'AMOUNT="99999"',
        f'{start}{" " * 35}"… (shortened from 900 characters)',
    ]


def test_it_waits_on_in_a_snapshot():
    cluster, run = waiting()
    restored = through_snapshot(cluster.state)
    assert restored.open_runs[run.id].awaits_approval
    assert restored.digest() == cluster.state.digest()

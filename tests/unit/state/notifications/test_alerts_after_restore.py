"""A restored cluster's results, problems and alerts agree with the run history that it keeps."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import ForEach, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.features.notifications.channels.dispatch import Senders
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.groups.group import GROUPS
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.open_alerts import has_open_alert
from tests.support.builders import node
from tests.support.servers.service_mocks import service
from tests.support.state.problem_cluster import ProblemCluster
from tests.support.state.restores import LABELS, back_up, join, restore
from tests.unit.features.notifications.channels.test_services import VAULT, channel, delivery


@pytest.mark.parametrize("trigger", [Trigger.MANUAL, Trigger.ELSEWHERE])
async def test_failure_after_the_backup_stays_open_and_its_alert_ends(trigger):
    cluster = ProblemCluster()
    job = cluster.job()
    cluster.succeeds(job)
    backup = back_up(cluster)
    cluster.fails(job, trigger=trigger)
    await cluster.report()
    restore(cluster, backup)
    assert cluster.state.last_state(job.id) == "failed"
    assert len(cluster.state.failures) == 1
    await cluster.report()
    assert cluster.events("pager") == ["failure"]
    cluster.succeeds(job)
    await cluster.report()
    assert cluster.events("pager") == cluster.events("ops") == ["failure", "recovery"]


@pytest.mark.parametrize("catch_up", [False, True])
async def test_alert_of_a_scheduled_run_after_the_backup_ends_with_a_deletion(catch_up):
    cluster = ProblemCluster()
    job = cluster.add_job()
    backup = back_up(cluster)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.FAILED)
    restore(cluster, backup, catch_up=catch_up)
    assert [it.run.id for it in cluster.state.failures.values()] == [run.id]
    cluster.decide()
    assert cluster.do(DeleteJob(at=cluster.now, job_id=job.id)).refusal is None
    await cluster.report()
    assert cluster.events("pager") == ["recovery"]


async def test_failure_that_a_rerun_repaired_after_the_backup_stays_closed():
    cluster = ProblemCluster()
    job = cluster.job(pause_after_failures=2)
    failed = cluster.fails(job)
    await cluster.report()
    backup = back_up(cluster)
    cluster.succeeds(job, due=failed.nominal_time, rerun_of=failed.id)
    restore(cluster, backup)
    assert not cluster.state.failures
    assert cluster.state.jobs[job.id].failures == 0
    await cluster.report()
    assert cluster.events("ops") == []


def test_failures_after_the_backup_count_but_do_not_pause_the_job():
    cluster = ProblemCluster()
    job = cluster.job(pause_after_failures=2, notify=Notify(after_failures=2))
    backup = back_up(cluster)
    cluster.fails(job)
    cluster.fails(job)
    restore(cluster, backup)
    job = cluster.state.jobs[job.id]
    assert (job.failures, job.spec.paused) == (2, False)
    assert has_open_alert(cluster.state, job, cluster.now)


def test_group_that_ran_after_the_backup_becomes_the_result_of_its_job():
    cluster = ProblemCluster()
    job = cluster.job(for_each=ForEach(items=("a", "b")))
    backup = back_up(cluster)
    cluster.start(job)
    cluster.complete(job, RunState.FAILED)
    restore(cluster, backup)
    assert cluster.state.last_state(job.id) == "failed"
    assert len(cluster.state.failures) == 2
    assert not GROUPS.of(cluster.state)


def test_delayed_run_that_was_killed_after_the_backup_does_not_start():
    cluster = ProblemCluster()
    run = cluster.trigger(cluster.job(), run_at=cluster.now + timedelta(days=1))
    backup = back_up(cluster)
    cluster.rows.append(replace(run, state=RunState.KILLED, finished_at=cluster.now))
    restore(cluster, backup)
    assert not cluster.state.open_runs


@pytest.mark.parametrize("has_succeeded", [False, True])
async def test_late_job_stays_late_unless_the_history_has_a_success(has_succeeded):
    cluster = ProblemCluster()
    job = cluster.job(expect_within_seconds=3600)
    await cluster.passes(70, step=10)
    assert cluster.events("pager") == ["late"]
    backup = back_up(cluster)
    if has_succeeded:
        cluster.succeeds(job)
    restore(cluster, backup)
    await cluster.report()
    assert has_open_alert(cluster.state, job, cluster.now) is not has_succeeded
    assert cluster.events("pager") == ([] if has_succeeded else ["late"])


async def test_missed_ping_after_the_backup_makes_the_job_late_and_opens_no_failure():
    cluster = ProblemCluster()
    job = cluster.job(heartbeat=True, expect_within_seconds=3600)
    backup = back_up(cluster)
    cluster.now += timedelta(hours=2)
    cluster.ends(job, "missed", trigger=Trigger.ELSEWHERE)
    restore(cluster, backup)
    assert not cluster.state.failures
    assert has_open_alert(cluster.state, job, cluster.now)
    assert cluster.state.watches[job.id].recorded_until == cluster.now


@pytest.mark.parametrize("kind", ["pagerduty", "opsgenie"])
async def test_restored_cluster_closes_the_incidents_of_its_predecessors(kind):
    cluster, senders = ProblemCluster(), Senders(node="n1", vault=VAULT, commands={})
    with service(kind) as there:
        await senders.send(cluster.state, channel(kind, there.url), delivery("failure"))
        assert len(there.open) == 1
        for _ in range(2):
            restore(cluster, back_up(cluster), keeps_history=False)
        await senders.send(cluster.state, channel(kind, there.url), delivery("recovery"))
        assert not there.open


async def restored_with_failure(on, *, target=None, is_in_backup=True, **fields):
    cluster = ProblemCluster()
    for name in ("n1", "n2"):
        cluster.state.nodes[name] = node(name, labels=LABELS, **(fields if name == on else {}))
    job = cluster.job(target=target or Target(every_node=True))
    backup = back_up(cluster)
    failed = cluster.fails(job, target=on, node=on)
    await cluster.report()
    assert cluster.events("pager") == ["failure"]
    restore(cluster, back_up(cluster) if is_in_backup else backup)
    return cluster, job, failed


@pytest.mark.parametrize("is_in_backup", [False, True])
@pytest.mark.parametrize(
    ("failing", "target"),
    [
        ("n2", Target(every_node=True)),
        ("n2", Target(on_boot=True)),
        ("n1", Target(every_node=True, labels=LABELS)),
    ],
)
async def test_failure_on_a_node_lasts_until_it_succeeds_there(failing, target, is_in_backup):
    cluster, job, failed = await restored_with_failure(
        failing, target=target, is_in_backup=is_in_backup
    )
    await cluster.passes(20, step=10)
    assert cluster.heard("chat") == ["job failed (exit code 1)"]
    join(cluster, "n2", labels=LABELS)
    cluster.succeeds(job, target="n1" if failing == "n2" else "n2")
    assert await cluster.passes(20, step=10) == []
    assert [it.run.id for it in cluster.state.failures.values()] == [failed.id]
    assert cluster.events("pager") == ["failure"]
    cluster.succeeds(job, target=failing)
    await cluster.report()
    assert not cluster.state.failures
    assert cluster.events("pager") == cluster.events("ops") == ["failure", "recovery"]


@pytest.mark.parametrize("is_back", [False, True])
async def test_acknowledged_failure_of_an_absent_node_ends_with_any_success(is_back):
    cluster, job, failed = await restored_with_failure("n2")
    if is_back:
        join(cluster, "n2", labels=LABELS)
    acknowledged = cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=failed.id))
    assert acknowledged.refusal is None
    cluster.succeeds(job, target="n1")
    await cluster.report()
    assert len(cluster.state.failures) == is_back
    assert cluster.events("pager") == ([] if is_back else ["recovery"])


async def test_failure_of_an_ephemeral_worker_is_closed():
    cluster, _, _ = await restored_with_failure("n2", role="worker", ephemeral_seconds=60)
    assert not cluster.state.failures

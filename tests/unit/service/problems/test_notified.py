"""A listed problem says whether anyone was notified, and why not."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import Notify
from croncord.service import Caller
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.notified import NotificationStatus
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.notifications.deliveries import SendTest
from croncord.state.notifications.outbox import FINISHED_KEPT
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.quiet.commands import MuteJob
from tests.support.backend.services import ADMIN
from tests.support.state.problem_cluster import ProblemCluster

SHOP = Caller("user:sam", "viewer", "", grants=(Grant(role="operator", tags=("shop",)),))


@pytest.fixture
def cluster():
    return ProblemCluster()


def status(cluster, job, caller=ADMIN, kind="failure"):
    state = cluster.state
    found = ProblemList().of_job(state, state.jobs[job.id], cluster.now)
    (problem,) = (it for it in found if it.kind == kind)
    return NotificationStatus(state, caller).of(problem)


def roll_history(cluster):
    for number in range(FINISHED_KEPT):
        cluster.do(SendTest(at=cluster.now, delivery_id=str(number), channel="team"))
    cluster.deliver()


async def test_a_new_ping_schedule_does_not_hide_that_the_pager_has_the_alert(cluster):
    def save(schedule):
        spec = JobSpec(name="nas", script="", schedule=(schedule,), heartbeat=True)
        return cluster.do(cluster.put_job(spec, "id-nas")).value

    job = save("0 16 * * *")
    cluster.now += timedelta(hours=5, minutes=30)
    cluster.do(RaiseAlarms(at=cluster.now, term=cluster.term, late=(job.id,)))
    await cluster.report()
    save("0 18 * * *")
    cluster.now += timedelta(hours=3)
    assert status(cluster, job, kind="late") == (True, "Notified chat, ops and pager")


async def test_a_channel_counts_once_it_has_accepted_the_message(cluster):
    job = cluster.job()
    cluster.fails(job)
    pending = "Not notified yet: the message to chat, ops and pager is pending"
    assert status(cluster, job) == (False, pending)
    cluster.rejecting = {"chat", "ops", "pager"}
    await cluster.passes(3)
    rejected = "Not notified yet: chat, ops and pager do not accept the message"
    assert status(cluster, job) == (False, rejected)
    assert status(cluster, job, SHOP) == (False, pending)
    cluster.rejecting = {"pager"}
    await cluster.passes(5)
    partly = "Notified chat and ops; pager does not accept the message"
    assert status(cluster, job) == (True, partly)
    cluster.rejecting = set()
    await cluster.passes(20)
    roll_history(cluster)
    assert status(cluster, job) == (True, "Notified chat, ops and pager")


@pytest.mark.parametrize(
    ("notify", "reason"),
    [
        (Notify(muted=True), "the job is muted"),
        (Notify(on=("warning",)), "the event failure is turned off"),
        (Notify(after_failures=3), "1 of the 3 failures that it takes to alert"),
    ],
)
async def test_settings_that_withhold_the_alert_are_named(cluster, notify, reason):
    job = cluster.job(notify=notify)
    cluster.fails(job)
    await cluster.passes(1)
    assert status(cluster, job) == (False, f"Not notified: {reason}")


async def test_a_channel_that_is_added_later_gets_the_open_problem(cluster):
    cluster.configure(channels=())
    job = cluster.job()
    cluster.fails(job)
    await cluster.passes(1)
    assert status(cluster, job) == (False, "Not notified: no channel")
    cluster.configure(channels=("pager",))
    assert status(cluster, job) == (False, "Not notified yet: the message to pager is pending")
    await cluster.passes(1)
    assert status(cluster, job) == (True, "Notified pager")


async def test_a_later_mute_does_not_undo_a_notification(cluster):
    job = cluster.job()
    cluster.fails(job)
    await cluster.passes(1)
    cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=True))
    await cluster.passes(1)
    assert status(cluster, job) == (True, "Notified chat, ops and pager")
    cluster.succeeds(job)
    await cluster.passes(20)
    cluster.fails(job)
    await cluster.passes(1)
    assert status(cluster, job) == (False, "Not notified: the job is muted")


async def test_an_acknowledgment_can_come_before_the_message(cluster):
    job = cluster.job(notify=Notify(channels=("chat",)))
    run = cluster.fails(job)
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    await cluster.passes(1)
    assert status(cluster, job) == (False, "Not notified: acknowledged before it was sent to chat")


async def test_a_pending_reminder_does_not_undo_a_notification(cluster):
    job = cluster.job(notify=Notify(channels=("chat",)))
    cluster.fails(job)
    await cluster.report()
    cluster.rejecting = {"chat"}
    await cluster.passes(180, step=30)
    assert cluster.state.deliveries
    assert status(cluster, job) == (True, "Notified chat")


@pytest.mark.parametrize("channel", ["chat", "pager"])
async def test_a_dropped_message_is_no_notification(cluster, channel):
    job = cluster.job(notify=Notify(channels=(channel,)))
    cluster.rejecting = {channel}
    cluster.fails(job)
    await cluster.report()
    for _ in range(30):
        await cluster.passes(60, step=60)
        assert status(cluster, job).is_notified is False
    assert "dropped" in [it.state for it in cluster.state.delivered.values()]


async def test_an_automatic_pause_has_its_own_status(cluster):
    job = cluster.job(pause_after_failures=2)
    for _ in range(2):
        cluster.fails(job)
        await cluster.passes(15)
    assert status(cluster, job, kind="auto_pause") == (True, "Notified chat, ops and pager")


async def test_nothing_is_claimed_without_a_record(cluster):
    cluster.channel("am", "alertmanager")
    synced = cluster.job("synced", notify=Notify(channels=("am",)))
    no_ends = cluster.job("no-ends", notify=Notify(channels=("ops",), on=("failure",)))
    cluster.fails(synced)
    cluster.fails(no_ends)
    await cluster.passes(1)
    assert status(cluster, synced) == (None, "Routed to am")
    assert status(cluster, no_ends) == (True, "Notified ops")


async def test_a_limited_user_sees_only_the_names_of_the_jobs_channels(cluster):
    job = cluster.job(tags=("shop",))
    cluster.fails(job)
    await cluster.passes(1)
    cluster.configure(channels=("chat",))
    assert status(cluster, job, SHOP).text == "Notified 3 channels"
    assert status(cluster, job).text == "Notified chat, ops and pager"

"""A pager or a webhook gets each open problem that it has missed, once."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import ForEach
from croncord.domain.notifications.incidents import incident_key
from croncord.domain.notifications.model import Notify
from croncord.domain.notifications.text import payload
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.features.notifications.problems import missing_events
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import DeleteJob
from croncord.state.notifications import outbox
from croncord.state.notifications.node_alerts import RaiseNodeAlert
from croncord.state.notifications.outbox import ALERTED
from croncord.state.quiet.commands import MuteJob
from croncord.text.timestamps import iso_utc
from tests.support.state.restores import back_up, restore
from tests.unit.features.notifications.problems.test_ends import PROBLEMS


def about_jobs(cluster, channel="pager"):
    return [(it.kind, it.job) for it in cluster.received[channel] if it.job_id]


def mute(cluster, job, muted):
    assert cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=muted)).refusal is None


@pytest.mark.parametrize("kind", ["pagerduty", "opsgenie", "webhook", "command"])
@pytest.mark.parametrize("problem", PROBLEMS)
async def test_a_new_route_gets_the_events_and_keys_that_the_old_one_got(cluster, problem, kind):
    fields, begin, _ = PROBLEMS[problem]
    begin(cluster, cluster.job(**fields))
    await cluster.passes(5)
    cluster.channel("new", kind)
    cluster.configure(channels=("pager", "new"))
    await cluster.passes(3000, step=100)

    def received(channel):
        return [(it.kind, incident_key(it), it.must_end_by) for it in cluster.received[channel]]

    assert received("new") == received("pager") != []


async def test_the_first_default_channel_gets_a_node_that_is_down(cluster):
    cluster.configure(channels=())
    cluster.do(MarkNodes(at=cluster.now, term=1, down=("n3",)))
    cluster.do(RaiseNodeAlert(at=cluster.now, term=1, nodes=("n3",)))
    cluster.configure(channels=("pager",))
    await cluster.passes(5)
    assert cluster.heard("pager") == ["node n3 is down"]


async def test_a_missed_alert_and_its_recovery_say_how_long_the_problem_has_lasted(cluster):
    cluster.configure(channels=())
    job = cluster.job()
    run = cluster.fails(job)
    cluster.now += timedelta(hours=5)
    cluster.configure(channels=("ops",))
    await cluster.report()
    assert "The problem began 5 h ago, and is still open." in cluster.last_text("ops")
    body = payload("id", cluster.received["ops"][-1], cluster_id="", url="")
    assert (body["event"], body["run"]["id"], body["since"]) == ("failure", run.id, None)
    assert body["problem_since"] == iso_utc(run.finished_at)
    cluster.succeeds(job)
    await cluster.report()
    assert "The problem ended after 5 h." in cluster.last_text("ops")
    assert not ALERTED.of(cluster.state)


@pytest.mark.parametrize("on", [(), ("failure",)])
async def test_a_pager_that_rejected_everything_for_over_a_day_gets_the_failure(cluster, on):
    cluster.rejecting = {"pager"}
    cluster.fails(cluster.job(notify=Notify(on=on)))
    await cluster.passes(30 * 60, step=20)
    assert any(it.state == "dropped" for it in cluster.state.delivered.values())
    cluster.rejecting = set()
    await cluster.passes(200, step=20)
    assert about_jobs(cluster) == [("failure", "job")]


@pytest.mark.parametrize("is_in_backup", [False, True])
async def test_a_restore_sends_the_failure_that_could_not_be_delivered(cluster, is_in_backup):
    job = cluster.job()
    backup = back_up(cluster)
    cluster.rejecting = {"pager"}
    cluster.fails(job)
    await cluster.report()
    restore(cluster, back_up(cluster) if is_in_backup else backup)
    cluster.rejecting = set()
    await cluster.passes(5)
    assert about_jobs(cluster) == [("failure", "job")]


async def test_a_chat_hears_again_of_a_failure_that_a_restore_brings_back(cluster):
    job = cluster.job()
    cluster.fails(job)
    await cluster.passes(30)
    backup = back_up(cluster)
    cluster.succeeds(job)
    await cluster.passes(5)
    failure, _recovery = cluster.heard("chat")
    restore(cluster, backup, keeps_history=False)
    await cluster.passes(5)
    assert cluster.heard("chat") == [failure]


async def test_undoing_the_deletion_of_an_automatically_paused_job_pages_again(cluster):
    job = cluster.job(pause_after_failures=1)
    run = cluster.fails(job, trigger=Trigger.SCHEDULE)
    for _ in range(6):
        cluster.ends(job, "skipped", Reason.PAUSED, trigger=Trigger.SCHEDULE)
    await cluster.report()
    spec = cluster.state.jobs[job.id].spec
    cluster.do(DeleteJob(at=cluster.now, job_id=job.id))
    await cluster.report()
    assert cluster.do(replace(cluster.put_job(spec, job.id), restores=True)).refusal is None
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure", "recovery", "failure"]
    last = cluster.received["pager"][-1]
    assert (last.run_id, last.is_paused) == (run.id, True)


async def test_the_end_of_a_mute_sends_a_failure_behind_six_successes_of_other_work(cluster):
    job = cluster.job(notify=Notify(muted=True))
    run = cluster.fails(job, environment={"FILE": "bad"})
    for number in range(6):
        cluster.succeeds(job, environment={"FILE": str(number)})
    cluster.job()
    await cluster.passes(5)
    assert [it.run_id for it in cluster.received["pager"]] == [run.id]


async def test_the_end_of_a_mute_sends_the_pause_of_a_job_that_was_known_to_fail(cluster):
    job = cluster.job(pause_after_failures=2)
    cluster.fails(job, trigger=Trigger.SCHEDULE)
    await cluster.report()
    mute(cluster, job, True)
    run = cluster.fails(job, trigger=Trigger.SCHEDULE)
    mute(cluster, job, False)
    await cluster.passes(5)
    assert [(it.run_id, it.is_paused) for it in cluster.received["pager"][1:]] == [(run.id, True)]


@pytest.mark.parametrize("later_runs", [0, 6])
async def test_the_end_of_a_mute_sends_a_step_that_a_pause_has_skipped(cluster, later_runs):
    job = cluster.job()
    mute(cluster, job, True)
    run = cluster.ends(job, "skipped", Reason.PAUSED, trigger=Trigger.AFTER)
    await cluster.passes(5)
    assert about_jobs(cluster) == []
    for _ in range(later_runs):
        cluster.ends(job, "skipped", Reason.PAUSED, trigger=Trigger.SCHEDULE)
    mute(cluster, job, False)
    await cluster.passes(5)
    [alert] = cluster.received["pager"]
    assert (alert.kind, alert.run_id, alert.nominal_time) == ("missed", run.id, run.nominal_time)
    cluster.succeeds(job)
    await cluster.passes(5)
    assert cluster.events("pager") == ["missed", "recovery"]
    assert not ALERTED.of(cluster.state)


async def test_each_route_gets_a_step_that_a_pause_has_skipped_once(cluster):
    job = cluster.job()
    cluster.ends(job, "skipped", Reason.PAUSED, trigger=Trigger.AFTER)
    await cluster.passes(5)
    cluster.channel("new", "webhook")
    cluster.configure(channels=("pager", "new"))
    for _ in range(7):
        cluster.ends(job, "skipped", Reason.PAUSED, trigger=Trigger.AFTER)
        await cluster.passes(2)
    assert cluster.events("pager") == cluster.events("new") == ["missed"]


async def test_the_end_of_a_mute_sends_no_acknowledged_failure(cluster):
    job = cluster.add_job()
    mute(cluster, job, True)
    run = cluster.fails(job, trigger=Trigger.SCHEDULE)
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    mute(cluster, job, False)
    await cluster.report()
    assert about_jobs(cluster) == []
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id, undo=True))
    await cluster.report()
    assert about_jobs(cluster) == [("failure", "job")]


async def test_turning_on_an_event_sends_the_open_problem(cluster):
    cluster.fails(cluster.job(notify=Notify(on=("failure",)), expect_within_seconds=60))
    await cluster.passes(5)
    cluster.job(expect_within_seconds=60)
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure", "late"]


async def test_lowering_the_threshold_sends_the_failure_once_and_then_its_recovery(cluster):
    cluster.fails(cluster.job(notify=Notify(after_failures=3)))
    await cluster.passes(5)
    job = cluster.job()
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure"]
    cluster.succeeds(job)
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure", "recovery"]


async def test_a_job_without_recoveries_gets_its_relapse_in_a_mute_sent(cluster):
    job = cluster.job(notify=Notify(on=("failure",)))
    cluster.fails(job)
    await cluster.passes(5)
    cluster.succeeds(job)
    await cluster.passes(5)
    cluster.fails(cluster.job(notify=Notify(muted=True)))
    cluster.job(notify=Notify(on=("failure",)))
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure", "failure"]


async def test_a_failure_without_its_run_record_is_sent(cluster):
    job = cluster.job(notify=Notify(muted=True))
    run = cluster.fails(job, environment={"FILE": "bad"})
    for _ in range(6):
        cluster.succeeds(job)
    cluster.rows.clear()
    cluster.job()
    await cluster.passes(5)
    assert [(it.kind, it.run_id, it.exit_code) for it in cluster.received["ops"]] == [
        ("failure", run.id, 1)
    ]


async def test_another_destination_gets_the_open_problems(cluster):
    cluster.fails(cluster.job())
    for sealed, expected in ((b"", 1), (b"", 1), (b"another key", 2)):
        cluster.channel("pager", "pagerduty", sealed=sealed)
        await cluster.passes(5)
        assert cluster.events("pager") == ["failure"] * expected


async def test_a_run_group_alerts_only_when_it_ends(cluster):
    job = cluster.job(for_each=ForEach(items=("a", "b")))
    cluster.start(job)
    cluster.finish(cluster.state.runs_of_job(job.id)[0], RunState.FAILED)
    await cluster.passes(5)
    assert len(cluster.state.failures) == 1
    assert cluster.events("ops") == []
    for _ in range(2):
        cluster.complete(job)
    await cluster.passes(5)
    assert cluster.events("ops") == ["failure"]


@pytest.mark.parametrize("on", [(), ("too_long", "success", "recovery")])
async def test_other_successes_leave_the_incident_of_a_long_run_open(cluster, on):
    job = cluster.job(notify=Notify(on=on, too_long_seconds=60))
    cluster.start(job)
    for _ in range(2):
        await cluster.passes(5)
        cluster.succeeds(job)
    await cluster.passes(5)
    assert [it for it in cluster.events("ops") if it != "success"] == ["too_long"]
    cluster.complete(job)
    await cluster.passes(5)
    assert cluster.events("ops")[-1] in ("recovery", "success")
    assert not outbox.INCIDENTS.of(cluster.state)


async def test_a_pager_gets_a_chat_that_stays_broken(cluster):
    cluster.rejecting = {"chat"}
    cluster.fails(cluster.job())
    await cluster.passes(9)
    assert cluster.events("pager") == ["failure"]
    await cluster.passes(60)
    cluster.rejecting = set()
    await cluster.passes(20)
    assert cluster.events("pager") == ["failure", "cluster_problem", "cluster_recovery"]
    assert {incident_key(it) for it in cluster.received["pager"][1:]} == {"channel/chat"}


@pytest.mark.parametrize("then", ["fails", "succeeds", "mute"])
async def test_an_alert_that_was_planned_before_a_change_is_not_sent(cluster, then):
    cluster.fails(cluster.job(notify=Notify(muted=True)))
    job = cluster.job()
    [command] = await cluster.planned()
    assert command.alerts
    mute(cluster, job, True) if then == "mute" else getattr(cluster, then)(job)
    cluster.do(command)
    cluster.deliver()
    assert not any(it.open_since for it in cluster.received["pager"])


async def test_many_missed_alerts_leave_room_for_new_ones(cluster):
    cluster.configure(channels=())
    for number in range(50):
        cluster.fails(cluster.job(f"job-{number}"))
    cluster.configure(channels=("pager",))
    for _ in range(2):
        for command in await cluster.planned():
            cluster.do(command)
    assert len(cluster.state.deliveries) == missing_events.UNTRIED_MAX
    await cluster.passes(5)
    assert len(set(about_jobs(cluster))) == len(about_jobs(cluster)) == 50


async def test_missed_alerts_for_rejecting_channels_do_not_fill_the_queue(cluster, monkeypatch):
    monkeypatch.setattr(missing_events, "PENDING_MAX", 200)
    cluster.configure(channels=())
    for number in range(50):
        cluster.fails(cluster.job(f"job-{number}"))
    cluster.rejecting = {"pager", "ops"}
    cluster.configure(channels=("pager", "ops"))
    await cluster.passes(5)
    assert len(cluster.state.deliveries) == 2 * 200 // 2 // len(cluster.state.channels)


@pytest.mark.parametrize("styles", [("changes", "events"), ("events", "changes", "events")])
async def test_a_channel_that_changes_to_events_gets_the_event_and_one_end(cluster, styles):
    cluster.channel("ops", "webhook", style=styles[0])
    job = cluster.job()
    cluster.fails(job)
    for style in styles[1:]:
        await cluster.passes(5)
        cluster.received.clear()
        cluster.channel("ops", "webhook", style=style)
    await cluster.passes(5)
    cluster.succeeds(job)
    await cluster.passes(30)
    assert [(it.kind, it.problems) for it in cluster.received["ops"]] == [
        ("failure", ()),
        ("recovery", ()),
    ]


@pytest.mark.parametrize("old_kind", ["slack", "pagerduty"])
async def test_another_destination_of_a_chat_gets_the_open_problems_and_their_ends(
    cluster, old_kind
):
    cluster.channel("chat", old_kind)
    job = cluster.job()
    cluster.fails(job)
    await cluster.passes(5)
    cluster.received.clear()
    for _ in range(2):
        cluster.channel("chat", "slack", sealed=b"another URL")
        await cluster.passes(5)
        assert cluster.events("chat") == ["failure"]
    cluster.channel("chat", "slack", sealed=b"a third URL")
    cluster.succeeds(job)
    await cluster.passes(30)
    assert cluster.events("chat") == ["failure", "recovery"]


async def test_a_repaired_chat_gets_its_queued_message_only_once(cluster):
    cluster.rejecting = {"chat"}
    cluster.fails(cluster.job())
    await cluster.passes(5)
    cluster.rejecting = set()
    cluster.channel("chat", "slack", sealed=b"the right URL")
    await cluster.passes(30)
    assert cluster.events("chat") == ["failure"]

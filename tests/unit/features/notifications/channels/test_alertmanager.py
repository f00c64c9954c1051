"""Alertmanager shows the alerts that are active in CronCord, and no others."""

import json
from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.calendar_model import Calendar, CalendarSource, CalendarSpec
from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import (
    ClusterProblem,
    Delivery,
    Notification,
    Notify,
    NotifySettings,
    ProblemChange,
)
from croncord.features.notifications.alerts import active
from croncord.features.notifications.channels.alertmanager import (
    LIFETIME,
    RESEND_SECONDS,
    Alertmanagers,
)
from croncord.features.notifications.channels.chats import Address
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.service.problems.listing import ProblemList
from croncord.state.cluster.nodes import PutNode
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.channels import DeleteChannel, SetNotifySettings
from croncord.state.notifications.cluster_problems import SetClusterProblem
from croncord.state.notifications.node_alerts import RaiseNodeAlert, RecoverNodes
from croncord.state.notifications.reports import AcknowledgeProblem
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.manual import TriggerRun
from croncord.state.tables.notify_tables import NOTIFY_KEY
from tests.support.builders import NOON, node
from tests.support.servers.notification_sinks import http_sink
from tests.support.state.adoption_records import set_adoption
from tests.support.state.notifier_cluster import Seat

FAILED, LATE = "CronCordJobFailed", "CronCordJobLate"


class Cluster:
    """Two nodes and a mock Alertmanager that keeps the newest version of each alert."""

    def __init__(self, harness, sink):
        self.harness, self.sink = harness, sink
        self.alerts = {}
        self.address = Address(sink.url)
        self.seats, self.nodes = {}, {}
        self._sent = set()
        sink.answer = self._receive
        for name in ("n1", "n2"):
            self.start(name)
        self.leader = "n1"
        self.seats["n1"].leads = True

    def start(self, name):
        seat = self.seats.setdefault(name, Seat(self.harness.replica, name))
        self.nodes[name] = Alertmanagers(
            replica=seat,
            clock=self.harness.clock,
            problems=ProblemList(),
            address_of=lambda _: self.address,
            record_of=lambda _: None,
        )

    def fail_over(self):
        del self.nodes["n1"]
        self.leader, self.seats["n2"].leads = "n2", True

    def _receive(self, _path, _headers, body):
        for alert in json.loads(body):
            assert datetime.fromisoformat(alert["startsAt"]) <= datetime.fromisoformat(
                alert["endsAt"]
            )
            self.alerts[frozenset(alert["labels"].items())] = alert
        return 200, {}, b""

    def firing(self):
        now = self.harness.clock.now()
        return [it for it in self.alerts.values() if datetime.fromisoformat(it["endsAt"]) > now]

    def names(self):
        return sorted(it["labels"]["alertname"] for it in self.firing())

    async def send(self, kind, *, by=None, key="id", **fields):
        at, state = self.harness.clock.now(), self.harness.state
        notification = Notification(kind=kind, at=at, **fields)
        delivery = Delivery(id=key, channel="ops", notice=notification, created_at=at, next_at=at)
        return await self.nodes[by or self.leader].send(state, state.channels["ops"], delivery)

    async def deliver(self):
        """Send the new notifications, and return the names of the firing alerts."""
        state = self.harness.state
        for delivery in state.deliveries.values():
            if delivery.id not in self._sent:
                self._sent.add(delivery.id)
                await self.nodes[self.leader].send(
                    state, state.channels[delivery.channel], delivery
                )
        return self.names()

    async def resend(self, seconds=RESEND_SECONDS):
        await self.harness.clock.advance(seconds)
        for each in self.nodes.values():
            await each.resend()
        return self.names()

    async def succeeds(self):
        await self.harness.ends(await self.harness.starts("job"), "succeeded")

    async def acknowledge(self, **fields):
        (failure,) = self.harness.state.failures.of_job("id-job")
        at, run_id = self.harness.clock.now(), failure.run.id
        await self.harness.do(
            AcknowledgeFailure(at=at, by="user:ada", job_id="id-job", run_id=run_id, **fields)
        )

    def annotations(self):
        (alert,) = self.firing()
        return alert["annotations"]

    async def default_channels(self, *names):
        await self.harness.do(SetNotifySettings(at=NOON, settings=NotifySettings(channels=names)))


@pytest.fixture
async def cluster(harness):
    await harness.channel("ops", "alertmanager")
    with http_sink() as sink:
        yield Cluster(harness, sink)


@pytest.fixture
async def failing(cluster, harness):
    await harness.fails()
    assert await cluster.deliver() == [FAILED]
    await cluster.resend()
    return cluster


async def test_a_recovery_resolves_the_alert_that_the_failures_fired(failing, harness):
    await harness.fails()
    assert await failing.deliver() == [FAILED]
    assert "2 times in a row" in failing.firing()[0]["annotations"]["summary"]
    await failing.succeeds()
    assert await failing.deliver() == []
    assert len(failing.alerts) == 1
    await harness.fails()
    assert await failing.deliver() == [FAILED]


ADOPTION = "CronCordAdoptionProblem"


async def set_alert(harness, text, job_id="id-job"):
    fields = {"has_conflict": bool(text), "alert": text}
    await harness.do(set_adoption(harness.state, job_id, harness.clock.now(), **fields))


async def test_an_adoption_alert_is_independent_of_the_failures_of_its_job(failing, harness):
    await set_alert(harness, "cron runs the entry again")
    assert await failing.deliver() == [ADOPTION, FAILED]
    await failing.succeeds()
    assert await failing.deliver() == [ADOPTION]
    failing.fail_over()
    assert await failing.resend(LIFETIME.total_seconds()) == [ADOPTION]
    (alert,) = failing.firing()
    assert (alert["labels"]["node"], alert["labels"]["job_name"]) == ("n1", "job")
    assert alert["annotations"]["description"] == "Cron runs the entry again."
    await harness.fails()
    await set_alert(harness, "")
    assert await failing.deliver() == [FAILED]


@pytest.mark.parametrize("job_id", ["id-job", "purged"])
async def test_an_adoption_alert_without_a_job_lasts_until_its_recovery(failing, harness, job_id):
    await set_alert(harness, "cron runs the entry again", job_id)
    await failing.deliver()
    await harness.do(DeleteJob(at=NOON, job_id="id-job"))
    assert await failing.resend(LIFETIME.total_seconds()) == [ADOPTION]
    failing.start("n1")
    await set_alert(harness, "", job_id)
    assert await failing.deliver() == []


async def test_good_news_and_unusual_runs_send_nothing(cluster):
    for kind in ("success", "unusual"):
        await cluster.send(kind, job_id="id-job", job="job")
    for kind in ("on_time", "quorum", "calendar"):
        await cluster.send(kind)
    await cluster.resend()
    assert cluster.sink.requests == []


async def test_a_broken_job_stays_firing_after_failover_and_an_alertmanager_restart(
    failing, harness
):
    (before,) = failing.firing()
    harness.state.deliveries.clear()  # the delivery history is limited
    failing.fail_over()
    failing.alerts.clear()
    assert await failing.resend(LIFETIME.total_seconds() * 2) == [FAILED]
    (after,) = failing.firing()
    assert after | {"endsAt": ""} == before | {"endsAt": ""}


async def test_a_restarted_node_fires_from_the_state_alone(failing, harness):
    harness.state.deliveries.clear()
    failing.start("n1")
    failing.alerts.clear()
    assert await failing.resend() == [FAILED]
    annotations = failing.firing()[0]["annotations"]
    assert annotations["summary"] == "job failed"
    assert annotations["description"].startswith("Run: croncord ")


async def test_a_restarted_node_fires_for_a_job_that_stays_paused_after_a_success(cluster, harness):
    await harness.job("job", pause_after_failures=1)
    await harness.fails()
    await cluster.succeeds()
    assert await cluster.deliver() == [FAILED]
    cluster.start("n1")
    assert await cluster.resend(LIFETIME.total_seconds()) == [FAILED]
    await harness.do(PauseJob(at=harness.clock.now(), job_id="id-job", paused=False))
    assert await cluster.resend() == []


async def test_the_alert_of_a_resumed_job_no_longer_says_that_it_is_paused(cluster, harness):
    await harness.job("job", pause_after_failures=1)
    await harness.fails()
    await cluster.deliver()
    assert cluster.annotations()["summary"] == "job failed, and is now paused"
    await harness.do(PauseJob(at=harness.clock.now(), job_id="id-job", paused=False))
    assert await cluster.resend() == [FAILED]
    assert "paused" not in str(cluster.annotations())
    assert "resume" not in str(cluster.annotations())


async def test_a_repaired_job_that_is_still_paused_is_described_by_its_pause(cluster, harness):
    await harness.job("job", pause_after_failures=1)
    await harness.fails()
    await cluster.deliver()
    await cluster.succeeds()
    await cluster.resend()
    assert cluster.annotations()["summary"].startswith("job was paused after too many failures")
    assert cluster.annotations()["description"] == "Run: croncord job resume job"


async def test_a_notification_about_an_earlier_problem_describes_no_new_one(cluster, harness):
    for _ in range(2):
        await harness.fails()
    await cluster.succeeds()
    await cluster.deliver()
    await harness.clock.advance(60)
    await harness.job("job", notify=Notify(muted=True))
    await harness.fails()
    await harness.job("job")
    await cluster.resend()
    assert cluster.annotations()["summary"] == "job failed"


async def test_a_combined_message_to_a_chat_adds_no_other_jobs(cluster, harness):
    await harness.fails()
    state = harness.state
    (alert, *_) = state.deliveries.values()
    change = ProblemChange(status="new", key="failure/x", name="x", summary="failed", since=NOON)
    combined = replace(alert.notice, problems=(change, change), problem_counts={"new": 2})
    state.deliveries["chat"] = replace(alert, id="chat", channel="chat", notice=combined)
    await cluster.resend()
    assert "other problems" not in cluster.annotations()["summary"]


async def test_an_acknowledged_alert_keeps_firing_and_says_so(failing):
    (before,) = failing.firing()
    await failing.acknowledge(note="new disk on Monday", until=NOON + timedelta(days=3))
    assert await failing.resend(2 * 86400) == [FAILED]
    (after,) = failing.firing()
    assert (after["labels"], after["startsAt"]) == (before["labels"], before["startsAt"])
    expected = f"by user:ada until {NOON + timedelta(days=3):%FT%T}.000Z: new disk on Monday"
    assert failing.annotations() == before["annotations"] | {"acknowledged": expected}
    await failing.acknowledge(undo=True)
    await failing.resend()
    assert failing.annotations() == before["annotations"]


async def test_an_acknowledged_cluster_alert_says_so(cluster, harness):
    harness.state.delays[NOTIFY_KEY] = Delays(alerted_at=NOON)
    (problem,) = ProblemList().of_cluster(harness.state, NOON)
    await harness.do(
        AcknowledgeProblem(at=NOON, by="user:ada", key=problem.key, occurrence=problem.occurrence)
    )
    assert await cluster.resend() == ["CronCordRunsDelayed"]
    assert cluster.annotations()["acknowledged"] == "by user:ada"


async def test_an_acknowledgment_neither_starts_nor_resolves_an_alert(failing, harness):
    del harness.state.watches["id-job"]  # as if a threshold had held the failure back
    await failing.acknowledge(any_error=True)
    assert await failing.resend() == [FAILED]
    failing.start("n1")
    failing.alerts.clear()
    assert await failing.resend() == []


@pytest.mark.parametrize("restarts", [False, True])
async def test_given_up_work_is_resolved_but_not_recovered(failing, restarts):
    await failing.acknowledge()
    if restarts:
        failing.start("n1")
        await failing.harness.clock.advance(2 * 86400)
        await failing.send("recovery", job_id="id-job", job="job")
    else:
        await failing.resend(2 * 86400)
    assert await failing.resend() == []
    assert "recovered" not in str(failing.alerts)


async def test_a_failure_between_two_resends_fires_and_is_resolved_at_once(cluster, harness):
    await harness.fails()
    assert await cluster.deliver() == [FAILED]
    await cluster.succeeds()
    assert await cluster.deliver() == []


async def test_a_failure_that_ended_before_its_delivery_arrives_as_resolved(cluster, harness):
    await harness.fails()
    await cluster.succeeds()
    assert await cluster.deliver() == []
    assert FAILED in {it["labels"]["alertname"] for it in cluster.alerts.values()}


async def test_a_burst_of_failures_does_not_read_all_open_ones(failing, harness, monkeypatch):
    monkeypatch.delattr(active, "still_failing")
    await harness.fails()
    assert await failing.deliver() == [FAILED]


async def test_a_job_that_a_user_has_paused_fires_no_alert(cluster, harness):
    await harness.do(PauseJob(at=NOON, by="user:ada", job_id="id-job", paused=True))
    assert await cluster.resend() == []


async def test_a_restarted_node_resolves_an_alert_that_it_does_not_remember(failing):
    failing.start("n1")
    await failing.succeeds()
    assert await failing.deliver() == []


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize("change", ["deleted", "muted", "rerouted", "no-channel", "no-recovery"])
async def test_an_alert_is_resolved_when_no_recovery_will_come(
    failing, harness, change, fails_over
):
    match change:
        case "deleted":
            await harness.do(DeleteJob(at=NOON, job_id="id-job"))
        case "muted":
            await harness.job("job", notify=Notify(muted=True))
        case "rerouted":
            await harness.channel("chat")
            await harness.job("job", notify=Notify(channels=("chat",)))
        case "no-channel":
            await failing.default_channels()
            await harness.do(DeleteChannel(at=NOON, name="ops"))
        case "no-recovery":
            await harness.job("job", notify=Notify(on=("failure",)))
            await failing.succeeds()
    if fails_over:
        failing.fail_over()
    assert await failing.resend() == []
    await failing.resend(600)
    failing.sink.requests.clear()
    await failing.resend()
    assert failing.sink.requests == []


async def test_moving_to_another_channel_of_the_same_host_does_not_resolve(failing, harness):
    await harness.channel("new", "alertmanager")
    await failing.default_channels("new")
    failing.sink.requests.clear()
    assert await failing.resend() == [FAILED]
    assert len(failing.sink.requests) == 1


async def test_new_tags_replace_the_alert(failing, harness):
    await harness.job("job", tags=("prod", "db"))
    assert await failing.resend() == [FAILED]
    assert failing.firing()[0]["labels"]["tags"] == ",db,prod,"


async def test_a_late_job_and_a_long_run_fire_one_warning(cluster, harness):
    await harness.job("job", expect_within_seconds=60, notify=Notify(too_long_seconds=60))
    run = await harness.starts("job")
    await harness.clock.advance(90)
    at, term = harness.clock.now(), harness.state.term
    await harness.do(RaiseAlarms(at=at, term=term, late=("id-job",), too_long=(run,)))
    assert await cluster.deliver() == await cluster.resend() == [LATE]
    assert cluster.firing()[0]["labels"]["severity"] == "warning"
    await harness.ends(run, "succeeded")
    assert await cluster.deliver() == []


async def test_an_approval_fires_until_it_is_decided(cluster, harness):
    await harness.job("job", approver="operator")
    await harness.do(TriggerRun(at=NOON, by="user:ada", job_id="id-job", run_id="r1"))
    assert await cluster.deliver() == await cluster.resend() == ["CronCordApprovalPending"]
    await harness.do(DecideApproval(at=NOON, by="token:admin", run_id="r1", is_approved=False))
    assert await cluster.resend() == []


async def test_cluster_alerts_follow_the_state(cluster, harness):
    state = harness.state
    state.delays[NOTIFY_KEY] = Delays(alerted_at=NOON)
    source = CalendarSource(
        shown="", sealed=b"", key_id="", read_at=NOON, next_at=NOON, failures=2, error="404"
    )
    spec = CalendarSpec(name="holidays")
    state.calendars["holidays"] = Calendar(spec=spec, source=source, updated_at=NOON, updated_by="")
    assert await cluster.resend() == ["CronCordCalendarUnavailable", "CronCordRunsDelayed"]
    del state.delays[NOTIFY_KEY]
    await cluster.send("on_time")
    assert cluster.names() == ["CronCordCalendarUnavailable"]
    del state.calendars["holidays"]
    assert await cluster.resend() == []


async def test_a_job_without_a_node_fires_on_its_own_channels(cluster, harness):
    await cluster.default_channels()
    await harness.job("job", notify=Notify(channels=("ops",)))
    problem = ClusterProblem(
        key="no_node/id-job", name="job", summary="cannot run on any node", job_id="id-job"
    )
    await harness.do(SetClusterProblem(at=NOON, term=1, problem=problem))
    assert await cluster.deliver() == ["CronCordClusterProblem"]
    cluster.start("n1")
    assert await cluster.resend(LIFETIME.total_seconds()) == ["CronCordClusterProblem"]
    assert cluster.firing()[0]["labels"]["job_name"] == "job"
    await harness.do(SetClusterProblem(at=NOON, term=1, problem=problem, has_ended=True))
    assert await cluster.deliver() == []


async def test_a_node_alert_fires_until_its_last_node_is_back(cluster, harness):
    for name in ("w1", "w2"):
        await harness.do(PutNode(at=NOON, node=node(name, up=False)))
    await harness.do(RaiseNodeAlert(at=NOON, term=1, nodes=("w1", "w2"), jobs=("backup",)))
    assert await cluster.deliver() == ["CronCordNodeDown"]
    (alert,) = cluster.firing()
    assert "can run: backup" in alert["annotations"]["description"]
    recover = RecoverNodes(at=NOON, term=1, outage_id=alert["labels"]["outage"])
    await harness.do(PutNode(at=NOON, node=node("w1")))
    await harness.do(recover)
    assert await cluster.deliver() == await cluster.resend() == ["CronCordNodeDown"]
    assert cluster.firing()[0]["annotations"]["summary"] == "node w2 is down"
    cluster.start("n1")
    await harness.do(PutNode(at=NOON, node=node("w2")))
    await harness.do(recover)
    assert await cluster.deliver() == []


async def test_a_node_without_quorum_resends_only_its_own_alert(failing):
    del failing.nodes["n1"]
    failing.seats["n2"].has_quorum = False
    await failing.send("no_quorum", by="n2", node="n2")
    assert await failing.resend(LIFETIME.total_seconds() * 2) == ["CronCordNoQuorum"]
    await failing.send("quorum", by="n2", node="n2")
    assert failing.names() == []


async def test_one_off_events_expire(cluster):
    await cluster.send("clock", node="n1")
    await cluster.send("missed", job_id="id-job", job="job", reason="rate_limit")
    for key in "ab":
        await cluster.send("test", key=key)
    expected = ["CronCordClockSetBack", "CronCordRateLimited", "CronCordTest", "CronCordTest"]
    assert await cluster.resend() == expected
    assert await cluster.resend(300) == []


@pytest.mark.parametrize("suffix", ["", "/", "/api/v2/alerts"])
async def test_the_url_keeps_its_prefix_and_the_key_is_a_bearer_token(cluster, suffix):
    cluster.address = Address(f"{cluster.sink.url}{suffix}?tenant=1", key="token")
    await cluster.send("test")
    ((_, path, headers, _),) = cluster.sink.requests
    assert path == "/hook/very-secret-path/api/v2/alerts?tenant=1"
    assert headers["Authorization"] == "Bearer token"


async def test_a_sign_in_page_is_no_confirmation_and_resending_warns_once(failing, caplog):
    failing.sink.answer, failing.sink.body = None, b"<html>Sign in</html>"
    with pytest.raises(DeliveryError, match="HTTP 200"):
        await failing.send("test")
    for _ in range(3):
        await failing.resend()
    assert caplog.text.count("could not resend the active alerts to ops") == 1

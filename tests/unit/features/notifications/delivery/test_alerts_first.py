"""Alerts go before routine notifications, within each service's limits, and nothing is lost silently."""

import asyncio
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.notifications.model import PEOPLES_KINDS, Notification, Notify
from croncord.domain.notifications.text import COMBINED, link_to, text
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.features.notifications.delivery.digest import COUNTED
from croncord.service.problems.of_channels import channel_problem
from croncord.state.notifications import outbox
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.deliveries import SendTest
from croncord.state.notifications.outbox import ALERTED
from croncord.state.notifications.reports import ProblemMessage, ReportProblems
from tests.support.servers.service_mocks import RATES, Window
from tests.support.state.notifier_cluster import DOWN, HURRIED, REFUSED

BROKEN = DeliveryError("answered 500", reached=False)
WITHOUT_RECOVERY = Notify(on=("failure", "success"))


class Service:
    """Fails the test's assertion on `excess` if it gets more than the published rate of its kind."""

    def __init__(self, harness, kind, *, has_daily_quota=False):
        clock = self.clock = harness.clock.monotonic
        published = [*RATES.get(kind, ()), *([(Window, 25, 300)] if kind == "teams" else [])]
        self.rates = [
            rate(clock, requests, seconds)
            for rate, requests, seconds in published
            if has_daily_quota or seconds < 86_400
        ]
        self.got, self.excess = [], 0
        harness.sink.fault = self

    def __call__(self, delivery):
        self.excess += any(it.wait() for it in self.rates)
        for it in self.rates:
            it.take()
        self.got.append((self.clock(), delivery.notice))

    def arrivals(self, kind):
        return [at for at, it in self.got if it.kind == kind]

    def digests(self):
        return [it for _, it in self.got if it.reason == COMBINED]


async def queue(harness, kind, count=1, *, job=None, channel="ops"):
    """Queue events without running jobs. Unless `job` is given, each has a job of its own."""
    now, start = harness.clock.now(), len(harness.queued)
    names = [job or f"job-{start + it:03}" for it in range(count)]
    messages = tuple(
        ProblemMessage(
            id=f"{kind}-{start + number}",
            channel=channel,
            notice=Notification(kind=kind, at=now, job=name, job_id=f"id-{name}"),
        )
        for number, name in enumerate(names)
    )
    harness.queued += messages
    await harness.do(ReportProblems(at=now, term=harness.state.term, messages=messages))


async def save(harness, name="ops", **fields):
    channel = replace(harness.state.channels[name], updated_at=harness.clock.now(), **fields)
    await harness.do(PutChannel(at=harness.clock.now(), channel=channel))


async def succeeds(harness, job="job"):
    await harness.ends(await harness.starts(job), "succeeded")


def problem(harness, name="ops"):
    return channel_problem(harness.state, name, harness.clock.now())


def hold(harness):
    """Let the next sends hang until the returned future is done."""
    harness.sink.slow = asyncio.get_running_loop().create_future()
    return harness.sink.slow


@pytest.fixture(autouse=True)
def _queued(harness):
    harness.queued = []


@pytest.mark.parametrize("kind", KINDS)
async def test_a_failure_arrives_within_ten_seconds_behind_500_printing_runs(harness, kind):
    await harness.channel("ops", kind)
    service = Service(harness, kind)
    await queue(harness, "output", 500)
    harness.join("n1", leads=True)
    await harness.passes(2, step=0.5)
    await harness.fails()
    await harness.passes(5, step=0.5)
    assert len(service.arrivals("failure")) == 1
    assert service.excess == 0


@pytest.mark.parametrize("kind", sorted(PEOPLES_KINDS - {"email", "mattermost"}))
async def test_a_lasting_flood_keeps_to_the_rate_and_leaves_room_for_alerts(harness, kind):
    await harness.channel("ops", kind)
    service = Service(harness, kind)
    harness.join("n1", leads=True)
    for _ in range(12):
        await queue(harness, "output", 100)
        await harness.passes(60, step=4)
        assert problem(harness) is None
    await queue(harness, "failure", 5)
    await harness.passes(20, step=0.5)
    assert len(service.arrivals("failure")) == 5
    assert service.excess == 0
    assert len(harness.state.deliveries) <= 200


async def test_what_does_not_fit_is_counted_in_one_message_and_the_history_says_so(harness):
    await harness.channel("ops", "teams")
    service = Service(harness, "teams")
    await queue(harness, "output", 90, job="report")
    await queue(harness, "success", 30)
    await queue(harness, "warning", job="sync")
    harness.join("n1", leads=True)
    await harness.passes(80)
    (digest,) = service.digests()
    lines = text(digest, link_to("https://cron", digest)).splitlines()
    assert lines[:6] == [
        "CronCord: 1 run had a warning, 84 runs printed output, 30 runs succeeded (32 jobs).",
        "These notifications of the last 74 s are combined to stay within the service's limits.",
        "The runs have their output. To list them, run: croncord run list --job NAME",
        "- sync: 1 run had a warning",
        "- report: 84 runs printed output",
        "- job-090: 1 run succeeded",
    ]
    assert lines[-2:] == ["… and 12 more jobs.", "https://cron/runs"]
    history = [(it.state, it.detail) for it in harness.state.delivered.values()]
    assert history == [("delivered", "")] * 6 + [("dropped", COUNTED)] * 115


@pytest.mark.parametrize(
    ("kind", "count"), [("slack", 70), ("teams", 10), ("email", 300), ("webhook", 300)]
)
async def test_what_fits_is_not_combined(harness, kind, count):
    await harness.channel("ops", kind)
    service = Service(harness, kind)
    await queue(harness, "output", count)
    await harness.clock.advance(600 if count > 100 else 0)
    harness.join("n1", leads=True)
    await harness.passes(160, step=0.4)
    assert (len(service.got), service.digests()) == (count, [])


async def test_topics_on_ntfy_sh_share_the_daily_quota_also_across_leaders(harness):
    service = Service(harness, "ntfy", has_daily_quota=True)
    for name in ("ops", "team"):
        await harness.channel(name, "ntfy")
        await save(harness, name, shown="https://ntfy.sh/…")
    for hour in range(24):
        harness.join(f"n{hour}", leads=True)
        for _ in range(12):
            for name in ("ops", "team"):
                await queue(harness, "output", 2, job="report", channel=name)
            await harness.passes(300, step=300)
            assert problem(harness) is problem(harness, "team") is None
        await harness.kill(f"n{hour}")
    assert 100 < len(service.got) <= 167
    assert service.excess == 0


async def test_a_new_leader_keeps_to_the_rate_of_teams_also_without_the_history(
    harness, monkeypatch
):
    monkeypatch.setattr(outbox, "FINISHED_KEPT", 2)
    await harness.channel("ops", "teams")
    service = Service(harness, "teams")
    await queue(harness, "failure", 40)
    for name in ("n1", "n2", "n3"):
        harness.join(name, leads=True)
        await harness.passes(20)
        await harness.kill(name)
    assert len(service.got) == 24
    harness.join("n1", leads=True)
    await harness.passes(300, step=2)
    assert (len(service.got), service.excess) == (40, 0)


async def test_an_alert_waits_only_briefly_for_a_routine_delivery_that_hangs(harness):
    harness.join("n1", leads=True)
    hold(harness)
    await queue(harness, "output", 2)
    await harness.settle()
    harness.sink.slow = None
    await harness.fails()
    await harness.passes(3)
    assert harness.sink.kinds() == []
    await harness.passes(2)
    assert harness.sink.kinds() == ["failure"]


@pytest.mark.parametrize("fault", [BROKEN, REFUSED])
async def test_the_failure_of_a_routine_delivery_holds_no_alert(harness, fault):
    harness.sink.fault = lambda it: fault if it.notice.kind == "output" else None
    harness.join("n1", leads=True)
    await queue(harness, "output", 3)
    await harness.settle()
    await harness.fails()
    await harness.passes(2)
    assert harness.sink.kinds() == ["failure"]


async def test_an_alert_waits_as_long_as_the_service_has_asked(harness):
    harness.sink.fault = HURRIED
    harness.join("n1", leads=True)
    await queue(harness, "output")
    await harness.settle()
    harness.sink.fault = None
    await harness.fails()
    await harness.passes(HURRIED.wait_seconds - 1)
    assert harness.sink.calls == 1
    await harness.passes(1)
    assert harness.sink.kinds() == ["failure"]


async def test_a_success_that_fails_does_not_hold_the_alert_of_its_job(harness):
    harness.sink.fault = lambda it: BROKEN if it.notice.kind == "success" else None
    await queue(harness, "success", 3, job="job")
    await harness.fails()
    harness.join("n1", leads=True)
    await harness.passes(1)
    assert harness.sink.kinds() == ["failure"]


async def test_a_program_gets_a_success_before_the_later_failure_after_an_outage(harness):
    harness.sink.fault = DOWN
    await queue(harness, "success", 2, job="job")
    await harness.fails()
    harness.join("n1", leads=True)
    await harness.passes(600, step=5)
    harness.sink.fault = None
    await harness.passes(130, step=5)
    assert harness.sink.kinds() == ["success", "success", "failure"]


async def test_a_new_leader_keeps_the_pause_between_two_messages(harness):
    await harness.channel("ops", "telegram")
    service = Service(harness, "telegram")
    await queue(harness, "failure", 5)
    for name in ("n1", "n2"):
        harness.join(name, leads=True)
        await harness.passes(4, step=0.5)
        await harness.kill(name)
    first, second = service.arrivals("failure")
    assert second - first >= KINDS["telegram"].apart_seconds


async def test_a_program_gets_the_earlier_successes_of_a_job_before_its_failure(harness):
    await queue(harness, "success", 3)
    await queue(harness, "success", 2, job="job")
    await harness.fails()
    harness.join("n1", leads=True)
    await harness.passes(1)
    assert [it for *_, it in harness.sink.taken[:2]] == ["success-3", "success-4"]
    assert harness.sink.kinds() == ["success"] * 2 + ["failure"] + ["success"] * 3


async def test_a_failure_waits_for_the_success_of_its_job_that_is_under_way(harness):
    harness.join("n1", leads=True)
    answer = hold(harness)
    await queue(harness, "success", job="job")
    await harness.settle()
    harness.sink.slow = None
    await harness.fails()
    await harness.passes(20)
    answer.set_result(None)
    await harness.settle()
    assert harness.sink.kinds() == ["success", "failure"]


async def test_an_alert_on_its_way_to_the_former_destination_also_reaches_the_new_one(harness):
    harness.join("n1", leads=True)
    answer = hold(harness)
    await harness.fails()
    await harness.passes(1)
    await save(harness, sealed=b"another URL")
    answer.set_result(None)
    await harness.passes(5)
    assert harness.sink.kinds() == ["failure", "failure"]
    assert not harness.state.deliveries


async def test_a_failure_overtakes_many_successes_of_its_job_and_stays_received(harness):
    await queue(harness, "success", 50, job="job")
    await harness.fails()
    harness.join("n1", leads=True)
    await harness.passes(5)
    assert harness.sink.kinds() == ["failure"] + ["success"] * 50
    assert [*ALERTED.of(harness.state)] == ["ops/failure/id-job"]


@pytest.mark.parametrize("fault", [BROKEN, REFUSED])
async def test_a_program_loses_no_success_because_another_was_rejected(harness, fault):
    harness.sink.fault = lambda it: fault if it.id == "success-0" else None
    await queue(harness, "success", 4, job="job")
    await harness.fails()
    harness.join("n1", leads=True)
    await harness.passes(120, step=2)
    harness.sink.fault = None
    await harness.passes(300, step=10)
    assert sorted(harness.sink.kinds()) == ["failure"] + ["success"] * 4


async def test_people_read_no_success_of_a_job_after_its_later_failure(harness):
    await harness.channel("ops", "slack")
    await queue(harness, "success", 2, job="job")
    await queue(harness, "success", job="other")
    await queue(harness, "failure", job="job")
    harness.join("n1", leads=True)
    await harness.passes(10)
    assert [it for *_, it in harness.sink.taken] == ["failure-3", "success-2"]
    assert harness.state.delivered["success-0"].detail == "a later alert was delivered first"


async def test_a_retry_that_waits_for_the_quota_holds_no_new_alert(harness):
    await harness.channel("ops", "teams")
    harness.join("n1", leads=True)
    await queue(harness, "failure", 16)
    await harness.passes(10, step=0.5)
    harness.sink.fault = REFUSED
    await queue(harness, "failure", job="odd")
    await harness.passes(2)
    harness.sink.fault = None
    await harness.passes(20)
    await queue(harness, "recovery", job="odd")
    await queue(harness, "late")
    await harness.passes(2, step=0.5)
    assert harness.sink.kinds()[16:] == ["recovery", "late"]


async def test_a_dead_channel_keeps_one_description(harness):
    harness.sink.fault = DOWN
    harness.join("n1", leads=True)
    await queue(harness, "failure")
    await harness.passes(60, step=5)
    first = problem(harness)
    await harness.passes(3600, step=60)
    assert problem(harness) == first


async def test_the_alerts_for_a_dead_channel_leave_room_for_other_channels(harness, monkeypatch):
    monkeypatch.setattr(outbox, "PENDING_MAX", 100)
    await harness.channel("dead")
    await queue(harness, "failure", 100, channel="dead")
    await queue(harness, "success", 2)
    assert len(harness.state.deliveries.routine("ops")) == 2
    assert "has dropped 2 notifications" in problem(harness, "dead").detail


async def test_successes_spend_no_request_of_a_pager_without_an_incident(harness):
    await harness.channel("ops", "pagerduty")
    await queue(harness, "success", 450, job="job")
    await queue(harness, "output", 450, job="job")
    assert len(harness.state.deliveries) == 450
    harness.join("n1", leads=True)
    await harness.passes(1)
    assert (harness.sink.calls, len(harness.state.deliveries)) == (0, 0)


async def test_a_success_resolves_the_incident_of_a_job_without_recoveries_once(harness):
    await harness.channel("ops", "pagerduty")
    await harness.job("plain", notify=WITHOUT_RECOVERY)
    harness.join("n1", leads=True)
    for _ in range(2):
        await succeeds(harness, "plain")
        await harness.fails("plain")
        for _ in range(3):
            await succeeds(harness, "plain")
        await harness.passes(5)
    assert harness.sink.kinds()[-4:] == ["failure", "success"] * 2
    assert not harness.state.deliveries


async def test_a_needless_success_does_not_end_the_problem_of_a_failing_pager(harness):
    await harness.channel("ops", "pagerduty")
    harness.sink.fault = DOWN
    harness.join("n1", leads=True)
    await harness.fails()
    await harness.passes(60)
    await queue(harness, "success")
    await harness.passes(2)
    assert problem(harness).summary == "does not accept notifications"


async def test_a_success_that_ends_an_alert_is_not_routine(harness):
    await harness.job("plain", notify=WITHOUT_RECOVERY)
    await queue(harness, "output", 5)
    await harness.fails("plain")
    for _ in range(2):
        await succeeds(harness, "plain")
    harness.join("n1", leads=True)
    await harness.passes(1)
    assert harness.sink.kinds() == ["failure", "success", *["output"] * 5, "success"]


@pytest.mark.parametrize("fault", [BROKEN, REFUSED])
async def test_a_notification_that_keeps_failing_blocks_no_other_and_is_a_problem(harness, fault):
    harness.sink.fault = lambda it: fault if it.notice.job == "odd" else None
    harness.join("n1", leads=True)
    await queue(harness, "failure", job="odd")
    for count in range(1, 6):
        await harness.passes(20, step=2)
        await harness.fails()
        await harness.settle()
        assert len(harness.sink.taken) == count
    await harness.passes(3600, step=60)
    found = problem(harness)
    assert found.summary == "keeps rejecting some notifications"
    assert found.detail.startswith(f"It has rejected the failure event of odd ({fault}). ")
    harness.sink.fault = None
    await harness.passes(900, step=60)
    assert problem(harness) is None


async def test_a_notification_that_gets_5xx_blocks_no_later_one_of_its_job_for_long(harness):
    harness.sink.fault = lambda it: BROKEN if it.id == "failure-0" else None
    await queue(harness, "failure", 3, job="odd")
    harness.join("n1", leads=True)
    await harness.passes(50)
    assert [it for *_, it in harness.sink.taken] == ["failure-1", "failure-2"]


async def test_a_channel_that_is_down_gets_two_requests_per_pause(harness):
    harness.sink.fault = DOWN
    harness.join("n1", leads=True)
    for _ in range(30):
        await queue(harness, "failure", 5)
        await queue(harness, "output", 5)
        await harness.passes(10, step=5)
    assert harness.sink.calls == 10
    assert problem(harness).summary == "does not accept notifications"


@pytest.mark.parametrize("fault", [DOWN, REFUSED])
@pytest.mark.parametrize("repair", ["save", "test"])
async def test_a_repaired_channel_gets_what_is_waiting_at_once(harness, fault, repair):
    harness.sink.fault = fault
    harness.join("n1", leads=True)
    await queue(harness, "failure", 3)
    await harness.passes(600, step=10)
    harness.sink.fault = None
    if repair == "save":
        await save(harness)
    else:
        await harness.do(SendTest(at=harness.clock.now(), delivery_id="test", channel="ops"))
    await harness.settle()
    assert harness.sink.kinds().count("failure") == 3
    assert problem(harness) is None


async def test_a_lasting_backlog_is_one_problem_that_ends_by_itself(harness):
    await harness.channel("ops", "teams")
    await queue(harness, "failure", 150)
    harness.join("n1", leads=True)
    seen = []
    for _ in range(35):
        await harness.passes(60, step=2)
        seen.append(problem(harness))
    began = next(it for it in seen if it)
    assert began.summary == "cannot keep up with its notifications"
    assert began.detail.endswith(
        "Route fewer jobs to it, or use a channel with the style `changes`."
    )
    assert {it.since for it in seen if it} == {began.since}
    assert timedelta(minutes=10) < began.since - harness.queued[0].notice.at < timedelta(minutes=11)
    assert seen[-1] is None


async def test_a_full_queue_drops_routine_deliveries_first_and_then_from_the_longest(
    harness, monkeypatch
):
    monkeypatch.setattr(outbox, "PENDING_MAX", 10)
    await harness.channel("team")
    await queue(harness, "failure", 2, channel="team")
    await queue(harness, "output", 1, channel="team")
    await queue(harness, "output", 20)
    assert [len(harness.state.deliveries.routine(it)) for it in ("ops", "team")] == [7, 1]
    assert "the full queue has dropped 13 notifications" in problem(harness).detail
    await queue(harness, "failure", 20)
    assert [len(harness.state.deliveries.alerts(it)) for it in ("ops", "team")] == [8, 2]
    harness.join("n1", leads=True)
    await harness.passes(1)
    assert problem(harness) is None


async def test_a_combined_message_counts_what_the_full_queue_has_dropped(harness, monkeypatch):
    monkeypatch.setattr(outbox, "PENDING_MAX", 50)
    await harness.channel("ops", "teams")
    service = Service(harness, "teams")
    await queue(harness, "output", 80, job="report")
    harness.join("n1", leads=True)
    await harness.passes(80)
    (digest,) = service.digests()
    assert "The full queue has dropped 30 earlier notifications." in text(digest)
    assert link_to("https://cron", digest) == "https://cron/jobs/id-report"


async def test_routine_deliveries_leave_half_of_the_history_to_alerts(harness, monkeypatch):
    monkeypatch.setattr(outbox, "FINISHED_KEPT", 10)
    await queue(harness, "failure", 8)
    await queue(harness, "output", 20)
    harness.join("n1", leads=True)
    await harness.passes(3)
    kinds = [it.notice.kind for it in harness.state.delivered.values()]
    assert kinds == ["failure"] * 5 + ["output"] * 5

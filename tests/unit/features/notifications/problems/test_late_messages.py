"""A late message has every distinct output and error, or says how many runs it leaves out."""

import hashlib
import re
from datetime import timedelta

import msgspec
import pytest

from croncord.domain.notifications.model import Notify
from croncord.domain.notifications.text import JobFacts, payload, text
from croncord.domain.runs.record import LogInfo, Messages
from croncord.features.notifications.channels.dispatch import Senders
from croncord.features.notifications.channels.message import whole_message, without_printed_text
from croncord.service.problems.masking import masked_notification
from croncord.state.delegations.alerts import LATE_REPORTS
from tests.support.servers.notification_sinks import smtp_sink
from tests.support.servers.service_mocks import service
from tests.unit.features.notifications.channels import test_senders as programs
from tests.unit.features.notifications.channels.test_services import VAULT, state
from tests.unit.features.notifications.channels.test_sizes import (
    CHATS,
    alertmanagers,
    as_delivery,
    channel,
)
from tests.unit.features.notifications.problems.test_late_reports import World

pytestmark = pytest.mark.heavy

DEGRADED, HOT, FULL = "md0 is degraded", "temperature is 41 C", "no space left on /srv"
EVENTS = Notify(on=("failure", "recovery", "warning", "output"))


def printed(words, **fields):
    log = LogInfo(bytes=len(words), lines=1, sha256=hashlib.sha256(words.encode()).hexdigest())
    return {"excerpt": words, "log": log} | fields


def failed(words):
    return printed(words, error=words)


def warned(words):
    return {"messages": Messages(warnings=(words,))}


RESULTS = {"output": ("s", printed), "warning": ("s", warned), "failure": ("f", failed)}


@pytest.fixture
def world():
    return World()


def members_are_off(world, steps):
    world.now += steps * world.step
    world.back()


async def backlog(world, job, kind, texts):
    """Report a run for each text after all members were off, and return the webhook's event."""
    letter, fields = RESULTS[kind]
    members_are_off(world, len(texts) + 2)
    for start in range(0, len(texts), 100):
        part = [*map(fields, texts[start : start + 100])]
        world.send(job, letter * len(part), start + 1, fields=part)
    await world.rest()
    [event] = (it for it in world.received["ops"] if it.kind == kind)
    return event


async def shown_by(kind, notification):
    senders = Senders(node="n1", vault=VAULT, commands={})
    if kind == "email":
        with smtp_sink() as sink:
            mail = programs.channel("email", to=("ops@example.com",))
            settings = programs.state(sink.port, security="none")
            await senders.send(settings, mail, as_delivery(notification))
        return sink.mails[0][2].get_content()
    with service(kind) as there:
        await senders.send(state(), channel(kind, there.url), as_delivery(notification))
    [shown] = there.shown
    return shown


@pytest.mark.parametrize("event", RESULTS)
@pytest.mark.parametrize("kind", [*CHATS, "email", "webhook"])
async def test_each_distinct_result_arrives_in_both_styles(world, event, kind):
    await backlog(world, world.own(notify=EVENTS), event, [DEGRADED, FULL, DEGRADED, HOT])
    for name in ("ops", "chat"):
        [notification] = (it for it in world.received[name] if it.kind == event)
        shown = await shown_by(kind, notification)
        assert "4 runs that were reported late" in shown
        assert [shown.count(it) for it in (DEGRADED, FULL)] == [1, 1]
        assert HOT in shown


@pytest.mark.parametrize("kind", ["pagerduty", "opsgenie"])
async def test_an_incident_has_each_error(world, kind):
    shown = await shown_by(kind, await backlog(world, world.own(), "failure", [DEGRADED, HOT]))
    assert shown.index(DEGRADED) < shown.rindex(HOT)


async def test_alertmanager_gets_each_error(world):
    world.channel("am", "alertmanager")
    world.configure(channels=("ops", "am"))
    await backlog(world, world.own(), "failure", [DEGRADED, HOT])
    with service("alertmanager") as there:
        await alertmanagers(world, there.url).resend()
    assert [(DEGRADED in it, HOT in it) for it in there.shown] == [(True, True)]


async def test_equal_outputs_are_shown_once_with_their_times(world):
    event = await backlog(world, world.own(notify=EVENTS), "output", [DEGRADED, HOT] * 2)
    day = f"{event.nominal_time:%F}"
    assert text(event).split("Output:\n")[1].split("\n") == [
        f"--- 2 runs from {day} 12:01:00 UTC to {day} 12:03:00 UTC on n2: succeeded",
        DEGRADED,
        "--- the last run and 1 more on n2: succeeded",
        HOT,
    ]
    body = payload("d1", event, cluster_id="c1", url="")
    assert (body["more"], body["run"]["excerpt"]) == (3, HOT)
    assert [(it["excerpt"], it["runs"]) for it in body["other_results"]] == [(DEGRADED, 2)]


async def test_outputs_with_the_same_end_are_distinct(world):
    job = world.own(notify=EVENTS)
    members_are_off(world, 5)
    world.send(job, "ss", fields=[printed(it, excerpt="done") for it in (DEGRADED, HOT)])
    await world.rest()
    assert len(world.received["ops"][-1].other_results) == 1


@pytest.mark.parametrize("kind", ["discord", "ntfy", "email"])
async def test_a_rare_output_outlasts_variants_and_the_rest_is_counted(world, kind):
    texts = [f"temperature is {it} C" for it in range(300)]
    texts[200] = DEGRADED
    shown = await shown_by(kind, await backlog(world, world.own(notify=EVENTS), "output", texts))
    assert DEGRADED in shown
    included = shown.count("temperature is") + 1
    assert included > 10
    assert f"This message leaves out {300 - included} of them" in shown


async def test_long_outputs_each_keep_their_end_in_a_chat(world):
    texts = ["a line\n" * 130 + it for it in (DEGRADED, FULL, HOT)]
    event = await backlog(world, world.own(notify=EVENTS), "output", texts)
    shown = await shown_by("discord", event)
    assert re.findall(f"{DEGRADED}|{FULL}|{HOT}", shown) == [DEGRADED, FULL, HOT]


@pytest.mark.parametrize("length", [1, 990])
async def test_the_held_results_do_not_grow_with_the_backlog(world, length):
    job = world.own(notify=EVENTS)
    members_are_off(world, 1000)
    for start in range(1, 900, 100):
        fields = [failed(f"{'x' * length} {start + it}") for it in range(100)]
        world.send(job, "f" * 100, start, more=True, fields=fields)
        assert len(msgspec.msgpack.encode(LATE_REPORTS.of(world.state)[job.id])) < 70_000


async def test_other_results_are_masked_and_can_be_left_out(world):
    password = "Zq7hunter2Wx9Lm4"
    jobs = [world.own(it, environment={"DB_PASSWORD": password}) for it in "abcd"]
    members_are_off(world, 5)
    for job in jobs:
        world.send(job, "ff", fields=[failed(f"wrong password {password}"), failed(job.name)])
    await world.rest()
    for notification in (world.received["ops"][-1], world.received["chat"][-1]):
        masked = masked_notification(world.state, lambda _: None, notification)
        body = str(payload("d1", masked, cluster_id="c1", url=""))
        assert ("wrong password ***" in body, password in body) == (True, False)
        bare = without_printed_text(whole_message("d1", masked, "", "", JobFacts()))
        assert "wrong password" not in bare.text


async def test_a_combined_message_has_the_number_and_the_errors_of_each_job(world):
    jobs = [world.own(it) for it in "abcd"]
    members_are_off(world, 5)
    for job in jobs:
        errors = [f"{DEGRADED} for {job.name * 3}"] + [f"cannot open /{job.name * 3}"] * 2
        world.send(job, "fff", fields=[*map(failed, errors)])
    await world.rest()
    [message] = world.received["chat"]
    assert text(message).split("\n")[1:6] == [
        "Cause: cannot open /aaa",
        "3 runs that were reported late failed.",
        "Cause of 1 run: md0 is degraded for aaa",
        "New:",
        "- b: failed (3 failures reported late): cannot open /bbb",
    ]
    assert "  Cause of 1 run: md0 is degraded for ddd" in text(message)


async def test_a_combined_message_counts_the_errors_that_do_not_fit(world):
    jobs = [world.own(it) for it in "abcd"]
    members_are_off(world, 50)
    for job in jobs:
        world.send(job, "f" * 40, fields=[failed(f"{job.name * 3} at {it}") for it in range(40)])
    await world.rest()
    shown = await shown_by("discord", world.received["chat"][-1])
    omitted = sum(map(int, re.findall(r"the errors of (\d+) runs", shown)))
    assert 0 < omitted == 160 - len(re.findall(r"\w{3} at \d+", shown))


@pytest.mark.parametrize("events", [("failure",), ("failure", "recovery")])
@pytest.mark.parametrize("letters", ["fff", "fffs"])
async def test_a_known_problem_reports_another_error_in_its_backlog_once(world, events, letters):
    job = world.own(notify=Notify(on=events))
    world.fails(job, FULL)
    await world.report()
    members_are_off(world, 6)
    world.send(job, letters, fields=[*map(failed, (FULL, DEGRADED, FULL))])
    await world.rest()
    world.restart()
    for _ in range(30):
        world.now += timedelta(minutes=1)
        await world.report()
    [message] = (it for it in map(text, world.received["chat"]) if DEGRADED in it)
    assert "3 runs that were reported late failed" in message


async def test_a_backlog_with_the_known_error_is_no_news(world):
    job = world.own()
    world.fails(job, FULL)
    await world.report()
    members_are_off(world, 6)
    world.send(job, "fff", fields=[failed(FULL)] * 3)
    await world.rest()
    assert await world.passes(5) == []
    assert len(world.received["chat"]) == 1


async def test_the_next_failure_does_not_hide_a_backlog_from_the_leader(world):
    job = world.own()
    members_are_off(world, 5)
    world.send(job, "ff", fields=[*map(failed, (DEGRADED, HOT))])
    world.now += timedelta(seconds=11)
    world.look()
    world.fails(job, HOT)
    await world.report()
    assert DEGRADED in world.last_text()

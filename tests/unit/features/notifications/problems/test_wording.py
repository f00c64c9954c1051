"""A combined message begins with the worst news, says what has changed, and states nothing twice."""

import re
from collections import Counter

import pytest
from msgspec.structs import replace

from croncord.domain.notifications.text import headline, needs_action, payload, text
from croncord.domain.runs.lifecycle import Reason
from croncord.features.notifications.channels.body_template import filled
from croncord.features.notifications.channels.context import job_facts
from croncord.features.notifications.channels.message import whole_message
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.notifications.node_alerts import RaiseNodeAlert
from tests.support.state.mixed_problems import ERRORS, mixed_messages
from tests.support.state.problem_cluster import REFUSED

FULL = "ERROR: no space left on device"
SECTIONS = (
    *("New:", "New error:", "Spread to more work:", "Changed:", "Unstable:", "Still open:"),
    *("Began and ended:", "Ended:"),
)


def sent_text(cluster, channel="chat"):
    notification = cluster.received[channel][-1]
    return text(notification, "", job_facts(cluster.state, notification))


def statements(message):
    """Yield each name in the lists with what is said about it."""
    for names, words in re.findall(r"^- (.+?): ([^:(\n]+)", message, re.MULTILINE):
        yield from ((name, words.strip()) for name in names.split(", "))


@pytest.mark.parametrize("seed", range(12))
async def test_any_message_has_the_worst_first_and_nothing_twice(seed):
    _, messages = await mixed_messages(seed)
    assert any(len(it.problems) > 3 for it in messages)
    for it in messages:
        message, title = text(it), headline(it)
        if unsolved := [one for one in it.problems if one.ended_at is None]:
            news = [one for one in unsolved if one.status != "open"]
            assert it.problems[0] in (news or unsolved), message
        assert not re.match(r"[^;]*(recovered|came back|was resumed|has no open).*open", title)
        titles = [line for line in message.splitlines() if line in SECTIONS]
        assert titles == sorted(set(titles), key=SECTIONS.index), message
        assert all(message.count(error) <= 1 for error in ERRORS), message
        for (name, words), count in Counter(statements(message)).items():
            assert count == 1, message
            assert not re.search(rf"{name} {words}\b(?! in| a run)", title), message
            assert not (f"{name} failed" in title and "now paused" in title and "paused" in words)
        assert all(one.name in message for one in it.problems), message
        assert "signal" not in message


async def test_a_recovery_does_not_lead_a_reminder(cluster):
    jobs = [cluster.job(name) for name in "abc"]
    for job in jobs:
        cluster.fails(job)
    await cluster.report()
    await cluster.passes(119, step=119)
    cluster.succeeds(jobs[0])
    [(_, reminder)] = await cluster.passes(1)
    assert reminder == "still open: b failed; other problems: 1 still open, 1 ended"


async def test_a_failure_that_has_ended_does_not_lead_an_open_one(cluster):
    brief, lasting = cluster.job("a"), cluster.job("b")
    cluster.fails(brief)
    cluster.succeeds(brief)
    cluster.fails(lasting)
    assert await cluster.report() == ["b failed (exit code 1); other problems: 1 new"]
    assert cluster.last_text().endswith("Began and ended:\n- a: failed: same cause as b")


async def test_an_end_that_leaves_another_problem_open_is_no_good_news(cluster):
    job = cluster.job(pause_after_failures=1)
    cluster.fails(job)
    assert await cluster.report() == ["job failed (exit code 1), and is now paused"]
    assert cluster.last_text().count("pause") == 1
    cluster.succeeds(job)
    [message] = await cluster.report()
    assert message.startswith("still open: job was paused")
    assert needs_action(cluster.received["chat"][-1])


async def test_a_changed_error_is_named(cluster):
    job = cluster.job("upload")
    cluster.fails(job)
    await cluster.report()
    cluster.fails(job, FULL)
    await cluster.report()
    cluster.restart()
    cluster.fails(job, FULL, environment={"REGION": "eu"})
    assert [it for _, it in await cluster.passes(11)] == ["new error: upload failed in 2 runs"]
    assert cluster.last_text().endswith(f"Cause: {FULL}")
    assert [it for _, it in await cluster.passes(180, step=60)] == [
        "still open: upload failed in 2 runs"
    ]


@pytest.mark.parametrize(
    "error", ["cannot connect to 10.0.{}.7:5432", "cannot write /var/tmp/dump.Xa{}QpZ"]
)
async def test_an_error_that_ends_an_acknowledgment_points_to_any_error(cluster, error):
    job = cluster.add_job("job", "0 3 1 * *")
    run = cluster.fails(job, error.format(1))
    await cluster.report()
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    await cluster.report()
    run = cluster.fails(job, error.format(2))
    assert await cluster.report() == ["new error: job failed (exit code 1), 2 times in a row"]
    assert cluster.last_text().endswith("croncord problem ack job --any-error")
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id, any_error=True))
    for number in range(3, 6):
        cluster.fails(job, error.format(number))
        assert await cluster.passes(120, step=60) == []


async def test_a_one_line_error_is_shown_once_and_programs_keep_the_log(cluster):
    cluster.fails(cluster.job())
    await cluster.report()
    [event] = cluster.received["ops"]
    body = payload("id", event, cluster_id="", url="")
    assert cluster.last_text().count(REFUSED) == body["text"].count(REFUSED) == 1
    assert body["run"]["excerpt"] == REFUSED
    message = whole_message("id", event, "", "", job_facts(cluster.state, event))
    assert filled('"{output}"', message) == REFUSED
    assert text(replace(event, excerpt=f"connecting\n{REFUSED}")).endswith(f"connecting\n{REFUSED}")


async def test_a_timeout_names_the_limit_of_the_runs_own_version(cluster):
    jobs = [cluster.job(name, timeout_seconds=limit) for name, limit in (("t1", 30), ("t2", 600))]
    for job in jobs:
        cluster.ends(job, "timed_out", Reason.TIMEOUT, signal=15, error=FULL)
        cluster.do(cluster.put_job(replace(job.spec, timeout_seconds=7200), job.id))
        assert cluster.state.jobs[job.id].version == 2
    await cluster.report()
    assert sent_text(cluster).startswith("CronCord: t1 timed out (limit 30 s); other")
    assert "- t2: timed out (limit 10 min)" in sent_text(cluster)
    assert sent_text(cluster, "ops").startswith("CronCord: t2 timed out (limit 10 min).")
    body = payload("id", cluster.received["chat"][-1], cluster_id="", url="")
    assert body["run"]["signal"] == 15
    assert body["problems"][0]["summary"] == "timed out"


async def test_a_common_cause_pushes_out_neither_a_rare_one_nor_a_nodes_return(cluster):
    cluster.do(MarkNodes(at=cluster.now, term=1, down=("n3",)))
    cluster.do(RaiseNodeAlert(at=cluster.now, term=1, nodes=("n3",)))
    await cluster.report()
    for number in range(150):
        job = cluster.job(f"{'long-name-' * 6}{number}")
        cluster.ends(job, "missed", Reason.NODE_DOWN, target="n3")
    await cluster.passes(20, step=10)
    cluster.do(MarkNodes(at=cluster.now, term=1, up=("n3",)))
    await cluster.passes(2)
    assert "; node n3 came back after 21 min; other problems: 149 " in cluster.heard("chat")[-1]
    cluster.fails(cluster.job("rare"))
    await cluster.report()
    await cluster.passes(180, step=60)
    message = cluster.last_text()
    assert message.startswith("CronCord: still open: rare failed; other problems: 150 still open")
    assert "… and 51 more" in message
    assert max(map(len, message.splitlines())) < 400

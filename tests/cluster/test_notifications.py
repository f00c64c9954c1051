"""Real nodes tell real servers: whatever fails on the way, each notice arrives, and so does silence."""

import json

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.servers.notification_sinks import http_sink, smtp_sink

pytestmark = pytest.mark.cluster

API = "/api/v1/notifications"
SHORT_DELAYS = {
    "domain.notifications.routing._FIRST_DELAY_SECONDS": 3.0,
    "features.notifications.alerts.quorum.SILENT_SECONDS": 3.0,
}


def put(node, path, body):
    return node.change("PUT", path, body, expect=(200,))


def job(node, name, script, **fields):
    node.post("/api/v1/jobs", {"name": name, "script": script, **fields})


def told_of(sink, event, **about):
    """Return a payload of that kind about that job, run or node, if one came."""
    for payload in sink.payloads():
        facts = {
            "job": (payload["job"] or {}).get("name"),
            "run": (payload["run"] or {}).get("id"),
            "node": payload["node"],
        }
        if payload["event"] == event and about.items() <= facts.items():
            return payload
    return None


def listed(node, run):
    items = node.get(API)["items"]
    return {item["channel"]: item for item in items if item["run"] == run}


def arrange(node, sink, mail):
    put(node, f"{API}/channels/chat", {"kind": "webhook", "url": sink.url})
    put(node, f"{API}/channels/mail", {"kind": "email", "to": ["ops@example.com"]})
    put(node, f"{API}/channels/pager", {"kind": "command", "command": "page"})
    smtp = {"host": "127.0.0.1", "port": mail.port, "security": "none", "sender": "cron@x.example"}
    beat = {"url": sink.url + "/beat", "every_seconds": 5}
    settings = {"channels": ["chat", "mail", "pager"], "smtp": smtp, "heartbeat": beat}
    shown = put(node, f"{API}/settings", settings)
    assert "secret" not in json.dumps(shown)


def test_no_notification_is_lost(tmp_path):
    page, paged = tmp_path / "page", tmp_path / "paged"
    page.write_text(f'#!/bin/sh\necho "$CRONCORD_EVENT $CRONCORD_JOB" >> {paged}\n')
    page.chmod(0o755)
    program = tuned(STEADY | SHORT_DELAYS)
    with (
        http_sink() as sink,
        smtp_sink() as mail,
        Fleet(tmp_path, 3, "--notify-command", f"page={page}").running(program) as fleet,
    ):
        arrange(fleet["n1"], sink, mail)
        everybody_is_told(fleet, sink, mail, paged)
        silence_and_long_runs_are_told(fleet, sink, tmp_path / "flag")
        wait_for(lambda: any(it[0] == "GET" for it in sink.requests), what="a heartbeat")
        a_leader_dies_with_a_notice_in_its_hands(fleet, sink)
        the_last_node_says_that_it_is_alone(fleet, sink)


def everybody_is_told(fleet, sink, mail, paged):
    node = fleet["n2"]
    job(node, "breaks", "echo no space left; exit 3\n")
    run = node.post("/api/v1/jobs/breaks/run")["id"]
    got = wait_for(lambda: told_of(sink, "failure", run=run), what="the webhook")
    assert got["run"]["exit_code"] == 3
    assert got["run"]["excerpt"].strip() == got["run"]["error"] == "no space left"
    wait_for(lambda: mail.mails, what="the mail")
    assert mail.mails[0][2]["Subject"] == "CronCord: breaks failed (exit code 3)"
    wait_for(paged.exists, what="the command")
    wait_for(
        lambda: {it["state"] for it in listed(fleet["n3"], run).values()} == {"delivered"},
        what="all three confirmed",
    )
    assert paged.read_text() == "failure breaks\n"


def silence_and_long_runs_are_told(fleet, sink, flag):
    node = fleet["n1"]
    script = f"while [ ! -e {flag} ]; do sleep 0.2; done\n"
    fields = {"expect_within_seconds": 3, "notify": {"too_long_seconds": 2, "channels": ["chat"]}}
    job(node, "slow", script, **fields)
    wait_for(lambda: told_of(sink, "late", job="slow"), what="late")
    run = node.post("/api/v1/jobs/slow/run")["id"]
    wait_for(lambda: told_of(sink, "too_long", run=run), what="too long")
    flag.touch()
    wait_for(lambda: told_of(sink, "recovery", run=run), what="recovery")
    events = sink.events()  # three seconds after its success the job is late again
    assert events[: events.index("recovery")].count("late") == 1
    node.change("PATCH", "/api/v1/jobs/slow", {"expect_within_seconds": None})


def a_leader_dies_with_a_notice_in_its_hands(fleet, sink):
    leader = fleet.leader()
    sink.status = 503
    run = leader.post("/api/v1/jobs/breaks/run")["id"]
    wait_for(lambda: listed(leader, run).get("chat", {}).get("attempts"), what="a failed attempt")
    leader.kill()
    sink.status = 200
    other = fleet.leader()

    def delivered():
        item = listed(other, run)["chat"]
        return item if item["state"] == "delivered" else None

    item = wait_for(delivered, what="the next leader to deliver")
    assert item["attempts"][0]["by"] == f"node:{leader.name}"
    assert item["attempts"][0]["error"].startswith("127.0.0.1 responded with HTTP 503")
    assert item["attempts"][-1] == item["attempts"][-1] | {"by": f"node:{other.name}", "error": ""}
    leader.start()
    fleet.wait_ready()


def the_last_node_says_that_it_is_alone(fleet, sink):
    last, *others = fleet.nodes
    earlier = len(sink.payloads())  # an election may have outlasted the shortened delay

    def events():
        return [it["event"] for it in sink.payloads()[earlier:] if it["node"] == last.name]

    for node in others:
        node.kill()
    wait_for(lambda: "no_quorum" in events(), what="the alert")
    beats = sum(method == "GET" for method, *_ in sink.requests)
    for node in others:
        node.start()
    wait_for(lambda: "quorum" in events()[events().index("no_quorum") :], what="the recovery")
    assert events().count("no_quorum") == 1
    wait_for(
        lambda: sum(method == "GET" for method, *_ in sink.requests) > beats,
        what="the heartbeat to go on",
    )

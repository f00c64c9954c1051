"""The overview, `problem list`, `doctor`, the metrics, Alertmanager and a pager agree."""

from datetime import datetime, timedelta

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.nodes.watched_fleet import WatchedFleet
from tests.support.releases import release_at

pytestmark = [pytest.mark.cluster, pytest.mark.full]

MONDAY = "2031-03-03 12:00"
WEEKLY, DAILY = "0 3 * * 0", "0 3 * * *"
GIVEN_UP = "had failed, and that work was given up"


@pytest.fixture
def fleet(tmp_path):
    with WatchedFleet(tmp_path, MONDAY) as it:
        yield it


def add_job(fleet, name, *, fails_if="true", **fields):
    """Create a job that fails under a shell condition, until `repair` is called."""
    script = (
        f"if {fails_if} && [ ! -e {fleet.directory}/repaired ]; then echo locked >&2; exit 1; fi"
    )
    fleet.api.post("/api/v1/jobs", {"name": name, "script": script} | fields)


def repair(fleet):
    (fleet.directory / "repaired").touch()


def heard(fleet, count):
    """Wait for that many messages in the chat, and return their headlines."""
    wait_for(lambda: len(fleet.chat.requests) >= count, what=f"{count} chat messages")
    return fleet.headlines(fleet.chat)


def test_an_acknowledged_backup_is_a_problem_until_it_is_repaired(tmp_path):
    with WatchedFleet(tmp_path, MONDAY, 3) as fleet:
        add_job(fleet, "vault", schedule=WEEKLY)
        fleet.expect()
        fleet.run("vault")
        heard(fleet, 1)
        assert "stays listed until it succeeds" in fleet.croncord("problem", "ack", "vault")
        fleet.move_to("2031-03-04 13:00")
        fleet.expect("failure")
        leader = fleet.leader()
        leader.kill()
        fleet.start(leader)
        fleet.wait_ready()
        assert fleet.scheduled_run("vault", "2031-03-09 03:00")["state"] == "failed"
        fleet.move_to("2031-03-12 12:00")
        fleet.expect("failure")
        fleet.croncord("problem", "ack", "vault", "--for", "1d")
        fleet.move_to("2031-03-13 12:10")
        assert "vault failed" in heard(fleet, 2)[1]
        fleet.croncord("problem", "ack", "vault")
        repair(fleet)
        fleet.croncord("problem", "rerun", "vault")
        fleet.expect()
        assert heard(fleet, 3)[2:] == ["CronCord: vault recovered."]


def add_dump(fleet):
    mode = {"name": "MODE", "default": "incremental", "by_schedule": {WEEKLY: "full"}}
    fails_if = '[ "$MODE" != incremental ]'
    add_job(fleet, "dump", fails_if=fails_if, schedule=[DAILY, WEEKLY], parameters=[mode])


def test_work_that_nothing_repeats_is_given_up_on_all_channels(fleet):
    add_dump(fleet)
    fleet.run("dump", MODE="schema")
    heard(fleet, 1)
    assert "Gave up the failed work of dump (MODE=schema)" in fleet.croncord(
        "problem", "ack", "dump"
    )
    fleet.expect("failure")
    fleet.scheduled_run("dump", "2031-03-04 03:00")
    fleet.expect()
    assert heard(fleet, 2)[1] == fleet.headlines(fleet.program)[1] == f"CronCord: dump {GIVEN_UP}."


def test_an_incremental_dump_does_not_recover_the_full_one(fleet):
    add_dump(fleet)
    fleet.run("dump", MODE="full")
    heard(fleet, 1)
    fleet.croncord("problem", "ack", "dump")
    for day in range(4, 9):
        assert fleet.scheduled_run("dump", f"2031-03-0{day} 03:00")["state"] == "succeeded"
    fleet.expect("failure")
    repair(fleet)
    fleet.scheduled_run("dump", "2031-03-09 03:00")
    fleet.expect()
    assert heard(fleet, 2)[1:] == ["CronCord: dump recovered."]


def test_successes_for_one_customer_do_not_hold_back_the_alert_for_all(fleet):
    fields = {"notify": {"after_failures": 3}, "parameters": [{"name": "WHO", "default": "all"}]}
    add_job(fleet, "export", fails_if='[ "$WHO" = all ]', **fields)
    for _ in range(2):
        fleet.run("export")
        fleet.run("export", WHO="acme")
    fleet.expect("failure", alerts=0)
    assert "2 of the 3 failures that it takes to alert" in fleet.croncord("problem", "list")
    fleet.run("export")
    fleet.run("export", WHO="acme")
    fleet.expect("failure")
    wait_for(lambda: "Notified chat, pager and program" in fleet.croncord("problem", "list"))


def test_daily_pauses_and_an_undone_deletion_leave_a_dead_heartbeat_late(fleet):
    job = {"name": "nas", "heartbeat": True, "expect_within_seconds": 26 * 3600}
    job_id = fleet.api.post("/api/v1/jobs", job)["id"]

    def pause(begin, end):
        fleet.move_to(begin)
        fleet.croncord("job", "pause", "nas", "--for", "1h")
        fleet.move_to(end)
        wait_for(lambda: not fleet.api.get("/api/v1/jobs/nas")["paused"], what="the pause's end")

    pause("2031-03-04 09:00", "2031-03-04 10:01")
    fleet.move_to("2031-03-04 14:30")
    fleet.expect()
    fleet.move_to("2031-03-04 15:10")
    fleet.expect("late")
    pause("2031-03-04 15:20", "2031-03-04 16:21")
    fleet.expect("late")
    assert fleet.program.events() == ["late"]
    fleet.api.change("DELETE", "/api/v1/jobs/nas")
    fleet.expect()
    fleet.api.post("/api/v1/deleted-jobs:restore", {"jobs": [job_id]})
    fleet.expect("late")
    first, _, again = fleet.program.payloads()
    assert again["since"] == first["since"]


def test_a_forgotten_pause_and_a_job_without_a_node_are_problems(fleet):
    add_job(fleet, "archive", target={"nodes": ["gone"]})
    fleet.croncord("cluster", "pause")
    hours = (datetime.fromisoformat(MONDAY) + timedelta(hours=it) for it in range(1, 1000))

    def are_listed():
        fleet.move_to(next(hours))
        return fleet.api.get("/api/v1/problems")["total"] == 2

    wait_for(are_listed)
    fleet.expect("cluster_pause", "no_node")
    fleet.croncord("cluster", "resume")
    fleet.croncord("job", "delete", "archive", "--yes")
    fleet.expect()


def test_asking_for_warnings_keeps_the_alert_about_a_failure(fleet):
    add_job(fleet, "load")
    fleet.croncord("job", "edit", "load", "--add-notify-on", "warning")
    fleet.run("load")
    fleet.expect("failure")


def test_a_healthy_node_has_no_problem_and_sends_nothing_for_a_month(fleet):
    repair(fleet)
    add_job(fleet, "sync", schedule="0 */6 * * *", expect_within_seconds=7 * 3600, must_end_by="1h")
    for step in range(1, 31 * 4):
        due = datetime.fromisoformat(MONDAY) + step * timedelta(hours=6)
        assert fleet.scheduled_run("sync", due)["state"] == "succeeded"
        assert fleet.api.get("/api/v1/problems")["items"] == []
    fleet.expect()
    assert fleet.chat.requests == fleet.pager.requests == fleet.program.requests == []


def test_an_upgrade_keeps_acknowledgments_and_pages_nobody(tmp_path):
    release = release_at(6)
    scheduled, manual = ([f"{kind}-{it}" for it in range(6)] for kind in ("weekly", "manual"))
    with WatchedFleet(tmp_path, MONDAY, 3, release=release) as fleet:
        wait_for(lambda: fleet.api.get("/api/v1/cluster")["level"]["agreed"] == 6)
        for name in scheduled + manual:
            add_job(fleet, name, schedule=WEEKLY if name in scheduled else "@manual")
            fleet.run(name)
        add_job(fleet, "archive", target={"nodes": ["gone"]})
        wait_for(lambda: fleet.incidents() == 12 and fleet.chat.requests, what="the alerts")
        fleet.api.post("/api/v1/failures:acknowledge", {"all": True, "note": "known"})
        fleet.move_to("2031-03-05 12:00")
        wait_for(lambda: fleet.api.get("/api/v1/problems")["total"] == 0, what="the old rule")
        wait_for(lambda: len(fleet.firing(lambda it: it["fingerprint"])) == 12)
        sinks = fleet.chat, fleet.pager, fleet.program
        chat, pager, program = (len(it.requests) for it in sinks)

        for node in fleet.nodes:
            assert node.stop() == 0
        before = fleet.firing(lambda it: it["labels"]["job_name"])

        def renewed():
            """Alertmanager ends the other alerts when their lifetime is over."""
            now = fleet.firing(lambda it: it["labels"]["job_name"])
            assert now.keys() == before.keys()
            return sorted(it for it in now if now[it]["updatedAt"] != before[it]["updatedAt"])

        for node in fleet.nodes:
            node.release = None
            fleet.start(node)
        fleet.wait_ready()
        wait_for(lambda: fleet.incidents() == 6 and renewed(), what="the alerts")
        assert renewed() == scheduled
        assert fleet.views()["problem list"] == [*["failure"] * 6, "no_node"]
        fleet.move_to("2031-03-05 13:00")
        listed = fleet.api.get("/api/v1/problems?kind=failure")["items"]
        assert [(it["name"], it["note"]) for it in listed] == [(it, "known") for it in scheduled]
        wait_for(lambda: len(fleet.program.requests) == program + 6, what="the ends")
        assert [it["event_action"] for it in fleet.pager.payloads()[pager:]] == ["resolve"] * 6
        assert {it["end_reason"] for it in fleet.program.payloads()[program:]} == {"given_up"}
        assert len(fleet.chat.requests) <= chat + 1

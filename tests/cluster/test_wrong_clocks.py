"""Real nodes whose clocks are wrong for a while."""

import os
import time
from datetime import UTC, datetime, timedelta

import pytest
from fake_clocks import ClockFleet, SleepyMachine, needs_faketime
from fleet import Fleet, wait_for
from releases import releases

pytestmark = pytest.mark.cluster

EACH_SECOND = {"name": "tick", "schedule": "* * * * * *", "overlap": "allow"}
HOUR = timedelta(hours=1)
STAMP = "%Y-%m-%dT%H:%M:%SZ"


def rows_of(node, job: str, limit: int = 1000) -> list[dict]:
    """Return the newest rows of a job."""
    return node.get(f"/api/v1/runs?job={job}&limit={limit}")["items"]


def nominal(row: dict) -> datetime:
    return datetime.fromisoformat(row["nominal_time"])


def ran_about_now(node) -> bool:
    """Whether a tick of the last seconds has run."""
    since, until = ((datetime.now(UTC) + timedelta(seconds=s)).strftime(STAMP) for s in (-5, 5))
    found = f"job=tick&state=succeeded&since={since}&until={until}&limit=1"
    return bool(node.get(f"/api/v1/runs?{found}")["items"])


@needs_faketime
def test_jobs_that_an_earlier_release_left_waiting_for_a_wrong_time_go_on(tmp_path):
    with ClockFleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        node.stop()
        node.release = releases()[0]
        node.data_dir = tmp_path / "earlier"
        fleet.start(node)
        fleet.wait_ready()
        node.post("/api/v1/jobs", {**EACH_SECOND, "script": "true"})
        fleet.set_clock(node, "+20m")  # each second of it becomes a row
        wait_for(
            lambda: any(
                nominal(row) - datetime.now(UTC) > HOUR / 4
                for row in rows_of(node, "tick", limit=1)
            ),
            120,
            "a run that is due in a while",
        )
        node.stop()
        node.release = None
        fleet.set_clock(node, "+0")
        fleet.start(node)
        fleet.wait_ready()
        wait_for(lambda: ran_about_now(node), 60, "jobs to go on")
        told = node.get("/api/v1/runs?job=tick&reason=clock_set_back&limit=1")["items"]
    assert told  # rows of the minutes that never were may stand before it


@needs_faketime
def test_nobody_follows_one_clock_and_no_script_begins_before_its_time(tmp_path):
    with ClockFleet(tmp_path, 3) as fleet:
        witness = tmp_path / "witness"
        witness.touch(mode=0o666)
        variables = " ".join(f"{k}={v}" for k, v in fleet.clock_of("$CRONCORD_NODE").items())
        see = (
            f'echo "$CRONCORD_NODE $CRONCORD_NOMINAL_TIME $({variables} date +%s.%N)" >> {witness}'
        )
        leader = fleet.leader()
        slow, _ = fleet.followers()
        fleet.set_clock(slow, "-0.4")
        slow.post("/api/v1/jobs", {**EACH_SECOND, "script": see, "target": {"every_node": True}})
        wait_for(lambda: ran_about_now(leader), 60, "the first runs")
        fleet.set_clock(leader, "+2d")
        time.sleep(5)
        fleet.set_clock(leader, "+0")
        wait_for(lambda: ran_about_now(leader), 60, "jobs to go on")
        rows = rows_of(slow, "tick")
        status = slow.get("/api/v1/jobs/tick")
    assert max(map(nominal, rows)) - datetime.now(UTC) < HOUR
    assert datetime.fromisoformat(status["next_run"]) - datetime.now(UTC) < HOUR
    assert "clock_set_back" not in {row["reason"] for row in rows}
    begun = [line.split() for line in witness.read_text().splitlines()]
    assert {name for name, *_ in begun} == {"n1", "n2", "n3"}
    early = [line for line in begun if float(line[2]) < datetime.fromisoformat(line[1]).timestamp()]
    assert early == []


@needs_faketime
def test_a_clock_that_is_far_ahead_deletes_no_history(tmp_path):
    with ClockFleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        node.post("/api/v1/jobs", {"name": "kept", "script": "echo precious"})
        kept = node.post("/api/v1/jobs/kept/run")["id"]
        fleet.wait_run(kept)
        # Of this one a single row is to be kept: when the others are gone, a pass has been made.
        short = {"name": "short", "script": "true", "retention": {"runs": 1}}
        node.post("/api/v1/jobs", short)
        for _ in range(3):
            fleet.wait_run(node.post("/api/v1/jobs/short/run")["id"])
        node.stop()
        fleet.set_clock(node, "+100d")
        fleet.start(node)
        fleet.wait_ready()
        wait_for(lambda: len(rows_of(node, "short")) == 1, 90, "a pass of the retention")
        assert [row["id"] for row in rows_of(node, "kept")] == [kept]
        assert b"precious" in node.call("GET", f"/api/v1/runs/{kept}/log").body


def test_a_machine_that_slept_catches_up_at_once(tmp_path):
    machine = SleepyMachine(tmp_path)
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        node.stop()
        node.start(environment={**os.environ, **machine.environment})
        fleet.wait_ready()
        schedule = (
            f"{(datetime.now(UTC).minute + 30) % 60} * * * *"  # so none is due during the test
        )
        for policy in ("skip", "run_once"):
            misfire = {"policy": policy, "window_seconds": 86400}
            job = {"name": policy, "schedule": schedule, "script": "true", "misfire": misfire}
            node.post("/api/v1/jobs", job)
        machine.sleep(3 * 3600)
        wait_for(
            lambda: "succeeded" in {row["state"] for row in rows_of(node, "run_once")},
            60,
            "a run that was due meanwhile",
        )
        states = {
            policy: [row["state"] for row in rows_of(node, policy)]
            for policy in ("skip", "run_once")
        }
    assert states == {"skip": ["missed"] * 3, "run_once": ["succeeded", "missed", "missed"]}
    assert "clock" not in node.log.read_text()

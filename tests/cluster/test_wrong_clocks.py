"""Real nodes whose clocks are wrong for a while."""

import os
from datetime import UTC, datetime, timedelta

import pytest

from tests.cluster.test_discovery import worker_of
from tests.support.nodes.fake_clocks import ClockFleet, SleepyMachine, needs_faketime
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import tuned
from tests.support.releases import releases

pytestmark = pytest.mark.cluster

EACH_SECOND = {"name": "tick", "schedule": "* * * * * *", "overlap": "allow"}
HOUR = timedelta(hours=1)
STAMP = "%Y-%m-%dT%H:%M:%SZ"


def rows_of(node, job: str, limit: int = 1000) -> list[dict]:
    """Return the newest rows of a job."""
    return node.get(f"/api/v1/runs?job={job}&limit={limit}")["items"]


def nominal(row: dict) -> datetime:
    return datetime.fromisoformat(row["nominal_time"])


def wait_ran_from_now_on(node, count: int = 1) -> None:
    """Wait until runs of so many scheduled times between this call and the true time have succeeded."""
    since = (datetime.now(UTC) + timedelta(seconds=1)).strftime(STAMP)
    wait_for(lambda: len(times_run_since(node, since)) >= count, what=f"{count} scheduled runs")


def times_run_since(node, since: str) -> set[datetime]:
    until = (datetime.now(UTC) + timedelta(seconds=2)).strftime(STAMP)
    found = f"job=tick&state=succeeded&since={since}&until={until}&limit=1000"
    return set(map(nominal, node.get(f"/api/v1/runs?{found}")["items"]))


@needs_faketime
def test_jobs_that_an_earlier_release_left_waiting_for_a_wrong_time_continue(tmp_path):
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
            what="a run that is due in a while",
        )
        node.stop()
        node.release = None
        fleet.set_clock(node, "+0")
        fleet.start(node)
        fleet.wait_ready()
        wait_ran_from_now_on(node)
        # Rows of the minutes that never were may stand before it.
        assert node.get("/api/v1/runs?job=tick&reason=clock_set_back&limit=1")["items"]


@needs_faketime
def test_no_node_follows_a_single_wrong_clock_and_no_script_starts_early(tmp_path):
    with ClockFleet(tmp_path, 3) as fleet:
        witness = tmp_path / "witness"
        witness.touch(mode=0o666)
        variables = " ".join(f"{k}={v}" for k, v in fleet.clock_of("$CRONCORD_NODE").items())
        see = (
            f'echo "$CRONCORD_NODE $CRONCORD_NOMINAL_TIME $({variables} date +%s.%N)" >> {witness}'
        )
        slow = fleet.followers()[0]
        assert slow.stop() == 0
        fleet.set_clock(slow, "-0.4")
        fleet.start(slow)
        fleet.wait_ready()
        slow.post("/api/v1/jobs", {**EACH_SECOND, "script": see, "target": {"every_node": True}})
        names = {"n1", "n2", "n3"}
        wait_for(lambda: names <= set(witness.read_text().split()), what="a run on each node")
        leader, other, _ = fleet.leader_first()
        offset = "-0.4" if leader is slow else "+0"
        fleet.set_clock(leader, "+2d")
        wait_ran_from_now_on(other, 5)
        fleet.set_clock(leader, offset)
        wait_ran_from_now_on(leader, 2)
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
        node.post(
            "/api/v1/jobs", {"name": "kept", "script": "echo precious", "retention": {"days": 90}}
        )
        kept = node.post("/api/v1/jobs/kept/run")["id"]
        fleet.wait_run(kept)
        # Of this one a single row is to be kept: when the others are gone, a pass has been made.
        short = {"name": "short", "script": "true", "retention": {"runs": 1}}
        node.post("/api/v1/jobs", short)
        for _ in range(3):
            fleet.wait_run(node.post("/api/v1/jobs/short/run")["id"])
        node.stop()
        fleet.set_clock(node, "+100d")
        node.PROGRAM = tuned({"logs.retention.PASS_SECONDS": 1.0})
        fleet.start(node)
        fleet.wait_ready()
        wait_for(lambda: len(rows_of(node, "short")) == 1, what="a pass of the retention")
        assert [row["id"] for row in rows_of(node, "kept")] == [kept]
        assert b"precious" in node.call("GET", f"/api/v1/runs/{kept}/log").body


def test_a_machine_that_slept_catches_up_at_once(tmp_path):
    machine = SleepyMachine(tmp_path)
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.start(environment={**os.environ, **machine.environment})
    with fleet:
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
            what="a run that was due meanwhile",
        )
        wait_for(
            lambda: all(len(rows_of(node, policy)) >= 3 for policy in ("skip", "run_once")),
            what="a record of each hour",
        )
        states = {
            policy: [row["state"] for row in rows_of(node, policy)]
            for policy in ("skip", "run_once")
        }
    assert states == {"skip": ["missed"] * 3, "run_once": ["succeeded", "missed", "missed"]}
    assert "clock" not in node.log.read_text()


@needs_faketime
@pytest.mark.full
def test_a_worker_whose_clock_jumps_ahead_shows_what_it_starts_and_catches_up_on_nothing(tmp_path):
    with ClockFleet(tmp_path, 1) as fleet:
        (member,) = fleet.nodes
        worker, clock = worker_of(member, "w1"), tmp_path / "w1.clock"
        clock.write_text("+0\n")
        fleet.start(worker)
        due = datetime.now(UTC) + HOUR / 2
        for name, schedule in (("daily", f"{due:%M %H} * * *"), ("often", "*/5 * * * * *")):
            job = {"name": name, "schedule": schedule, "timezone": "UTC", "autonomous": True}
            job |= {"script": f"touch {tmp_path}/{name}; exit 1", "target": {"nodes": ["w1"]}}
            member.post("/api/v1/jobs", job)
        wait_for((tmp_path / "often").exists, what="the first run")

        (aside := tmp_path / "ahead").write_text("+1h\n")
        aside.replace(clock)

        def early_failures():
            early = (it for it in rows_of(member, "often") if nominal(it) > due)
            return sum(it["state"] == "failed" for it in early)

        wait_for(lambda: early_failures() >= 2, what="the records of the early runs")
        assert (rows_of(member, "daily"), (tmp_path / "daily").exists()) == ([], False)

"""Batch scheduling during an upgrade: refused from 0.3.0 until it ends, and continued from 0.4.0."""

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.nodes.mixed_fleet import PATIENCE, MixedFleet
from tests.support.releases import releases
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

NEW_FIELDS = [
    {"schedule": "0 6 3B * *"},
    {"schedule": "0 6 25 * * roll previous"},
    {"schedule": "0 7 * * WED every 2 weeks from 2027-05-05"},
    {"schedule": "@oncalendar Mon..Thu 05:20"},
    {"schedule": "@rrule DTSTART:20270505T070000 RRULE:FREQ=MONTHLY;BYDAY=1WE"},
    {"schedule": "@after-end 10m"},
    {"business_days": {"week": "SUN-THU"}},
    {"day_starts_at": "05:00"},
    {"exit_codes": {"warning": [24]}},
    {"notify": {"on": ["warning"]}},
    {"wait_for": ["old-load"]},
    {"for_each": ["eu", "us"]},
    {"target": {"every_node": True}, "rollout": {"first": 1}},
]


def save_all(node):
    return [
        node.call("PUT", f"/api/v1/jobs/new-{number}", {"script": "true", **fields}).status
        for number, fields in enumerate(NEW_FIELDS)
    ]


def test_the_features_wait_for_the_last_node_and_see_runs_from_before_the_upgrade(tmp_path):
    release = next(it for it in releases() if it.level == 3)
    with http_sink() as sink, MixedFleet(tmp_path, release, sink) as fleet:
        fleet.settle()
        leader, first, last = fleet.leader_first()
        script = "echo ::warning few rows; echo ::item eu"
        last.post("/api/v1/jobs", {"name": "old-load", "script": script})
        old = fleet.wait_run(last.post("/api/v1/jobs/old-load/run")["id"], "succeeded")

        fleet.restart(first, None)
        fleet.restart(leader, None)
        fleet.check_on_time(first, leader)
        assert save_all(first) == [409] * len(NEW_FIELDS)
        first.post(
            "/api/v1/jobs", {"name": "lines", "script": script, "target": {"nodes": [first.name]}}
        )
        mixed = fleet.wait_run(first.post("/api/v1/jobs/lines/run")["id"], node=last)
        assert (mixed["state"], mixed["reason"]) == ("succeeded", None)

        fleet.restart(last, None)
        wait_for(lambda: last.get("/api/v1/cluster")["level"]["agreed"] >= 4, PATIENCE, "level 4")
        assert save_all(last) == [201] * len(NEW_FIELDS)
        day, done = old["nominal_time"][:10], tmp_path / "done"
        assert last.get(f"/api/v1/runs/{old['id']}")["business_date"] == day
        done.touch()
        report = {
            "name": "new-report",
            "wait_for": ["old-load"],
            "for_each": ["eu", "us"],
            "rollout": {"first": 1},
            "exit_codes": {"warning": [24]},
            "script": f"echo $CRONCORD_ITEM/$CRONCORD_BUSINESS_DATE >> {done}; exit 24",
        }
        last.post("/api/v1/jobs", report)
        last.post("/api/v1/jobs/new-report/run", {"business_date": day})
        wait_for(lambda: done.read_text().split() == [f"eu/{day}", f"us/{day}"], what="both items")
        fleet.check_on_time(*fleet.nodes)
        fleet.finish()
        fleet.check_states()


def test_a_wait_and_a_rollout_that_began_in_0_4_0_finish_once(tmp_path):
    release = next(it for it in releases() if it.level == 4)
    done, orders, go = (tmp_path / name for name in ("done", "orders.csv", "go"))
    done.touch()
    with http_sink() as sink, MixedFleet(tmp_path, release, sink) as fleet:
        fleet.settle()
        node = fleet.nodes[0]
        blocked = f"[ $CRONCORD_NODE != n2 ] || until [ -e {go} ]; do sleep 0.1; done"
        jobs = {
            "begin": {},
            "load": {},
            "report": {
                "after": ["begin"],
                "wait_for": ["load", {"file": str(orders), "steady_seconds": 0}],
            },
            "patch": {
                "script": f"echo patch-$CRONCORD_NODE >>{done}; {blocked}",
                "after": ["begin"],
                "target": {"every_node": True},
                "rollout": {"first": 1, "batch": 1, "max_failures": 0},
            },
            "verify": {"after": ["patch"]},
        }
        for name, fields in jobs.items():
            node.post("/api/v1/jobs", {"name": name, "script": f"echo {name} >>{done}"} | fields)
        begin = node.post("/api/v1/jobs/begin/run")["id"]
        before = ["begin", "patch-n1", "patch-n2"]
        wait_for(lambda: done.read_text().split() == before, what="the second node's turn")

        for each in reversed(fleet.leader_first()):
            fleet.restart(each, None)
        wait_for(lambda: node.get("/api/v1/cluster")["level"]["agreed"] >= 5, PATIENCE, "level 5")
        fleet.check_on_time(*fleet.nodes)
        for verb in ("pause", "resume"):
            for name in ("report", "patch"):
                node.post(f"/api/v1/jobs/{name}/{verb}")
        assert done.read_text().split() == before

        go.touch()
        orders.touch()
        day = node.get(f"/api/v1/runs/{begin}")["business_date"]
        node.post("/api/v1/jobs/load/run", {"business_date": day})
        flow = f"/api/v1/flows/{begin}"
        wait_for(lambda: node.get(flow)["outcome"] != "running", what="the workflow to end")
        assert node.get(flow)["outcome"] == "succeeded"
        fleet.finish()
        after = ["load", "patch-n3", "report", "verify"]
        assert sorted(done.read_text().split()) == sorted(before + after)
        fleet.check_states()

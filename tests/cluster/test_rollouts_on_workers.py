"""Rollouts on real workers, judged by what the scripts wrote."""

from datetime import UTC, datetime, timedelta
from itertools import accumulate

import pytest

from tests.support.nodes.fleet import Fleet, FleetNode, free_ports, wait_for

pytestmark = pytest.mark.cluster

ON_WORKERS = {"every_node": True, "labels": {"kind": "worker"}}
GOOD = """cd {directory}
echo "start $CRONCORD_NODE" >>good
until [ -e "go-$CRONCORD_NODE" ]; do sleep 0.1; done
echo "end $CRONCORD_NODE" >>good
"""


def add_worker(fleet, name):
    token_file = fleet.directory / f"{name}.token"
    made = fleet.nodes[0].post("/api/v1/cluster/join-token", {"role": "worker"})
    token_file.write_text(made["token"])
    arguments = [word for node in fleet.nodes for word in ("--join", node.url)]
    arguments += ["--join-token-file", str(token_file), "--role", "worker"]
    worker = FleetNode(fleet, name, *free_ports(2), [*arguments, "--label", "kind=worker"])
    worker.start()
    wait_until_up(fleet, [name])
    return worker


def wait_until_up(fleet, names):
    def are_up():
        nodes = fleet.leader().get("/api/v1/nodes")["items"]
        return {*names} <= {node["name"] for node in nodes if node["state"] == "up"}

    wait_for(are_up, what="the workers to be up")


def outcome(fleet, run_id):
    def ended():
        found = fleet.leader().get(f"/api/v1/flows/{run_id}")["outcome"]
        return found != "running" and found

    return wait_for(ended, what="the workflow to end")


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


@pytest.mark.parametrize(
    ("count", "batch"), [(5, 2), pytest.param(30, 3, marks=pytest.mark.slow, id="30-workers")]
)
def test_a_broken_script_runs_once_and_the_fixed_one_keeps_its_batch_size(tmp_path, count, batch):
    with Fleet(tmp_path) as fleet:
        names = [f"w{number:02}" for number in range(count)]
        workers = {name: add_worker(fleet, name) for name in names}
        patch = {
            "name": "patch",
            "script": f"echo $CRONCORD_NODE >>{tmp_path}/broken; exit 1",
            "target": ON_WORKERS,
            "rollout": {"first": 1, "batch": batch},
        }
        report = {"name": "report", "script": f"echo ran >>{tmp_path}/report"}
        for job in (patch, report | {"after": [{"job": "patch"}]}):
            fleet.leader().post("/api/v1/jobs", job | {"schedule": "@manual"})
        first = fleet.leader().post("/api/v1/jobs/patch/run")["id"]
        assert outcome(fleet, first) == "failed"
        assert lines(tmp_path / "broken") == names[:1]

        fixed = {"script": GOOD.format(directory=tmp_path)}
        fleet.leader().change("PATCH", "/api/v1/jobs/patch", fixed)
        fleet.leader().post(f"/api/v1/runs/{first}/continue")
        for number, name in enumerate(names):
            due = {f"start {it}" for it in names[: number + batch if number else 1]}
            wait_for(lambda due=due: due <= {*lines(tmp_path / "good")}, what="a full batch")
            if number % 10 == 1:
                workers[name].kill()
                workers[name].start()
            if number % 10 == 2:  # the result arrives during the election
                leader = fleet.leader()
                leader.kill()
                leader.start()
            (tmp_path / f"go-{name}").touch()
        assert outcome(fleet, first) == "succeeded"

    written = lines(tmp_path / "good")
    assert written[:2] == ["start w00", "end w00"]
    assert sorted(written) == [f"{event} {name}" for event in ("end", "start") for name in names]
    assert max(accumulate(1 if it.startswith("start") else -1 for it in written)) == batch
    assert lines(tmp_path / "report") == ["ran"]


def test_a_dead_canary_a_pause_and_a_blackout_each_hold_a_rollout(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        workers = {name: add_worker(fleet, name) for name in ("w1", "w2", "w3")}
        calendar = "/api/v1/calendars/freeze"
        never = {
            "name": "freeze",
            "periods": [{"start": "2001-01-01T00:00:00Z", "end": "2001-01-02T00:00:00Z"}],
        }
        node.change("PUT", calendar, never)
        patch = {
            "name": "patch",
            "script": GOOD.format(directory=tmp_path),
            "after": ["begin"],
            "calendars": ["freeze"],
            "target": ON_WORKERS,
            "rollout": {"first": 1, "batch": 1, "max_failures": 0},
        }
        for job in ({"name": "begin", "script": "true"}, patch):
            node.post("/api/v1/jobs", job)
        begin = node.post("/api/v1/jobs/begin/run")["id"]

        def wait_until(state, reason=None):
            query = f"/api/v1/runs?job=patch&state={state}" + f"&reason={reason}" * bool(reason)
            wait_for(lambda: node.get(query)["items"], what=f"a run that is {state}, {reason}")

        wait_for(lambda: lines(tmp_path / "good"), what="the canary")
        node.post("/api/v1/cluster/pause")
        (tmp_path / "go-w1").touch()
        wait_until("succeeded")
        workers["w1"].kill()
        wait_for(lambda: node.get("/api/v1/nodes/w1")["state"] == "down", what="w1 to be down")
        node.post("/api/v1/cluster/resume")
        wait_until("pending", "rollout_held")
        assert lines(tmp_path / "good") == ["start w1", "end w1"]

        workers["w1"].start()
        wait_for(lambda: "start w2" in lines(tmp_path / "good"), what="the second node")
        now = datetime.now(UTC)
        period = {"start": now.isoformat(), "end": (now + timedelta(days=1)).isoformat()}
        node.change("PUT", calendar, never | {"periods": [period]})
        (tmp_path / "go-w2").touch()
        (tmp_path / "go-w3").touch()
        wait_until("pending", "calendar")
        assert lines(tmp_path / "good")[-1] == "end w2"

        node.change("PUT", calendar, never)
        assert outcome(fleet, begin) == "succeeded"
    assert lines(tmp_path / "good") == [f"{it} {w}" for w in workers for it in ("start", "end")]

"""Three real nodes and the CLI: a green result means that the scripts ran, with the right inputs."""

import json
import os
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.nodes.fleet import Fleet, run_cli, wait_for
from tests.support.script_probes import Gate
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster


class User:
    """Applies job files and runs commands. Scripts append what they did to `$SEEN/<job>`."""

    def __init__(self, fleet, sink):
        self.fleet, self.sink, self.node = fleet, sink, fleet.nodes[0]
        self._seen = fleet.directory / "seen"
        self._seen.mkdir()

    def cli(self, line, *, status=0):
        token = self.fleet.token_file.read_text().strip()
        environment = os.environ | {"CRONCORD_URL": self.node.url, "CRONCORD_TOKEN": token}
        ended = run_cli(*line.split(), env=environment)
        assert ended.returncode == status, ended.stdout + ended.stderr
        return ended.stdout

    def job(self, name, script="", *, logs="ran", after=(), **fields):
        script = f'set -eu\n{script}\necho "{logs}" >> "$SEEN/$CRONCORD_JOB"\n'
        fields |= {"after": [{"job": each} for each in after]}
        job = {"name": name, "script": script, "environment": {"SEEN": str(self._seen)}}
        self.node.post("/api/v1/jobs", job | fields)

    def seen(self, name, count=0):
        path = self._seen / name
        path.touch()
        wait_for(lambda: path.read_text().count("\n") >= count, what=f"{count} runs of {name}")
        return path.read_text().splitlines()

    def runs(self, name):
        return self.node.get(f"/api/v1/runs?job={name}")["items"]

    def alert(self, name):
        def found():
            return [it for it in self.sink.payloads() if it["job"]["name"] == name]

        return wait_for(found, what=f"an alert about {name}")[0]


@pytest.fixture(scope="module")
def user(tmp_path_factory):
    with Fleet(tmp_path_factory.mktemp("work")) as fleet, http_sink() as sink:
        channel = {"kind": "webhook", "url": sink.url}
        fleet.nodes[0].change("PUT", "/api/v1/notifications/channels/ops", channel)
        fleet.nodes[0].change("PUT", "/api/v1/notifications/settings", {"channels": ["ops"]})
        yield User(fleet, sink)


def test_runs_that_share_a_lock_take_turns_and_all_run(user, tmp_path):
    exclusive = f"mkdir {tmp_path}/held; sleep 0.2; rmdir {tmp_path}/held"
    user.job("fan")
    for name in ("left", "right"):
        user.job(name, exclusive, after=["fan"], locks=["warehouse"])
    user.job("sum", after=["left", "right"], after_mode="all")
    assert "4 of 4 steps succeeded" in user.cli("job run fan --wait-workflow")
    assert user.seen("sum") == ["ran"]
    for name in ("vacuum", "dump"):
        user.job(name, exclusive, schedule="*/2 * * * * *", locks=["db"])
    for name in ("vacuum", "dump"):
        user.seen(name, 2)
    for name in ("vacuum", "dump"):
        user.node.post(f"/api/v1/jobs/{name}/pause")
        assert "failed" not in {run["state"] for run in user.runs(name)}


def test_delayed_runs_for_the_same_time_both_run(user):
    user.job("restore", "sleep 0.3", logs="$CUSTOMER", parameters=[{"name": "CUSTOMER"}])
    at = (datetime.now(UTC) + timedelta(seconds=3)).isoformat()
    for customer in "12":
        user.node.post("/api/v1/jobs/restore/run", {"parameters": {"CUSTOMER": customer}, "at": at})
    assert sorted(user.seen("restore", 2)) == ["1", "2"]


def test_a_step_gets_true_inputs_also_on_rerun_or_does_not_start(user):
    user.node.change("PUT", "/api/v1/secrets/DB", {"value": "shop"})
    declared = [{"name": "DRY_RUN", "kind": "boolean"}, {"name": "SIZE", "default": "1"}]
    export = 'echo "::output file=/srv/shop/dump"; head -c $SIZE /dev/zero > $CRONCORD_FILES/dump'
    user.job("export", export, secrets=["DB"], parameters=declared, limits={"files_bytes": 100})
    inputs = "$CRONCORD_OUTPUT_file $(wc -c < $CRONCORD_UPSTREAM_FILES/export/dump) $DRY_RUN"
    logs = f"{inputs} $CRONCORD_NOMINAL_TIME"
    user.job("archive", logs=logs, after=["export"], parameters=declared[:1])
    user.cli("job run export --param DRY_RUN=true --wait-workflow")
    (first,) = user.runs("archive")
    user.cli(f"run rerun {first['id']} --wait")
    assert user.seen("archive") == [f"/srv/shop/dump 1 true {first['nominal_time']}"] * 2
    user.cli("job run export --param SIZE=101 --wait-workflow", status=1)
    refused = user.runs("archive")[0]
    assert (refused["reason"], len(user.seen("archive"))) == ("dependency_failed", 2)
    assert user.runs("export")[0]["reason"] == "artifact_not_stored"


def test_a_failure_on_some_nodes_is_a_failure(user):
    user.job("rollout", '[ "$CRONCORD_SHARD_INDEX" = 0 ]', target={"every_node": True})
    user.cli("job run rollout --wait", status=1)
    assert user.node.get("/api/v1/jobs/rollout")["state"] == "failed"


def test_a_calendar_stops_a_step_and_the_workflow_is_incomplete(user):
    today = datetime.now(UTC).date()
    user.cli(f"calendar set freeze --date {today - timedelta(days=1)}/{today + timedelta(days=2)}")
    user.job("build")
    user.job("deploy", after=["build"], calendars=["freeze"])
    workflow = json.loads(user.cli("job run build --wait-workflow --json", status=1))
    (skipped,) = user.runs("deploy")
    assert (workflow["outcome"], skipped["state"]) == ("incomplete", "skipped")
    assert "freeze" in skipped["detail"]
    assert (user.seen("deploy"), user.alert("deploy")["event"]) == ([], "missed")


def test_a_deadline_alerts_while_an_earlier_step_hangs(user, tmp_path):
    gate = Gate(tmp_path / "gate")
    user.job("slow", gate.wait)
    user.job("report", after=["slow"], must_end_by="1s")
    user.cli("job run slow")
    assert (user.alert("report")["event"], user.runs("report")) == ("too_long", [])
    gate.open()
    user.seen("report", 1)


def test_a_backfill_reaches_the_second_job_for_every_day_although_the_leader_dies(user, tmp_path):
    gate, today = Gate(tmp_path / "gate"), datetime.now(UTC).date()
    leader, user.node, _ = user.fleet.leader_first()
    here = {"target": {"nodes": [user.node.name]}}
    user.job("extract", schedule="0 2 * * *", paused=True, **here)
    user.job("load", gate.wait, logs="${CRONCORD_NOMINAL_TIME:0:10}", after=["extract"], **here)
    days = [str(today - timedelta(days=ago)) for ago in range(7, 0, -1)]
    user.cli(f"job backfill extract --since {days[0]} --until {today} --dependents")
    user.seen("extract", 3)
    leader.kill()
    user.seen("extract", 7)
    gate.open()
    assert user.seen("load", 7) == days
    leader.start()
    user.fleet.wait_ready()


def test_an_empty_list_ends_only_its_own_branch(user):
    user.job("prepare")
    user.job("orders", after=["prepare"])
    user.job("refunds", after=["prepare"], for_each={"from": "prepare"})
    user.job("total", after=["refunds"])
    user.job("announce", after=["orders", "total"], after_mode="all")
    user.job("unmount", logs="$CRONCORD_UPSTREAM_REASON")
    always = {"after": [{"job": "total", "on": "always"}]}
    user.node.change("PATCH", "/api/v1/jobs/unmount", always)
    printed = user.cli("job run prepare --wait-workflow")
    assert "5 of 6 steps succeeded, 1 with nothing to do; total did not run because" in printed
    seen = [user.seen(it) for it in ("refunds", "total", "announce", "unmount")]
    assert seen == [[], [], ["ran"], ["nothing_to_do"]]


def test_a_continued_and_renamed_group_is_merged_again_from_one_directory(user, tmp_path):
    script = (
        f'[ $CRONCORD_ITEM != b -o -e {tmp_path}/fixed ]; touch "$CRONCORD_FILES/$CRONCORD_ITEM"'
    )
    user.job("shops", script, for_each=["a", "b", "c"], rollout={"max_failures": 1})
    user.job("gather", 'cd "$CRONCORD_UPSTREAM_FILES"', logs="$(echo */*)", after=["shops"])
    assert "1 with a warning" in user.cli("job run shops --wait-workflow")
    (tmp_path / "fixed").touch()
    user.cli("job edit shops --name stores")
    printed = user.cli(f"run continue {user.runs('stores')[0]['id']} --wait")
    assert printed.endswith("Workflow succeeded: 2 of 2 steps succeeded.\n")
    assert user.seen("gather") == ["shops/a shops/c", "stores/a stores/b stores/c"]

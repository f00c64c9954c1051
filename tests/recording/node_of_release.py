"""The data directory of a node of a release, and a backup of it, with what its API said of them.

The node is a real one. It lives as a user's does: jobs that succeed, fail, are tried again and follow
each other, secrets, people, channels; at its end a script is still running. `activity_since_2` has what it does
besides.
"""

import json
import lzma
import tarfile
import time
from collections.abc import Iterable
from pathlib import Path

import psutil

from tests.recording import activity_since_2
from tests.support.nodes.fleet import TOKEN, Fleet, FleetNode, wait_for
from tests.support.releases import Release

_CODE = """
from croncord.__main__ import main
from croncord.raft import applier

applier.SNAPSHOT_ENTRIES = 50
raise SystemExit(main())
"""
SMALL_SNAPSHOTS = ("-c", _CODE)
"""Runs the release as it is, but for snapshots after few entries: the disk is to hold one."""

ASKED = (
    "/api/v1/jobs?limit=500",
    "/api/v1/runs?limit=500",
    "/api/v1/users",
    "/api/v1/tokens",
    "/api/v1/secrets",
    "/api/v1/calendars",
    "/api/v1/views",
    "/api/v1/notifications/channels",
    "/api/v1/notifications/settings",
    "/api/v1/notifications",
    "/api/v1/audit?limit=500",
    "/api/v1/jobs/whole",
    "/api/v1/jobs/whole/versions",
)
"""What must be answered as it was, by a node of any level."""

LEFT_OPEN = ("hangs", *activity_since_2.LEFT_OPEN)
"""Jobs of which a run is not over when the node ends."""
PASSWORD = "correct horse battery"
WHOLE = {
    "name": "whole",
    "script": "#!/bin/sh\nexit 0\n",
    "schedule": ["0 4 1 1 *", "@every 5000h"],
    "description": "Says everything",
    "owner": "ada",
    "tags": ["books"],
    "timezone": "Europe/Berlin",
    "dst": "once",
    "start_at": "2026-01-01T00:00:00Z",
    "end_at": f"{activity_since_2.NEXT_YEAR + 2}-01-01T00:00:00Z",
    "jitter_seconds": 5,
    "working_directory": "/",
    "user": "",
    "environment": {"MODE": "full"},
    "target": {"nodes": ["n1"], "strategy": "hash"},
    "overlap": "queue_one",
    "misfire": {"policy": "run_all", "window_seconds": 600, "max_runs": 5, "per_minute": 6},
    "delivery": "at_least_once",
    "timeout_seconds": 600,
    "kill_grace_seconds": 3,
    "retries": {"count": 3, "delay_seconds": 5, "backoff": 2.5, "max_delay_seconds": 20},
    "limits": {"log_bytes": 2**20, "on_limit": "kill", "open_files": 64},
    "umask": "027",
    "nice": 5,
    "ionice": "idle",
    "pause_after_failures": 3,
    "after": [{"job": "hello", "on": "failure"}],
    "retention": {"runs": 10, "days": 30, "bytes": 2**20},
    "calendars": ["office"],
    "locks": ["db:2"],
    "secrets": ["DB_PASSWORD"],
    "notify": {"on": ["failure"], "channels": ["page"], "too_long_seconds": 60},
    "expect_within_seconds": 30_000_000,
}


class RecordedFleet(Fleet):
    """One node of a release, which takes many snapshots."""

    def __init__(self, directory: Path, release: Release) -> None:
        page = directory / "page"
        page.write_text("#!/bin/sh\ncat >/dev/null\n")
        page.chmod(0o755)
        super().__init__(directory, 1, "--notify-command", f"page={page}")
        self.nodes[0].release = release
        self.nodes[0].PROGRAM = SMALL_SNAPSHOTS


def whole(level: int) -> dict:
    """Return a job with all fields that a level knows."""
    return WHOLE if level < 2 else activity_since_2.whole(WHOLE)


def live(fleet: Fleet, level: int) -> dict[str, str]:
    """Do what users do at a level; returns the keys that they were given."""
    node, every_field = fleet["n1"], whole(level)

    def put(path: str, body: dict) -> None:
        answer = node.call("PUT", f"/api/v1/{path}", body)
        assert answer.status == 200, (path, answer.body)

    def job(name: str, script: str, **fields) -> None:
        node.post("/api/v1/jobs", {"name": name, "script": script, **fields})

    def run(name: str, **body) -> str:
        return node.post(f"/api/v1/jobs/{name}/run", body)["id"]

    put("calendars/office", {"name": "office", "times": ["09:00-17:00"], "weekdays": ["mon"]})
    put("secrets/DB_PASSWORD", {"value": "hunter22"})
    put("notifications/channels/page", {"kind": "command", "command": "page"})
    put("notifications/channels/mail", {"kind": "email", "to": ["ops@example.com"]})
    put("notifications/channels/hook", {"kind": "webhook", "url": "http://127.0.0.1:1/secret"})
    put("notifications/settings", {"channels": ["page"]})
    put("views/runs/bad", {"query": "state=failed"})
    node.post("/api/v1/users", {"name": "ada", "role": "operator", "password": PASSWORD})
    node.post("/api/v1/tokens", {"name": "ci", "role": "viewer"})
    job("hello", "seq 1 2000; echo to stderr >&2; echo ::output file=/tmp/x\n")
    job("follows", 'echo "got $CRONCORD_OUTPUT_file"\n', after=[{"job": "hello"}])
    job("breaks", "echo no space left; exit 3\n", retries={"count": 1, "delay_seconds": 0})
    job("uses", 'test "$DB_PASSWORD" = hunter22\n', secrets=["DB_PASSWORD"])
    job("environment", "env | cut -d= -f1 | sort\n")
    job("hangs", "echo begun; sleep 600\n", notify={"muted": True})
    job("gone", "true\n")
    node.post("/api/v1/jobs", every_field)
    runs = [run(name) for name in ("hello", "breaks", "uses", "environment", "gone")]
    for run_id in runs:
        fleet.wait_run(run_id)
    for number in range(30):
        fleet.wait_run(run("hello" if number % 10 == 0 else "uses"))
    put("jobs/whole", every_field | {"description": "Says everything, in its second version"})
    assert node.call("DELETE", "/api/v1/jobs/gone").status == 204
    keys = {}
    if level >= 2:
        keys = activity_since_2.settle(
            node, {"kind": "command", "command": "page"}, {"channels": ["page"]}
        )
        activity_since_2.use(fleet, node, keys)
        activity_since_2.leave_open(fleet, node)
    fleet.wait_run(run("hangs"), "running")
    wait_for((node.data_dir / "raft" / "snapshot").exists, 30, "a snapshot")
    wait_for(lambda: not _is_busy(node), 30, "what follows to be over")
    return keys


def _is_busy(node: FleetNode) -> bool:
    waiting = [each["state"] for each in node.get("/api/v1/notifications")["items"]]
    runs = node.get("/api/v1/runs?limit=500")["items"]
    return "pending" in waiting or any(
        run["state"] in ("pending", "running") and run["job"] not in LEFT_OPEN for run in runs
    )


def asked(node: FleetNode, level: int) -> list[str]:
    """Return what a node of a level is asked for."""
    return [*ASKED, *(activity_since_2.asked(node) if level >= 2 else ())]


def answers(node: FleetNode, paths: Iterable[str]) -> dict:
    """Return what the node says to each of these, what its runs printed, and the files they had."""
    told = {path: node.get(path) for path in paths}
    runs = [run["id"] for run in told[ASKED[1]]["items"] if run["state"] in ("succeeded", "failed")]
    texts = {run: f"/api/v1/runs/{run}/log" for run in runs}
    texts |= {path: path for path in activity_since_2.files(told)}
    outputs = {name: node.call("GET", path).body.decode() for name, path in texts.items()}
    return {"asked": told, "outputs": outputs}


def record(release: Release, work: Path, directory: Path) -> None:
    """Write `node.tar.xz`, `croncord.backup` and `answers.json.xz`."""
    with RecordedFleet(work, release) as fleet:
        node = fleet["n1"]
        keys = live(fleet, release.level)
        told = answers(node, asked(node, release.level)) | {"keys": keys}
        backup = directory / "croncord.backup"
        release.python(
            release.source / "croncord" / "__main__.py",
            *("--url", node.url, "--token", TOKEN),
            *("cluster", "backup", "--output", "--force", backup),
        )
        assert node.stop() == 0
        told["stopped_at"] = time.time()
        _end_scripts(node)
    for path in node.data_dir.rglob("reserve"):
        path.unlink()  # random bytes, made anew where they are missing
    with tarfile.open(directory / "node.tar.xz", "w:xz") as tar:
        tar.add(node.data_dir, node.name)
    (directory / "answers.json.xz").write_bytes(lzma.compress(json.dumps(told).encode()))


def _end_scripts(node: FleetNode) -> None:
    """Pull the plug on what still runs: for who starts next it is as after a power cut."""
    found = {
        each
        for process in psutil.process_iter(["cwd"])
        if (process.info["cwd"] or "").startswith(str(node.data_dir))
        for each in (process, *process.children(recursive=True))
    }
    for process in found:
        process.suspend()  # none is to see another one end, and write that down
    for process in found:
        process.kill()

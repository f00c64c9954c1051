"""The data directory and the backup of each release open in this one, and everything is there.

The clock of the nodes stands a minute after the release was stopped: what is kept for some days is kept.
"""

import json
import lzma
import os
import subprocess
import sys
import tarfile
import time
from collections.abc import Collection, Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.cluster.test_access_everywhere import ask
from tests.recording import activity_since_2
from tests.recording.node_of_release import LEFT_OPEN, PASSWORD, answers
from tests.support.nodes.fleet import Fleet
from tests.support.prerequisites import require
from tests.support.released_surface import documented
from tests.support.releases import releases

pytestmark = pytest.mark.cluster

EACH_RELEASE = pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)

CONDITIONAL_VARIABLES = tuple(
    f"CRONCORD_{it}"
    for it in ("UPSTREAM_", "OUTPUT_", "ITEM", "FILE", "MISSING_INPUTS", "PYTHON", "RUN_SERVICE")
)
"""The beginnings of the variables that a plain job does not get."""
REWORDED = {
    "0 of 1 node match now": "0 of 1 node matches",
    "1 of 1 node matches now": "1 of 1 node matches",
    "a run of reviewed waits for approval": "a run of reviewed is waiting for approval",
    "breaks failed (exit status 3)": "breaks failed (exit code 3)",
    "mends failed (exit status 1)": "mends failed (exit code 1)",
    "mends works again": "mends recovered",
}
"""Old and present wording of `text` fields. They are not stored: a node words them for each response."""
CORRECTED = {"mends": {"state": "succeeded"}, "joins": {"state": "succeeded"}}
"""These jobs succeeded after a resume. Earlier releases could show the run before it, by its id."""


def recorded(release) -> dict:
    return json.loads(lzma.decompress((release.data / "answers.json.xz").read_bytes()))


def then(told, directory: Path) -> dict[str, str]:
    """Return an environment whose processes see the time of the recording.

    Under libfaketime, a thread's wait with a timeout would never end.
    """
    away = round(told["stopped_at"] + 60 - time.time())
    library = directory / "shifted_clock.so"
    options = ["-std=gnu11", "-shared", "-fPIC", f"-DSHIFT_SECONDS={away}", "-o", library]
    source = ROOT / "tests/support/system/shifted_clock.c"
    subprocess.run([require("cc"), *options, source], check=True)
    return {**os.environ, "LD_PRELOAD": str(library)}


def missing(was, now, path="") -> list[str]:
    """Return what was told and is not any more. More may be told.

    What stands in lists is compared by its id or name; without one, by its place.
    """
    if isinstance(was, dict) and isinstance(now, dict):
        was = with_explicit_users(was, now)
        told = [key for key in was if was[key] is not None]
        return [it for key in told for it in missing(was[key], now.get(key), f"{path}.{key}")]
    if isinstance(was, list) and isinstance(now, list) and was and isinstance(was[0], dict):
        found = dict(_by_name(now))
        return [it for name, each in _by_name(was) for it in missing(each, found.get(name), path)]
    if path.endswith(".text"):
        was = REWORDED.get(was, was)
    return [] if was == now else [f"{path} was {was!r} and is {now!r}"]


def with_explicit_users(was: dict, now: dict) -> dict:
    """Return a job or grant with what level 8 makes explicit, if it has done so."""
    if was.get("user") == "" and now.get("user") == "root" and "version" in was:
        saved = {"version": was["version"] + 1, "updated_by": "cluster", "updated_at": None}
        return was | {"user": "root"} | saved
    if was.get("run_as") == [] and was.get("role") == "operator" and was.get("tags"):
        return was | {"run_as": ["nobody"]}
    return was


def _by_name(items: list[dict]) -> Iterator[tuple[object, dict]]:
    for place, item in enumerate(items):
        names = (item.get(key) for key in ("id", "name", "index", "version", "job"))
        yield next(filter(None, names), place), item


def kept(told: dict, left_out: Collection[str]) -> dict:
    """Return what was told, without these jobs and their runs, and which run of a job was the last."""
    asked = dict(told["asked"])
    for path, names in (("/api/v1/jobs?limit=500", "name"), ("/api/v1/runs?limit=500", "job")):
        items = [item for item in asked[path]["items"] if item[names] not in left_out]
        if names == "name":
            items = [item | CORRECTED.get(item["name"], {}) for item in items]
        asked[path] = {"items": [{**item, "last_run": None} for item in items]}
    return {"asked": asked, "outputs": told["outputs"]}


def sign_in(node) -> int:
    form = f"name=ada&password={PASSWORD.replace(' ', '+')}"
    return ask(
        node, "POST", "/login", form, **{"Content-Type": "application/x-www-form-urlencoded"}
    )[0]


class OldFleet(Fleet):
    """One node in the time in which a release was stopped, on the disk that it left."""

    def __init__(self, directory: Path, told: dict) -> None:
        page = directory / "page"
        page.write_text("#!/bin/sh\ncat >/dev/null\n")
        page.chmod(0o755)
        super().__init__(directory, 1, "--notify-command", f"page={page}")
        self.environment = then(told, directory)

    def start_cluster(self) -> None:
        self.nodes[0].start(environment=self.environment)
        self.wait_ready()


@EACH_RELEASE
def test_a_node_starts_with_the_disk_of_a_release(release, tmp_path):
    told = recorded(release)
    with tarfile.open(release.data / "node.tar.xz") as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # absent in Python 3.11.2
        tar.extractall(tmp_path)  # noqa: S202 - the project's own recording
    with OldFleet(tmp_path, told) as fleet:
        node = fleet["n1"]
        hung = node.get("/api/v1/runs?job=hangs")["items"][0]["id"]
        assert fleet.wait_run(hung)["state"] == "lost"
        assert missing(kept(told, ["hangs"]), answers(node, told["asked"])) == []
        assert sign_in(node) == 303
        assert node.get("/api/v1/audit/verify")["intact"]
        run_id = node.post("/api/v1/jobs/uses/run")["id"]
        assert fleet.wait_run(run_id)["state"] == "succeeded", "the secret can be opened"
        check_surface(fleet)
        if release.level >= 2:
            activity_since_2.go_on(fleet, node, told["keys"])
            activity_since_2.end_waiting(fleet, node, told["keys"])


def check_surface(fleet) -> None:
    """What the manual of 0.7.0 promises, and only a running node shows, is there."""
    node = fleet["n1"]
    run_id = node.post("/api/v1/jobs/environment/run")["id"]
    fleet.wait_run(run_id)
    variables = node.call("GET", f"/api/v1/runs/{run_id}/log").body.decode().split()
    expected = [it for it in documented("variable") if not it.startswith(CONDITIONAL_VARIABLES)]
    assert [it for it in expected if it not in variables] == []
    metrics = node.call("GET", "/metrics").body.decode()
    absent = [it for it in documented("metric") if f"# TYPE {it} " not in metrics]
    assert absent == ["croncord_certificate_expires_seconds"], "this node has no certificate"


@EACH_RELEASE
def test_a_new_cluster_begins_with_the_backup_of_a_release(release, tmp_path):
    told = recorded(release)
    with tarfile.open(release.data / "node.tar.xz") as tar:
        secret = tar.extractfile("n1/cluster.secret").read()
    (tmp_path / "old-secret").write_bytes(secret)
    (tmp_path / "old-secret").chmod(0o600)
    fleet = OldFleet(tmp_path, told)
    node = fleet["n1"]
    done = subprocess.run(
        [
            *(
                sys.executable,
                "-m",
                "croncord",
                "cluster",
                "restore",
                release.data / "croncord.backup",
            ),
            *("--data-dir", node.data_dir, "--name", "n1", "--raft", node.raft),
            *("--secret-file", tmp_path / "old-secret"),
        ],
        env=fleet.environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    node._arguments += ["--secret-file", str(tmp_path / "old-secret")]
    with fleet:
        now = answers(node, told["asked"])
        assert now["outputs"] == told["outputs"]
        assert missing(kept(told, LEFT_OPEN), now) == []
        assert sign_in(node) == 303
        assert node.get("/api/v1/audit/verify")["intact"]
        run_id = node.post("/api/v1/jobs/uses/run")["id"]
        assert fleet.wait_run(run_id)["state"] == "succeeded", "the secret can be opened"
        if release.level >= 2:
            activity_since_2.go_on(fleet, node, told["keys"])

"""A real node starts and runs jobs without a temporary directory or an optional speed-up."""

import errno
import os
import tempfile
from pathlib import Path

import pytest

from croncord.node.process.launcher import PROGRAM
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.prerequisites import needs_compiled_shim
from tests.support.system.restricted_machine import restricted

pytestmark = pytest.mark.cluster

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root runs jobs as another user")
HANG_SECONDS = 60
WHICH_SHIM = "readlink /proc/$PPID/exe"


def one_node(directory, *arguments, **restrictions):
    fleet = Fleet(directory, 1, *arguments)
    (node,) = fleet.nodes
    node.data_dir.mkdir(mode=0o700, exist_ok=True)
    node.inside = restricted(**restrictions)
    return fleet, node


def run(node, name, script, **fields):
    """Return the ended run of a new job, with its log as `text`."""
    node.post("/api/v1/jobs", {"name": name, "script": script, **fields})
    return ended(node, node.post(f"/api/v1/jobs/{name}/run")["id"])


def ended(node, run_id):
    found = node.fleet.wait_run(run_id, seconds=HANG_SECONDS)
    return found | {"text": node.call("GET", f"/api/v1/runs/{run_id}/log").body.decode()}


def lines_with(node, text):
    return [line for line in node.log.read_text().splitlines() if text in line]


def assert_runs_jobs(node, *, compiled):
    for name in ("first", "second"):
        done = run(node, name, WHICH_SHIM)
        assert (done["state"], done["detail"]) == ("succeeded", "")
        assert (PROGRAM.name in done["text"]) == compiled
    # Here a compiled shim needs the file with the Python code.
    assert run(node, "slow", "sleep 600", timeout_seconds=1)["state"] == "timed_out"
    assert "Traceback" not in node.log.read_text()


def assert_takes_uploads(node):
    parameters = [{"name": "REPORT", "kind": "file"}]
    node.post("/api/v1/jobs", {"name": "load", "script": 'cat "$REPORT"', "parameters": parameters})
    part = 'Content-Disposition: form-data; name="REPORT"; filename="r.csv"'
    form = f"--x\r\n{part}\r\n\r\na,b\r\n--x--\r\n".encode()
    kind = "multipart/form-data; boundary=x"
    answer = node.call("POST", "/api/v1/jobs/load/run", form, Content_Type=kind)
    assert answer.status < 300, answer.body
    assert ended(node, answer.json()["id"])["text"] == "a,b"


def test_node_works_when_only_the_data_directory_is_writable(tmp_path):
    pager = tmp_path / "pager"
    pager.write_text("#!/bin/sh\ngrep -q event\n")
    pager.chmod(0o755)
    command = ("--notify-command", f"page={pager}")
    fleet, node = one_node(tmp_path, *command, writable=[tmp_path / "n1"])
    with fleet:
        assert "Read-only file system" in run(node, "proof", "mktemp")["text"]
        assert_runs_jobs(node, compiled=PROGRAM.exists())
        assert_takes_uploads(node)
        channel = "/api/v1/notifications/channels/page"
        assert node.call("PUT", channel, {"kind": "command", "command": "page"}).status < 300
        node.post(f"{channel}/test")
        first = wait_for(
            lambda: node.get("/api/v1/notifications")["items"][0]["attempts"][:1],
            HANG_SECONDS,
            "a delivery attempt",
        )
        assert first[0]["error"] == ""
    assert len(lines_with(node, "no writable temporary directory has free space")) == 1
    assert len(lines_with(node, "using the compiled shim")) == PROGRAM.exists()


def test_node_works_when_the_temporary_directory_is_full(tmp_path, monkeypatch):
    small = tmp_path / "small"
    small.mkdir()
    monkeypatch.setenv("TMPDIR", str(small))
    fleet, node = one_node(tmp_path, tmpfs={small: "32k"})
    with fleet:
        assert "No space left" in run(node, "fill", f"cat /dev/zero > {small}/junk")["text"]
        assert_runs_jobs(node, compiled=PROGRAM.exists())
        assert_takes_uploads(node)


@needs_root
def test_job_of_another_user_runs_after_a_job_filled_the_temporary_directory(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as small:
        monkeypatch.setenv("TMPDIR", small)
        fleet, node = one_node(tmp_path, tmpfs={small: "4m"})
        with fleet:
            assert run(node, "before", 'echo "$0"', user="nobody")["text"].startswith(small)
            assert "No space left" in run(node, "fill", f"cat /dev/zero > {small}/junk")["text"]
            done = run(node, "after", 'id -un; touch "$CRONCORD_FILES/made"', user="nobody")
            assert (done["state"], done["text"]) == ("succeeded", "nobody\n")


@needs_root
def test_job_of_another_user_needs_only_a_data_directory_that_it_can_enter():
    with tempfile.TemporaryDirectory() as place:
        directory = Path(place)
        directory.chmod(0o711)
        fleet, node = one_node(directory, writable=[directory / "n1"])
        with fleet:
            refused = run(node, "before", "id -un", user="nobody")
            assert refused["reason"] == "start_failed"
            assert refused["detail"].endswith(f"chmod o+x {node.data_dir}")
            node.data_dir.chmod(0o701)
            assert run(node, "after", "id -un", user="nobody")["text"] == "nobody\n"


@needs_compiled_shim
@pytest.mark.parametrize(
    ("restrictions", "line"),
    [
        ({"hide": [PROGRAM]}, "the compiled shim cannot be used"),
        (
            {"refuse": {"signalfd4": errno.EPERM}},
            "using the Python shim (run supervisor) for all runs",
        ),
    ],
    ids=["cannot-be-executed", "keeps-dying"],
)
def test_python_shim_takes_over_from_a_broken_compiled_shim(tmp_path, restrictions, line):
    fleet, node = one_node(tmp_path, **restrictions)
    with fleet:
        assert_runs_jobs(node, compiled=False)
    assert len(lines_with(node, line)) == 1


def test_node_works_without_control_groups_and_a_count_of_threads(tmp_path):
    fleet, node = one_node(tmp_path, hide=["/sys/fs/cgroup", "/proc/sys/kernel/threads-max"])
    with fleet:
        assert_runs_jobs(node, compiled=PROGRAM.exists())
    assert len(lines_with(node, "runs will not use cgroups")) == 1
    assert len(lines_with(node, "cannot monitor how many more processes")) == 1


REFUSES_LIMITS = """
import resource, runpy

def refuse(*_):
    raise ValueError("not allowed to raise maximum limit")

resource.setrlimit = resource.prlimit = refuse
runpy.run_module("croncord", run_name="__main__")
"""


def test_node_works_when_it_cannot_raise_its_limit_of_open_files(tmp_path):
    fleet, node = one_node(tmp_path)
    node.PROGRAM = ("-c", REFUSES_LIMITS)
    with fleet:
        assert run(node, "hello", "echo hello")["text"] == "hello\n"
    assert len(lines_with(node, "cannot raise the open file limit above")) == 1

"""The error and the execution context that a node reports for an attempt."""

import json
import os
import pwd
from pathlib import Path

import pytest

from croncord.domain.runs.record import Execution
from croncord.node.process import launch_spec
from croncord.node.process.diagnosis import SEARCHED_BYTES, LogEnd
from croncord.protocol.log_frames import STDERR, STDOUT, SYSTEM, Frame
from croncord.text.error_line import ERROR_CHARACTERS, is_source_of

CAPTURED = json.loads((Path(__file__).parents[3] / "data/failed_scripts.json").read_bytes())
"""The real output of runtimes and tools, in the order in which it arrived."""
STREAMS = {"stdout": STDOUT, "stderr": STDERR, "system": SYSTEM}


def error_in(*log, outcome="exited", frame_bytes=60_000):
    end = LogEnd()
    for stream, text in log:
        data = text.encode()
        for at in range(0, len(data), frame_bytes):
            end.feed([Frame(STREAMS[stream], 0, 0, data[at : at + frame_bytes])])
    return end.error({"outcome": outcome})


@pytest.mark.parametrize("name", CAPTURED)
def test_error_of_real_output(name):
    log, error = CAPTURED[name]["log"], CAPTURED[name]["error"]
    assert error_in(*log) == error_in(*log, frame_bytes=7) == error
    assert any(is_source_of(line, error) for _, text in log for line in text.split("\n"))


def test_error_is_found_above_a_thousand_frames():
    log = "java.lang.StackOverflowError\n" + "\tat com.example.Tree.walk(Tree.java:12)\n" * 1024
    assert error_in(("stderr", log)) == "java.lang.StackOverflowError"


def test_one_stream_does_not_displace_the_other():
    files = ("stdout", "photos/a.jpg\n" * SEARCHED_BYTES)
    assert error_in(("stderr", "cannot read b.jpg\n"), files) == "cannot read b.jpg"
    bar = ("stderr", "\r 50%|█████     |" * SEARCHED_BYTES)
    assert error_in(("stdout", "cannot read b.jpg\n"), bar) == "cannot read b.jpg"


def test_line_is_not_split_by_the_other_stream():
    log = ("stderr", "cannot read"), ("stdout", "working\n"), ("stderr", " b.jpg")
    assert error_in(*log) == "cannot read b.jpg"


def test_old_error_loses_to_a_much_later_message():
    log = "ERROR: row 1 is invalid\n" + "INFO row loaded\n" * 50 + "the totals differ\n"
    assert error_in(("stderr", log)) == "the totals differ"


def test_timeout_is_not_blamed_on_an_earlier_error():
    log = ("stdout", "ERROR: row 1 is invalid\n" + "row loaded\n" * 20 + "waiting for the lock\n")
    assert error_in(log, outcome="timed_out") == "waiting for the lock"


def test_messages_of_the_node_are_no_error():
    pull = ("stderr", "Error: slow mirror\npulled the image app:1\n")
    assert error_in(pull, ("system", "cannot remove the container\n")) == ""


@pytest.mark.parametrize(
    "wrapper",
    ["systemd: a.service: Failed to kill control group", "Error: a command exited with code 250"],
)
def test_a_wrappers_line_is_the_error_only_of_a_silent_program(wrapper):
    assert error_in(("stdout", "quota reached\n"), ("stderr", wrapper)) == "quota reached"
    assert error_in(("stdout", "::progress 5\n"), ("stderr", wrapper)) == wrapper


def test_a_failed_pull_is_no_error_if_the_container_starts():
    pull = ("stderr", "Error: no login\nusing the node's copy of the image app:1\n")
    assert error_in(pull, ("stdout", "quota reached\n")) == "quota reached"


def test_long_error_keeps_its_start_and_its_end():
    error = error_in(("stderr", f"Error: {'x' * 9000}: Connection refused\n"))
    assert (error[:8], error[-7:], len(error)) == ("Error: x", "refused", ERROR_CHARACTERS)


async def test_failed_script_reports_its_error_and_execution_context(bench, tmp_path):
    script = "#!/bin/bash -e\ntrap 'seq 50' EXIT\npg_dumpx shop"
    _, end = await bench.run(script, working_directory=str(tmp_path), environment={"PATH": "/bin"})
    assert (end.exit_code, end.error) == (127, "line 3: pg_dumpx: command not found")
    user = pwd.getpwuid(os.geteuid()).pw_name
    assert end.execution == Execution(
        user=user, directory=str(tmp_path), interpreter="/bin/bash -e", path="/bin"
    )


async def test_successful_script_has_no_error_and_the_default_path(bench):
    _, end = await bench.run("echo ERROR: ignored >&2")
    assert end.error == ""
    assert end.execution.path == Execution().path == launch_spec.PATH


async def test_secrets_stay_masked(bench):
    secrets = {"TOKEN": "hunter2-secret", "PATH": "/hidden/bin:/bin"}
    _, end = await bench.run('echo "wrong token $TOKEN"; seq 50; exit 1', secrets=secrets)
    assert (end.error, end.execution.path) == ("wrong token ***", "")


async def test_missing_home_records_the_directory_that_was_used(bench):
    _, end = await bench.run("true", working_directory="", environment={"HOME": "/missing"})
    assert end.execution.directory == "/"


async def test_interpreter_that_is_not_utf8_can_be_stored(bench):
    _, end = await bench.run(b"#!/bin/true \xff\n")
    assert end.execution.interpreter == "/bin/true ?"

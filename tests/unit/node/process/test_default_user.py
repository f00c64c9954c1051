"""Scripts of a root daemon whose job user is unprivileged."""

# ruff: noqa: ASYNC240

import os
from pathlib import Path

import pytest

from croncord.clock import SystemClock
from croncord.node.process import launcher
from croncord.node.process.job_users import JobUsers, find_account
from croncord.node.process.runner import ProcessRunner

pytestmark = [pytest.mark.heavy, pytest.mark.skipif(os.geteuid() != 0, reason="switches users")]

SECRETS = {"TOKEN": "a-long-secret"}
NO_HOME = {"working_directory": "", "environment": {"HOME": "/no/home"}}
NOTE = "cannot change to the home directory /no/home (No such file or directory)"


@pytest.fixture
async def node(bench):
    await bench.runner.stop()
    bench.runner = ProcessRunner(bench.runs, bench.logs, SystemClock(), users=JobUsers("daemon"))
    await bench.runner.start()
    return bench


@pytest.mark.parametrize("secrets", [{}, SECRETS])
async def test_a_script_gets_only_its_users_ids_variables_and_descriptors(node, secrets):
    script = (
        "grep -E '^(Uid|Gid|Groups|CapPrm)' /proc/$$/status; env | grep -c SCRIPT_; ls /dev/fd/"
    )
    key, end = await node.run(f"#!/bin/sh\n{script}; pwd", secrets=secrets, **NO_HOME)
    user = find_account("daemon")
    ids = ["Uid:", *[user.uid] * 4, "Gid:", *[user.gid] * 4, "Groups:", *user.groups]
    expected = [*ids, "CapPrm:", "0" * 16, 0, *range(4), "/"]
    assert node.logs.output(key).decode().split() == [*map(str, expected)]
    assert end.detail == f"{NOTE}; the script ran in /"
    assert end.execution.directory == "/"


async def test_a_missing_home_needs_no_python_and_is_still_noted_after_a_kill(node):
    key = await node.launch("echo ready $PPID; sleep 1000", **NO_HOME)
    await node.logs.until_output(key, b"\n")
    shim = Path(f"/proc/{int(node.logs.output(key).split()[1])}/exe")
    assert (shim.resolve() == launcher.PROGRAM) == launcher.PROGRAM.exists()
    await node.runner.kill(key, grace_seconds=0)
    assert (await node.runner.wait(key)).detail.count(NOTE) == 1


@pytest.mark.parametrize(
    ("script", "changes", "cause"),
    [
        ("true", {"working_directory": "/root/absent"}, "cannot change to the working directory"),
        ("#!/no/shell\n", {}, "cannot start the interpreter /no/shell"),
    ],
)
async def test_a_failed_start_with_a_secret_names_its_cause(node, script, changes, cause):
    _, end = await node.run(script, secrets=SECRETS, **changes)
    assert end.outcome == "start_failed"
    assert cause in end.detail


async def test_a_job_gets_no_priority_that_its_user_could_not_set(node):
    _, end = await node.run("true", nice=-20)
    assert end.outcome == "start_failed"
    assert "cannot set nice to -20" in end.detail
    key, _ = await node.run("nice", nice=19)
    assert node.logs.output(key) == b"19\n"

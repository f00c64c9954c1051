"""Run commands accept a job name in place of a run ID."""

import json
from datetime import timedelta

import pytest

from tests.support.waiting import eventually


@pytest.fixture(autouse=True)
def job(node):
    node.do(node.backend.job("backup", overlap="allow"))


async def execute(backend, text, state):
    next_millisecond = backend.clock.now() + timedelta(milliseconds=1)
    await eventually(lambda: backend.clock.now() > next_millisecond)
    run = (await backend.run()).id
    await backend.launch(run)
    await backend.write(run, text)
    await backend.finish(run, state)
    return run


def test_each_command_picks_the_newest_run_that_it_can_use(croncord, node):
    node.do(execute(node.backend, b"old\n", "succeeded"))
    failed = node.do(execute(node.backend, b"new\n", "failed"))
    queued = node.do(node.backend.run()).id
    status, out, err = croncord("run", "logs", "backup")
    assert (status, out) == (0, "new\n")
    assert f"{failed} (failed on n1" in err
    assert "The job has 1 active run" in err
    assert json.loads(croncord("run", "show", "backup", "--json")[1])["id"] == queued
    assert croncord("run", "kill", "backup")[1] == f"Kill requested for run {queued} of backup.\n"


def test_logs_prefers_a_running_run_to_a_finished_one(croncord, node):
    node.do(execute(node.backend, b"old\n", "succeeded"))
    running = node.do(node.backend.run()).id
    node.do(node.backend.launch(running))
    node.do(node.backend.write(running, b"working\n"))
    assert croncord("run", "logs", "backup")[:2] == (0, "working\n")


def test_rerun_repeats_the_newest_finished_run(croncord, node):
    failed = node.do(execute(node.backend, b"x\n", "failed"))
    assert json.loads(croncord("run", "rerun", "backup", "--json")[1])["rerun_of"] == failed


@pytest.mark.parametrize("failing", ["n1", "n2"])
def test_an_every_node_job_stands_for_the_node_that_failed(croncord, node, failing):
    node.do(node.backend.job("disk", target={"every_node": True}))
    node.do(node.backend.run("disk"))
    for run in list(node.state.open_runs.values()):
        state = "failed" if run.target == failing else "succeeded"
        node.do(node.backend.launch(run.id, node=run.target))
        node.do(node.backend.finish(run.id, state, node=run.target))
    for verb in ("show", "logs", "rerun"):
        err = croncord("run", verb, "disk")[2]
        assert f"(failed on {failing}" in err
        assert "This run covers one of" in err


def test_killing_several_runs_needs_all(croncord, node):
    runs = {node.do(node.backend.run()).id for _ in range(2)}
    status, _, err = croncord("run", "kill", "backup")
    assert (status, set(node.state.open_runs)) == (6, runs)
    assert all(run in err for run in runs)
    killed = json.loads(croncord("run", "kill", "backup", "--all", "--wait", "--json")[1])
    assert {run["id"] for run in killed} == runs
    assert not node.state.open_runs


@pytest.mark.parametrize(
    ("verb", "name", "message"),
    [
        ("logs", "backup", "has no started run"),
        ("kill", "backup", "has no active run"),
        ("show", "bakup", "Did you mean backup?"),
    ],
)
def test_a_missing_run_or_job_is_explained(croncord, verb, name, message):
    status, _, err = croncord("run", verb, name)
    assert status == 5
    assert message in err


def test_a_group_is_killed_and_continued_by_job_name(croncord, node):
    node.do(node.backend.job("sync", for_each={"items": ["eu", "us"]}, overlap="allow"))
    first, _ = (node.do(node.backend.run("sync")).id for _ in range(2))
    assert "has 2 active groups" in croncord("run", "kill", "sync", "--group")[2]
    assert croncord("run", "kill", first, "--group")[0] == 0
    assert "The group has ended" in croncord("run", "kill", "sync", "--group", "--wait")[1]
    assert not node.state.open_runs
    assert "that did not succeed" in croncord("run", "continue", "sync")[1]
    assert sorted(run.item for run in node.state.open_runs.values()) == ["eu", "us"]


@pytest.mark.parametrize(("state", "verb"), [("succeeded", "rerun"), ("failed", "continue")])
def test_a_second_continue_advises_a_command_that_works(croncord, node, state, verb):
    node.do(node.backend.job("sync", for_each={"items": ["eu", "us"]}))
    first = node.do(node.backend.run("sync")).id
    croncord("run", "kill", first, "--group")
    croncord("run", "continue", first)
    for run_id in list(node.state.open_runs):
        node.do(node.backend.launch(run_id))
        node.do(node.backend.finish(run_id, state))
    advice = croncord("run", "continue", first)[1].split("`")[1].split()
    assert advice[:3] == ["croncord", "run", verb]
    assert croncord(*advice[1:])[0] == 0
    assert node.state.open_runs

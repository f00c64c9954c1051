"""`croncord job delete`, `deleted`, `restore` and `purge`."""

import io
import json
import shlex
import sys

import pytest

from croncord.errors import Conflict
from croncord.features.deleted_jobs import deleting
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True)
def jobs(node):
    node.do(node.backend.job("a b", script="echo a\n", tags=["old"], environment={"X": "1"}))
    node.do(node.backend.job("c", tags=["old"], paused=True))


def names(node):
    return sorted(job.name for job in node.state.jobs.values())


def printed_command(text, after):
    return shlex.split(text.partition(f"{after}: croncord ")[2].splitlines()[0])


def answer(monkeypatch, text):
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{text}\n"))
    for stream in (sys.stdin, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: True, raising=False)


@pytest.mark.parametrize("selection", [["a b"], ["--with-tag", "old", "--yes"]])
def test_the_printed_command_undoes_the_deletion(croncord, node, selection):
    ids = set(node.state.jobs)
    status, _, err = croncord("job", "delete", *selection)
    assert (status, "a b" in names(node)) == (0, False)
    assert "Restored a b.\n" in croncord(*printed_command(err, "To restore"))[1]
    assert set(node.state.jobs) == ids


@pytest.mark.parametrize(
    ("options", "typed", "status", "text"),
    [
        ([], "", 1, "can be undone for 30 days.\nDelete c? [y/N]"),
        ([], "y", 0, "To restore"),
        (["--yes"], "n", 0, "To restore"),
        (["--purge"], "n", 1, "cannot be undone"),
    ],
)
def test_a_terminal_is_asked(croncord, node, monkeypatch, options, typed, status, text):
    answer(monkeypatch, typed)
    result = croncord("job", "delete", "c", *options)
    assert (result[0], "c" in names(node)) == (status, bool(status))
    assert text in result[2]


def test_the_active_run_of_a_deleted_job_is_found_by_name(croncord, node):
    run = node.do(node.backend.run("a b")).id
    node.do(node.backend.launch(run))
    node.do(node.backend.write(run, b"working\n"))
    err = croncord("job", "delete", "a b")[2]
    assert croncord("run", "logs", "a b")[:2] == (0, "working\n")
    assert croncord(*printed_command(err, "1 run is still active. To kill"))[0] == 0
    assert node.state.open_runs[run].kill
    node.do(node.backend.finish(run, "failed"))
    assert croncord("run", "logs", "a b")[:2] == (0, "working\n")


def test_deleted_jobs_are_listed_shown_and_restored(croncord, node):
    croncord("job", "delete", "a b", "c", "--yes")
    assert [it["name"] for it in json.loads(croncord("job", "deleted", "--json")[1])] == [
        "a b",
        "c",
    ]
    assert len(croncord("job", "deleted", "--search", "echo")[1].splitlines()) == 2
    assert croncord("job", "deleted", "a b", "--script")[1] == "echo a\n"
    assert 'environment.X = "1"' in croncord("job", "deleted", "a b")[1]
    assert "c: The job is still paused." in croncord("job", "restore", "a b", "c")[2]
    croncord("job", "delete", "c")
    assert croncord("job", "restore", "c", "--as", "d")[1] == "Restored d.\n"
    assert names(node) == ["a b", "d"]


def test_a_version_after_an_option_is_still_a_rollback(croncord, node):
    node.do(node.backend.services.jobs.patch(ADMIN, "c", {"owner": "ops"}))
    assert json.loads(croncord("job", "restore", "c", "--json", "1")[1])["version"] == 3
    assert node.job("c").owner == ""
    for wrong in (["c", "0"], ["c", "1", "--as", "d"], [], ["c", "--typo"]):
        assert croncord("job", "restore", *wrong)[0] == 2


def test_purging_leaves_nothing(croncord, node, monkeypatch):
    assert "To restore" not in croncord("job", "delete", "a b", "--purge")[2]
    croncord("job", "delete", "c")
    answer(monkeypatch, "n")
    assert (croncord("job", "purge", "c")[0], len(node.state.deleted_jobs)) == (1, 1)
    assert croncord("job", "purge", "c", "--yes")[:2] == (0, "Purged 1 job.\n")
    assert (len(node.state.deleted_jobs), len(node.state.versions)) == (0, 0)


def test_an_interrupted_deletion_reports_each_job(croncord, node, monkeypatch):
    commit = deleting.commit_changes

    async def commit_once(*arguments):
        if node.state.deleted_jobs:
            raise Conflict("a job was edited")
        await commit(*arguments)

    monkeypatch.setattr("croncord.service.plans.commit.CHANGES_MAX", 1)
    monkeypatch.setattr(deleting, "commit_changes", commit_once)
    status, out, _ = croncord("job", "delete", "--with-tag", "old", "--yes", "--json")
    results = {it["result"]: it["job"] for it in json.loads(out)}
    assert (status, len(results), names(node)) == (6, 2, [results["planned"]])

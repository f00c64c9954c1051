import json
import sys
import tomllib

import pytest

from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

TWO_JOBS = """
[[jobs]]
name = "a"
schedule = "0 3 * * *"
script = '''
echo one
echo two
'''
[[jobs]]
name = "b"
script = "true"
"""


@pytest.fixture
def jobs_file(tmp_path):
    path = tmp_path / "jobs.toml"
    path.write_text(TWO_JOBS)
    return path


def test_apply_creates_then_finds_nothing_to_do(croncord, node, jobs_file):
    status, out, _ = croncord("job", "apply", "-f", str(jobs_file))
    assert status == 0
    assert out.splitlines() == [
        "+ create a",
        "+ create b",
        "2 to create, 0 unchanged.",
        "Applied 2 of 2 changes.",
    ]
    assert node.job("a").script == "echo one\necho two\n"
    assert croncord("job", "apply", "-f", str(jobs_file))[1] == "2 unchanged.\n"


def test_apply_shows_what_differs_line_by_line_and_changes_just_that(croncord, node, jobs_file):
    croncord("job", "apply", "-f", str(jobs_file))
    jobs_file.write_text(TWO_JOBS.replace("0 3 * * *", "0 4 * * *").replace("echo two", "echo 2"))
    status, out, _ = croncord("job", "apply", "-f", str(jobs_file))
    assert status == 0
    assert out.splitlines() == [
        "~ update a",
        '    schedule: ["0 3 * * *"] → ["0 4 * * *"]',
        "    script:",
        "      @@ -1,2 +1,2 @@",
        "       echo one",
        "      -echo two",
        "      +echo 2",
        "1 to update, 1 unchanged.",
        "Applied 1 of 1 change.",
    ]
    assert node.job("a").schedule == ("0 4 * * *",)
    assert [job.version for job in node.state.jobs.values()] == [2, 1]


def test_a_dry_run_changes_nothing(croncord, node, jobs_file):
    status, out, _ = croncord("job", "apply", "-f", str(jobs_file), "--dry-run")
    assert (status, out.splitlines()[-1]) == (0, "2 to create, 0 unchanged.")
    assert node.state.jobs == {}


def test_only_prune_deletes(croncord, node, jobs_file):
    node.do(node.backend.job("old"))
    croncord("job", "apply", "-f", str(jobs_file))
    assert node.state.job_named("old")
    status, out, _ = croncord("job", "apply", "-f", str(jobs_file), "--prune")
    assert (status, out.splitlines()[0]) == (0, "- delete old")
    assert node.state.job_named("old") is None


def test_prune_spares_what_a_file_describes_that_is_not_read(croncord, node, tmp_path):
    jobs = tmp_path / "jobs"
    jobs.mkdir()
    for name, file in (("gone", "gone"), ("spare", "spare.toml.txt"), ("kept", "Kept.TOML")):
        node.do(node.backend.job(name))
        (jobs / file).write_text(f'name = "{name}"\nscript = "true"\n')
    (jobs / "gone").unlink()
    status, out, err = croncord("job", "apply", "-f", str(jobs), "--prune")
    assert (status, "- delete gone" in out) == (0, True)
    assert sorted(job.name for job in node.state.jobs.values()) == ["kept", "spare"]
    assert "Skipped (not .toml, .json or .yaml files): spare.toml.txt" in err
    assert f"Not deleting spare: it is defined in {jobs}/spare.toml.txt" in err


def test_a_name_with_its_accents_apart_is_the_job_that_there_is(croncord, node, jobs_file):
    node.do(node.backend.job("k\u00f6ln", script="true"))
    jobs_file.write_text('name = "ko\u0308ln"\nscript = "true"\n')
    assert croncord("job", "apply", "-f", str(jobs_file), "--prune")[1] == "1 unchanged.\n"


def test_nothing_is_changed_when_anything_in_the_files_is_wrong(croncord, node, jobs_file):
    jobs_file.write_text(TWO_JOBS + '[[jobs]]\nname = "c"\nscript = "x"\nschedule = "99 * * * *"\n')
    status, out, err = croncord("job", "apply", "-f", str(jobs_file))
    assert (status, out) == (2, "")
    assert "jobs.toml:15: c: schedule" in err
    assert node.state.jobs == {}


def test_yaml_is_a_job_file_too(croncord, node, tmp_path):
    file = tmp_path / "jobs.yaml"
    file.write_text("jobs:\n- {name: nightly, schedule: '@daily', script: 'true'}\n")
    status, out, _ = croncord("job", "apply", "-f", str(file))
    assert status == 0, out
    assert node.job("nightly").schedule == ("@daily",)


def test_if_the_change_is_not_atomic_a_conflict_stops_only_its_job(
    croncord, node, jobs_file, monkeypatch
):
    monkeypatch.setattr("croncord.cli.jobs.saving._why_not_atomic", lambda _plan: "it is large")
    croncord("job", "apply", "-f", str(jobs_file))
    real = node.backend.services.jobs.put

    async def somebody_was_faster(caller, ref, fields, *, if_match=None):
        return await real(caller, ref, fields, if_match=99 if ref == "a" else if_match)

    monkeypatch.setattr(node.backend.services.jobs, "put", somebody_was_faster)
    jobs_file.write_text(TWO_JOBS.replace('name = "', 'owner = "ops"\nname = "'))
    status, out, err = croncord("job", "apply", "-f", str(jobs_file))
    assert status == 1
    assert "rejected: a: " in err
    assert "This change is not atomic" in err
    assert out.endswith("Applied 1 of 2 changes.\n")
    assert node.job("b").owner == "ops"


def test_the_plan_can_be_json(croncord, jobs_file):
    _, out, _ = croncord("job", "apply", "-f", str(jobs_file), "--dry-run", "--json")
    first, _ = json.loads(out)
    assert first.pop("schedule_summary") == {"description": "At 03:00 every day (UTC)", "notes": []}
    assert first == {
        "job": "a", "change": "create", "differences": [], "done": False, "error": None,
        "warnings": [],
    }  # fmt: skip


def test_what_is_exported_applies_as_unchanged(croncord, node, tmp_path):
    node.do(node.backend.job("full", schedule=["@daily", "@every 5m"], environment={"A": "1"}))
    node.do(node.backend.job("crlf", script="#!/bin/sh\r\necho\nx\n"))
    _, out, _ = croncord("job", "export")
    assert [job["name"] for job in tomllib.loads(out)["jobs"]] == ["crlf", "full"]
    (tmp_path / "jobs.toml").write_bytes(out.encode())
    assert croncord("job", "apply", "-f", str(tmp_path / "jobs.toml"))[1] == "2 unchanged.\n"
    _, out, _ = croncord("job", "export", "full", "--json")
    assert json.loads(out)["jobs"][0]["environment"] == {"A": "1"}


class Terminal:
    """Standard input of a person who answers."""

    def __init__(self, answer):
        self._answer = answer

    def isatty(self):
        return True

    def readline(self):
        return self._answer + "\n"


@pytest.mark.parametrize(("answer", "left"), [("y", 2), ("", 3), ("n", 3)])
def test_a_user_is_asked_before_jobs_are_deleted(
    croncord, node, jobs_file, monkeypatch, answer, left
):
    croncord("job", "apply", "-f", str(jobs_file))
    node.do(node.backend.job("old"))
    monkeypatch.setattr(sys, "stdin", Terminal(answer))
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True, raising=False)
    status, _, err = croncord("job", "apply", "-f", str(jobs_file), "--prune")
    assert "Delete 1 job? [y/N]" in err
    assert (len(node.state.jobs), status) == (left, 0 if left == 2 else 1)


@pytest.fixture
def prune_while(croncord, node, jobs_file, monkeypatch):
    """Plan an update of `a` and the deletion of `old`, and run a coroutine before confirming."""
    croncord("job", "apply", "-f", str(jobs_file))
    node.do(node.backend.job("old"))
    jobs_file.write_text(TWO_JOBS.replace("echo two", "echo 2"))

    def run(meanwhile):
        def ask(_question):
            node.do(meanwhile)
            return True

        monkeypatch.setattr("croncord.cli.jobs.apply.can_ask", lambda: True)
        monkeypatch.setattr("croncord.cli.jobs.apply.ask", ask)
        return croncord("job", "apply", "-f", str(jobs_file), "--prune", "--json")

    return run


@pytest.mark.parametrize("name", ["a", "old"])
def test_an_edit_after_the_plan_stops_the_whole_change(prune_while, node, name):
    edit = node.backend.services.jobs.replace(ADMIN, name, {"name": name, "script": "edited"})
    status, out, err = prune_while(edit)
    assert (status, node.job(name).script, len(node.state.jobs)) == (1, "edited", 3)
    assert "echo 2" not in node.job("a").script
    assert "is at version 2" in err
    assert [it["job"] for it in json.loads(out) if it["error"] and not it["done"]] == ["a", "old"]


def test_only_the_changes_that_were_shown_are_applied(prune_while, node):
    async def meanwhile():
        await node.backend.job("newer")
        for name in "ab":
            await node.backend.services.jobs.pause(ADMIN, name)

    assert prune_while(meanwhile())[0] == 0
    assert sorted(job.name for job in node.state.jobs.values()) == ["a", "b", "newer"]
    assert (node.job("a").paused, node.job("b").paused) == (True, True)
    assert "echo 2" in node.job("a").script


def test_prune_deletes_only_what_the_caller_may_edit(croncord, node, jobs_file):
    for name, tag, user in (
        ("old", "team-a", "www"),
        ("theirs", "team-b", "www"),
        ("ours, as another", "team-a", "root"),
    ):
        node.do(node.backend.job(name, tags=[tag], user=user))
    grants = [{"role": "operator", "tags": ["team-a"], "run_as": ["www"]}, {"role": "viewer"}]
    made = node.do(node.backend.services.users.create_token(ADMIN, {"name": "a", "grants": grants}))
    jobs_file.write_text(
        '[[jobs]]\nname = "new"\nscript = "true"\ntags = ["team-a"]\nuser = "www"\n'
    )
    apply = ("--token", made.token, "job", "apply", "-f", str(jobs_file), "--prune", "--yes")
    status, out, _ = croncord(*apply)
    assert (status, out.splitlines()[:2]) == (0, ["+ create new", "- delete old"])
    assert {job.name for job in node.state.jobs.values()} == {"new", "theirs", "ours, as another"}

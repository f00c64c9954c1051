"""What a cron user types first: `--command`, `--cron`, sizes, `job kill` and `job logs`."""

import json

import pytest

from croncord.domain.model import Container

pytestmark = pytest.mark.heavy

LINE = "pg_dump 'my shop' > /srv/shop.sql"


@pytest.fixture
def job(croncord):
    def run(*arguments, status=0):
        found, out, err = croncord("job", *arguments)
        assert found == status, out + err
        return out + err

    return run


def test_create_takes_a_command_line_and_the_usual_names(job, node):
    options = ["--cron", "0 3 * * *", "--timezone", "Europe/Berlin", "--memory-bytes", "512M"]
    job("create", "backup", "--command", LINE, *options)
    spec = node.job("backup")
    assert (spec.script, spec.container) == (f"{LINE}\n", Container())
    assert (spec.schedule, spec.timezone) == (("0 3 * * *",), "Europe/Berlin")
    assert spec.limits.memory_bytes == 512 * 2**20
    assert "512 MiB" in job("show", "backup")


@pytest.mark.parametrize(
    ("command", "script"),
    [("[ -f a ] && rm a", "[ -f a ] && rm a\n"), ('["echo", "a b"]', "echo 'a b'\n")],
)
def test_command_that_begins_with_a_bracket(job, node, command, script):
    job("create", "a", "--command", command)
    assert node.job("a").script == script


def test_command_in_a_container_is_run_without_a_shell(job, node):
    job("create", "a", "--image", "tools:1", "--command", "tool 'a b'")
    assert "no shell runs it" in job("edit", "a", "--command", LINE, status=2)
    assert (node.job("a").script, node.job("a").container.command) == ("", ("tool", "a b"))
    job("edit", "a", "--no-container", "--command", LINE)
    assert (node.job("a").script, node.job("a").container) == (f"{LINE}\n", Container())
    job("edit", "a", "--image", "tools:1", "--command", "tool")
    assert (node.job("a").script, node.job("a").container.command) == ("", ("tool",))


def test_command_that_replaces_a_long_script_prints_how_to_undo_it(job, node):
    node.do(node.backend.job("a", script="one\ntwo\n"))
    undo = job("edit", "a", "--command", "three").partition("To undo: croncord job ")[2]
    assert "To undo" not in job("edit", "a", "--command", "four")
    job(*undo.split())
    assert node.job("a").script == "one\ntwo\n"


def test_bulk_edit_gives_command_one_meaning(job, node):
    job("create", "a", "--command", "old")
    job("create", "b", "--command", "old")
    job("create", "boxed", "--image", "tools:1", "--command", "old")
    assert "separately" in job("edit", "a", "boxed", "--command", "new", status=2)
    assert node.job("a").script == "old\n"
    job("edit", "a", "b", "--command", LINE)
    assert node.job("a").script == node.job("b").script == f"{LINE}\n"
    job("edit", "a", "boxed", "--image", "tools:2", "--command", "new")
    assert node.job("a").container == node.job("boxed").container


def test_errors_about_the_code_name_both_options(job, node, tmp_path):
    (script := tmp_path / "a.sh").write_text("true\n")
    for options in ([], ["--script", str(script), "--command", "true"]):
        text = job("create", "a", *options, status=2)
        assert "--command" in text
        assert "--script" in text
    assert "--command" in job("create", "a", "--script", "echo hi", status=2)
    assert "is empty" in job("create", "a", "--command", "", status=2)
    assert not node.state.jobs


def test_list_distinguishes_a_new_job_from_a_queued_one(job, node):
    job("create", "a", "--command", "true")
    assert " not run yet " in job("list")
    assert json.loads(job("list", "--json"))[0]["state"] == "waiting"
    job("run", "a")
    assert " queued " in job("list")


def test_job_kill_cancels_the_active_run(job, node):
    job("create", "a", "--command", "true")
    job("run", "a")
    job("kill", "a")
    assert not node.state.open_runs


def test_logs_of_a_job_are_found_also_after_its_deletion(job, croncord, node):
    node.do(node.backend.job("backup"))
    node.do(node.backend.ran("backup"))
    expected = croncord("run", "logs", "backup")
    assert expected[0] == 0
    assert croncord("job", "logs", "backup")[:2] == croncord("logs", "backup")[:2] == expected[:2]
    job("rm", "backup")
    assert "job backup is deleted" in job("logs", "backup")
    assert "The job was deleted" in job("restore", "backup", "1", status=5)


def test_a_local_file_as_the_command_names_the_script_option(job, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "long.sh").write_text("sleep 600\n")
    assert "Use --script ./long.sh" in job("create", "a", "--command", "./long.sh")
    assert "--script" not in job("create", "b", "--command", str(tmp_path / "long.sh"))


def test_restoring_a_version_lists_every_setting_that_it_rolls_back(job):
    job("create", "backup", "--command", LINE)
    job("edit", "backup", "--keep-days", "365")
    assert "None" not in job("versions", "backup", "2")
    assert "retention.days: 365 -> none" in job("restore", "backup", "1")


def test_an_english_range_of_hours_names_a_cron_expression(job):
    typed = "every 15 minutes from 9 to 17 on weekdays"
    assert "*/15 9-16" in job("create", "a", "--command", LINE, "--schedule", typed, status=2)

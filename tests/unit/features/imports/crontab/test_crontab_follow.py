"""A crontab that is imported again: its jobs follow it, and nobody else's do."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

pytestmark = pytest.mark.heavy

BEFORE = """\
0 6 * * * /opt/app/sync.sh
0 18 * * * /opt/app/sync.sh
5 5 * * * /opt/app/report.sh
"""
AFTER = """\
# a line above changes no job
0 6 * * * /opt/app/sync.sh
0 19 * * * /opt/app/sync.sh
"""


@pytest.fixture
def imported(croncord, tmp_path):
    """Import a text as the file `app`, with options."""

    def run(text, *options, file="app"):
        (tmp_path / file).write_text(text)
        return croncord("import", "cron", str(tmp_path / file), "--tz", "UTC", *options)

    return run


def schedules(node):
    return {name: job.spec.schedule for job in node.state.jobs.values() if (name := job.spec.name)}


def test_an_edited_crontab_changes_its_jobs_and_removes_those_whose_lines_are_gone(node, imported):
    imported(BEFORE)
    _, out, _ = imported(AFTER)
    assert "~ update app-sync-2\n" in out
    assert '    schedule: ["0 18 * * *"] → ["0 19 * * *"]\n' in out
    assert (
        "kept          app-report: its crontab line was removed; use --yes to delete the job\n"
        in out
    )
    assert "2 jobs (1 updated, 1 unchanged), 0 lines rejected." in out
    assert len(node.state.jobs) == 3
    assert "deleted       app-report\n" in imported(AFTER, "--yes")[1]
    assert schedules(node) == {"app-sync": ("0 6 * * *",), "app-sync-2": ("0 19 * * *",)}
    assert "2 jobs (2 unchanged), 0 lines rejected." in imported(AFTER)[1]


def test_lines_that_change_places_change_no_job(node, imported):
    imported(BEFORE)
    lines = BEFORE.splitlines(keepends=True)
    assert "3 jobs (3 unchanged)" in imported("".join(reversed(lines)))[1]
    assert all(job.version == 1 for job in node.state.jobs.values())


def test_a_dry_run_shows_the_difference_and_changes_nothing(node, imported):
    imported(BEFORE)
    _, out, _ = imported(AFTER, "--dry-run", "--yes")
    assert "~ update app-sync-2\n" in out
    assert "2 jobs (1 to update, 1 unchanged), 0 lines rejected." in out
    assert len(node.state.jobs) == 3
    assert schedules(node)["app-sync-2"] == ("0 18 * * *",)


def test_what_was_changed_here_stays_and_is_reported(croncord, node, imported):
    imported(BEFORE)
    croncord(
        "job", "edit", "app-sync-2", "--overlap", "skip", "--description", "noon", "--tag", "a"
    )
    croncord("job", "edit", "app-report", "--schedule", "0 4 * * *", "--script", str(__file__))
    _, out, _ = imported(BEFORE.replace("0 18", "0 17").replace("5 5", "6 6"))
    assert "    edited in CronCord, not overwritten: description, overlap\n" in out
    assert "    edited in CronCord, not overwritten: schedule, script\n" in out
    sync, report = node.job("app-sync-2"), node.job("app-report")
    assert (sync.schedule, sync.overlap, sync.description) == (("0 17 * * *",), "skip", "noon")
    assert sync.tags == ("a",)
    assert report.schedule == ("0 4 * * *",)
    assert report.script.startswith('"""A crontab that is imported again')


def test_two_owners_keep_their_jobs(croncord, node, tmp_path, monkeypatch):
    for user, line in (("daemon", "0 2 * * *"), ("nobody", "30 4 * * *")) * 2:
        (tmp_path / "list").write_text(f"{line} $HOME/bin/backup.sh\n")
        with (tmp_path / "list").open() as source:
            monkeypatch.setattr("sys.stdin", source)
            status, _, _ = croncord("import", "cron", "-", "--user", user, "--yes")
            assert status == 0
    assert {(job.spec.user, job.spec.schedule[0]) for job in node.state.jobs.values()} == {
        ("daemon", "0 2 * * *"),
        ("nobody", "30 4 * * *"),
    }


def test_two_machines_keep_their_jobs_and_run_them_themselves(node, imported):
    imported("17 * * * * root run-parts /etc/cron.hourly\n", "--system")
    for minute in (18, 19):
        line = f"{minute} * * * * root run-parts /etc/cron.hourly\n"
        imported(line, "--system", "--node", "n2", "--yes")
    found = {job.spec.target.nodes: job.spec.schedule[0] for job in node.state.jobs.values()}
    assert found == {("n1",): "17 * * * *", ("n2",): "19 * * * *"}
    assert node.job("app-run-parts-cron.hourly-n2")


def test_jobs_may_run_anywhere_if_that_is_said(node, imported):
    imported("0 1 * * * a\n", "--any-node")
    assert node.job("app-a").target.nodes == ()


def test_a_node_that_there_is_not_is_refused(node, imported):
    status, _, err = imported("0 1 * * * a\n", "--node", "n7")
    assert status == 2
    assert "node n7 not found" in err
    assert not node.state.jobs


def test_a_migration_begins_paused_and_continues_with_a_second_import(node, imported):
    _, out, _ = imported(BEFORE, "--paused")
    assert "(`systemctl disable --now cron`), then import again without --paused.\n" in out
    assert all(job.spec.paused for job in node.state.jobs.values())
    imported(BEFORE)
    assert not any(job.spec.paused for job in node.state.jobs.values())


def test_a_manually_paused_job_stays_paused(croncord, node, imported):
    imported(BEFORE)
    croncord("job", "pause", "app-report")
    imported(BEFORE.replace("5 5", "6 6"))
    assert node.job("app-report").paused


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("", "the crontab that the job was imported from is empty or missing"),
        ("A=b\n", "the crontab that the job was imported from is empty or missing"),
        (
            "61 5 * * * /opt/app/report.sh\n",
            "the job may come from line 1 of this crontab, which could not be imported",
        ),
    ],
)
def test_a_job_stays_while_it_is_doubtful_that_it_should_end(node, imported, text, told):
    imported("5 5 * * * /opt/app/report.sh\n")
    _, out, _ = imported(text, "--yes")
    assert f"kept          app-report: {told}" in out
    assert len(node.state.jobs) == 1


def test_a_file_that_is_gone_from_its_directory_is_reported(croncord, node, tmp_path):
    (tmp_path / "d").mkdir()
    for name in ("a", "b"):
        (tmp_path / "d" / name).write_text("@daily root true\n")
    arguments = ("import", "cron", "--system", str(tmp_path / "d"), "--yes")
    croncord(*arguments)
    (tmp_path / "d" / "b").unlink()
    _, out, _ = croncord(*arguments)
    assert (
        "kept          b-true: the crontab that the job was imported from is empty or missing"
        in out
    )
    assert len(node.state.jobs) == 2


def test_jobs_that_release_0_1_0_imported_are_recognised(node, imported, tmp_path):
    for name, number, line, more in (
        ("app-sync", 1, "0 6 * * * /opt/app/sync.sh", {"overlap": "skip"}),
        ("app-sync-81c3", 2, "0 18 * * * /opt/app/sync.sh", {"tags": ["kept"]}),
        ("app-report", 3, "5 5 * * * /opt/app/report.sh", {}),
    ):
        schedule, command = line.split(" /", 1)
        fields = {
            "description": f"From {tmp_path}/app, line {number}: {line}",
            "schedule": schedule,
            "script": f"#!/bin/sh\n/{command}\n",
            "overlap": "allow",
        }
        node.do(node.backend.job(name, **{**fields, **more}))
    _, out, _ = imported(AFTER, "--yes")
    assert "2 jobs (2 updated), 0 lines rejected." in out
    assert "kept          app-report: this crontab has no line for the job" in out
    assert schedules(node) == {
        "app-sync": ("0 6 * * *",),
        "app-sync-81c3": ("0 19 * * *",),
        "app-report": ("5 5 * * *",),
    }
    first, second = node.job("app-sync"), node.job("app-sync-81c3")
    assert (first.overlap, first.target.nodes, first.misfire.policy) == ("skip", ("n1",), "skip")
    assert (second.overlap, second.tags) == ("allow", ("kept",))
    assert "2 jobs (2 unchanged)" in imported(AFTER)[1]


def test_jobs_without_a_line_are_in_the_json_too(imported):
    imported(BEFORE)
    *_, last = json.loads(imported(AFTER, "--yes", "--json")[1])
    assert (last["job"], last["line"], last["change"]) == ("app-report", None, "delete")


def test_what_runs_at_the_start_of_a_machine_stays_there(node, imported):
    _, out, _ = imported("@reboot /srv/start\n0 1 * * * a\n", "--any-node")
    assert "At boot, /bin/sh runs `/srv/start`" in out
    target = node.job("app-start").target
    assert (target.nodes, target.on_boot) == (("n1",), True)
    assert node.job("app-start").schedule == ("@manual",)
    assert node.job("app-a").target.nodes == ()


def test_no_job_of_an_unnamed_crontab_is_removed(croncord, node, tmp_path, monkeypatch):
    for command in ("a", "b"):
        (tmp_path / "list").write_text(f"0 2 * * * {command}\n")
        with (tmp_path / "list").open() as source:
            monkeypatch.setattr("sys.stdin", source)
            _, out, _ = croncord("import", "cron", "-", "--yes")
    assert "kept          crontab-a: this crontab has no line for the job" in out
    assert sorted(schedules(node)) == ["crontab-a", "crontab-b"]


def test_a_pipe_is_a_crontab_like_standard_input(croncord, node, tmp_path):
    pipe = tmp_path / "63"
    os.mkfifo(pipe)
    for user in ("daemon", "nobody"):
        with ThreadPoolExecutor() as other:
            other.submit(pipe.write_text, "0 2 * * * $HOME/bin/backup.sh\n")
            croncord("import", "cron", str(pipe), "--user", user, "--yes")
    assert sorted(schedules(node)) == ["crontab-backup", "crontab-backup-nobody"]


def whenever(release, *tasks):
    line = "0 3 * * * /bin/bash -l -c 'cd /srv/shop/releases/{} && bundle exec rake {}'\n"
    return "".join(line.format(release, it) for it in tasks)


def tasks_by_job(node):
    return {it.name: it.spec.script.split()[-1].rstrip("'") for it in node.state.jobs.values()}


def test_a_shell_call_is_named_after_its_script(node, imported):
    imported(whenever(1, "mail", "prune"))
    imported(whenever(2, "sync", "mail"), "--yes")
    assert tasks_by_job(node) == {"app-shop-mail": "mail", "app-shop-sync": "sync"}


def test_jobs_that_were_named_after_the_shell_keep_their_names_and_tasks(
    node, imported, monkeypatch
):
    with monkeypatch.context() as release_0_5:
        release_0_5.setattr("croncord.features.imports.crontab.names.quoted_words", lambda _: ())
        imported(whenever(1, "mail", "prune"))
    imported(whenever(2, "prune", "mail"))
    assert tasks_by_job(node) == {"app-bash": "mail", "app-bash-2": "prune"}
    imported(whenever(3, "mail", "purge"))
    assert tasks_by_job(node) == {"app-bash": "mail", "app-bash-2": "purge"}

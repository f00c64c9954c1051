"""`croncord import` with files as Cronicle and Dkron write them."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from croncord.__main__ import main
from croncord.state.cluster.nodes import PutNode

pytestmark = [pytest.mark.usefixtures("fixed_date"), pytest.mark.heavy]

FILES = Path(__file__).parents[3] / "data" / "import"
CRONICLE, DKRON = str(FILES / "cronicle.txt"), str(FILES / "dkron.json")


@pytest.fixture
def dry_run(capfd):
    """Run an import that asks no node; returns its exit status and what it printed."""

    def run(verb, file, *options):
        status = main(["import", verb, str(file), "--dry-run", *options])
        return status, *capfd.readouterr()

    return run


def test_a_dry_run_shows_old_and_new_runs_and_why_something_is_refused(dry_run):
    status, out, _ = dry_run("cronicle", CRONICLE)
    assert status == 1
    assert "  job Nightly backup: 30 2 * * *: At 02:30 every day (Europe/Berlin)" in out
    assert "(same as in the old scheduler)" in out
    assert (
        "First weekday\n  not imported: the event requires both the day of the month and the weekday"
        in out
    )
    assert "note: the HTTP request becomes a script that needs curl" in out
    assert "note: notify_fail (ops@example.net) is not imported" in out
    assert "6 jobs, 4 with notes; 1 rejected." in out


@pytest.mark.parametrize("options", [["--dry-run"], []])
def test_each_job_without_a_matching_node_gets_a_warning(croncord, tmp_path, options):
    event = {"enabled": 1, "plugin": "shellplug", "params": {"script": "#!/bin/sh\ntrue"}}
    rows = [event | {"id": it, "title": it, "target": it} for it in ("databases", "n1")]
    dkron = {"schedule": "@daily", "executor": "shell", "executor_config": {"command": "true"}}
    inputs = {
        "cronicle": {"code": 0, "rows": rows},
        "dkron": [dkron | {"name": "db", "tags": {"tier": "db"}}, dkron | {"name": "all"}],
    }
    warned = {}
    for kind, data in inputs.items():
        (tmp_path / kind).write_text(json.dumps(data))
        _, out, _ = croncord("import", kind, str(tmp_path / kind), "--json", *options)
        warned |= {it["job"]: "can run this job" in str(it["remarks"]) for it in json.loads(out)}
    assert warned == {"databases": True, "n1": False, "db": True, "all": False}


def test_target_that_may_be_a_server_group_is_noted_without_a_cluster(dry_run, tmp_path):
    event = {"id": "e", "title": "e", "plugin": "shellplug", "params": {"script": "#!/bin/sh\n:"}}
    (tmp_path / "rows").write_text(json.dumps({"code": 0, "rows": [event | {"target": "dbs"}]}))
    assert "if dbs is a group" in dry_run("cronicle", tmp_path / "rows")[1]


def test_events_of_cronicle_become_jobs_that_do_the_same(croncord, node):
    status, out, _ = croncord("import", "cronicle", CRONICLE)
    assert status == 1
    assert "Cannot run yet: Nightly backup\n  no node with the label group=Databases" in out
    assert "Cannot run yet: Business hours\n  no node with the name cron1.example.net" in out
    backup = node.job("Nightly backup")
    assert backup.schedule == ("30 2 * * *",)
    assert (backup.timezone, backup.dst) == ("Europe/Berlin", "every")
    assert (backup.overlap, backup.misfire.policy) == ("skip", "skip")
    assert (backup.timeout_seconds, backup.retries.count, backup.retries.delay_seconds) == (
        3600,
        2,
        60,
    )
    assert backup.target.labels == {"group": "Databases"}
    assert backup.target.strategy == "spread"
    assert backup.tags == ("Backups",)
    assert backup.description == "From Cronicle, event e1: Keep seven days."
    assert backup.script.startswith("#!/bin/bash\npg_dumpall")
    report = node.job("Report")
    assert not report.paused  # disabled there, and started by the chain
    assert report.schedule == ("@manual",)
    assert [(entry.job, entry.on) for entry in report.after] == [("Nightly backup", "success")]
    alarm = node.job("Nightly backup-e9")
    assert [(entry.job, entry.on) for entry in alarm.after] == [("Nightly backup", "failure")]
    hours = node.job("Business hours")
    assert hours.schedule == ("0,15,30,45 9-17 * * 1-5",)
    assert (hours.overlap, hours.locks) == ("allow", ("Business-hours:3",))
    assert hours.target.nodes == ("cron1.example.net",)
    once = node.job("Only 2027")
    assert f"{once.start_at:%Y-%m-%d %H:%M}" == "2026-12-31 15:00"
    assert once.target.every_node
    assert once.misfire.policy == "run_all"
    assert once.limits.on_limit == "kill"


def test_importing_again_changes_nothing_and_keeps_what_a_user_has_set(croncord, node):
    croncord("import", "cronicle", CRONICLE, "--paused")
    croncord("job", "resume", "Business hours")
    croncord("job", "edit", "Business hours", "--nice", "5")
    _, out, _ = croncord("import", "cronicle", CRONICLE, "--paused")
    assert "6 jobs, 6 unchanged" in out
    assert not node.job("Business hours").paused
    assert node.job("Business hours").nice == 5


def test_after_a_migration_the_jobs_that_the_old_scheduler_ran_continue(croncord, node):
    _, out, _ = croncord("import", "dkron", DKRON, "--paused")
    assert "Keep the old scheduler running" in out
    assert "import again" not in out
    for name, role in (("n1", "db"), ("n2", "web")):
        labelled = replace(node.state.nodes[name], labels={"role": role})
        node.do(node.backend.do(PutNode(at=node.backend.clock.now(), node=labelled)))
    _, out, _ = croncord("import", "dkron", DKRON, "--paused")
    assert "import again without --paused" in out
    names = ("backup", "either", "everywhere")
    assert all(node.job(name).paused for name in names)
    croncord("job", "resume", "either")
    croncord("import", "dkron", DKRON, "--paused")
    assert [node.job(name).paused for name in names] == [True, False, True]
    _, out, _ = croncord("import", "dkron", DKRON)
    assert "import again" not in out
    assert [node.job(name).paused for name in names] == [False, False, True]
    croncord("job", "pause", "backup")
    croncord("import", "dkron", DKRON)
    assert node.job("backup").paused


def test_jobs_of_dkron_become_jobs_that_do_the_same(croncord, node):
    assert croncord("import", "dkron", DKRON)[0] == 1
    backup = node.job("backup")
    assert (backup.schedule, backup.timezone) == (("30 2 * * *",), "Europe/Berlin")
    assert backup.environment == {"PGUSER": "postgres", "LANG": "C"}
    assert (backup.working_directory, backup.timeout_seconds) == ("/srv", 5400)
    assert (backup.overlap, backup.retries.count) == ("skip", 2)
    assert (backup.target.labels, backup.target.every_node) == ({"role": "db"}, False)
    assert backup.owner == "Ops <ops@example.net>"
    report = node.job("report")
    assert report.script == "#!/bin/sh\nexec /usr/bin/report --to 'a b'\n"
    assert [(entry.job, entry.on) for entry in report.after] == [("backup", "success")]
    everywhere = node.job("everywhere")
    assert everywhere.target.every_node
    assert everywhere.paused
    assert everywhere.schedule == ("@every 5410s",)
    assert node.job("either").schedule == ("0 6 1,15 * mon-fri",)
    assert node.job("until").end_at is not None


def test_what_dkron_does_and_we_cannot_is_refused_by_name(dry_run):
    status, out, _ = dry_run("dkron", DKRON, "--json")
    assert status == 1
    items = {item["old"]: item for item in json.loads(out)}
    refused = {name: item["refused"] for name, item in items.items() if item["refused"]}
    assert refused == {
        "page": "the job uses the executor grpc; only the shell, http and docker executors are supported",
        "after-page": "the job depends on page, which is not imported",
        "two": "Dkron runs the job on 2 of the matching nodes, but CronCord can run a job only on one node or on all matching nodes",
        "payload": "executor_config has unsupported fields: payload",
    }
    assert items["backup"]["same_runs"] is True
    assert items["either"]["same_runs"] is True
    assert items["once"]["old_runs"] == items["once"]["new_runs"] == ["2027-01-01T07:00:00.000Z"]
    assert items["spread"]["same_runs"] is True
    assert any("processor files" in remark for remark in items["backup"]["remarks"])


def test_a_job_of_the_same_name_that_was_not_imported_is_left_alone(croncord, node):
    node.do(node.backend.job("backup"))
    _, out, _ = croncord("import", "dkron", DKRON)
    assert (
        "rejected      backup: a job named backup already exists and was not created by an import"
        in out
    )
    assert node.job("backup").script == "true\n"


@pytest.mark.parametrize(
    ("verb", "text", "words"),
    [
        ("cronicle", "hello\n", "contains no Cronicle events"),
        ("cronicle", '{"rows": [', "is not valid JSON"),
        ("dkron", '[{"id": 1}]', "contains no Dkron jobs"),
        ("dkron", "nope", "is not valid JSON"),
    ],
)
def test_a_file_of_something_else_is_refused(dry_run, tmp_path, verb, text, words):
    file = tmp_path / "file"
    file.write_text(text)
    status, _, err = dry_run(verb, file)
    assert status == 2
    assert words in err


def test_an_imported_job_is_recognized_after_its_description_was_edited(croncord, node):
    croncord("import", "dkron", DKRON)
    name = next(iter(node.state.jobs.values())).spec.name
    croncord("job", "edit", name, "--description", "Ours now")
    _, out, _ = croncord("import", "dkron", DKRON)
    assert f"updated       {name}\n" in out


def test_a_job_that_came_from_a_crontab_is_not_taken_for_one_of_dkron(croncord, node, tmp_path):
    (tmp_path / "lines").write_text("0 1 * * * /opt/backup.sh\n")
    croncord("import", "cron", str(tmp_path / "lines"), "--tz", "UTC")
    assert node.job("lines-backup").schedule == ("0 1 * * *",)
    _, out, _ = croncord("import", "dkron", DKRON, "--prefix", "lines-")
    assert (
        f"a job named lines-backup already exists and was imported from {tmp_path}/lines on " in out
    )

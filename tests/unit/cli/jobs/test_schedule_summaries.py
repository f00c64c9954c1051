"""Saving, planning and showing a job describe its schedule and print the notes about it."""

import json

import pytest
from msgspec.structs import replace

from croncord.operations.jobs import JobQuery
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

UNEVEN = "*/90 in the minute field matches only the value 0."


def create(croncord, name, *options):
    return croncord("job", "create", name, "--command", "true", *options)


def job_file(tmp_path, **schedules):
    jobs = [{"name": name, "script": name, "schedule": it} for name, it in schedules.items()]
    (tmp_path / "jobs.json").write_text(json.dumps(jobs))
    return str(tmp_path / "jobs.json")


def test_create_and_show_describe_the_schedule_on_standard_error(croncord, node):
    _, out, err = create(croncord, "a", "--schedule", "*/90 * * * *")
    assert (out.startswith("Created a. Next run: "), out.count("\n")) == (True, 1)
    assert err.splitlines() == ["schedule: Every hour at :00 (UTC)", f"note: {UNEVEN}"]
    assert croncord("job", "show", "a")[2] == err
    assert create(croncord, "manual")[2] == ""


def test_an_edit_describes_only_a_changed_schedule(croncord, node):
    create(croncord, "a", "--schedule", "0 3 * * *")
    assert croncord("job", "edit", "a", "--timeout", "1h")[2] == ""
    assert "Quartz" in croncord("job", "edit", "a", "--schedule", "0 15 10 ? * 6L")[2]
    assert croncord("job", "restore", "a", "1")[2] == "schedule: At 03:00 every day (UTC)\n"


def test_a_bulk_edit_prints_each_line_once(croncord, node):
    for name in "ab":
        create(croncord, name)
    err = croncord("job", "edit", "a", "b", "--schedule", "*/90 * * * *", "--yes")[2]
    assert err.splitlines()[:-1] == [
        "schedule: a, b: Every hour at :00 (UTC)",
        f"note: a, b: {UNEVEN}",
    ]


@pytest.mark.parametrize(("end", "has_note"), [("18:00", True), ("18:01", False)])
def test_a_scheduled_time_at_the_end_has_a_note(croncord, node, end, has_note):
    err = create(croncord, "a", "--schedule", "0 18 * * *", "--end-at", f"2198-01-07T{end}")[2]
    assert ("There is no run at 2198-01-07 18:00:00 UTC" in err) == has_note


@pytest.mark.parametrize("verb", ["plan", "apply"])
def test_a_plan_describes_only_new_and_changed_schedules(croncord, node, tmp_path, verb):
    croncord("job", "apply", "-f", job_file(tmp_path, same="*/90 * * * *", moved="0 1 * * *"))
    path = job_file(tmp_path, same="*/90 * * * *", moved="0 3 * * *", new="*/90 * * * *")
    assert croncord("job", verb, "-f", path)[2].splitlines() == [
        "schedule: moved: At 03:00 every day (UTC)",
        "schedule: new: Every hour at :00 (UTC)",
        f"note: new: {UNEVEN}",
    ]


def test_json_and_markdown_have_the_summary(croncord, node, tmp_path):
    summary = {"description": "Every hour at :00 (UTC)", "notes": [UNEVEN]}
    path = job_file(tmp_path, new="*/90 * * * *")
    assert f"new: {UNEVEN}" in croncord("job", "plan", "-f", path, "--markdown")[1]
    (planned,) = json.loads(croncord("job", "plan", "-f", path, "--json")[1])["items"]
    (applied,) = json.loads(croncord("job", "apply", "-f", path, "--json")[1])
    _, out, err = create(croncord, "a", "--schedule", "*/90 * * * *", "--json")
    assert [it["schedule_summary"] for it in (planned, applied, json.loads(out))] == [summary] * 3
    assert err == ""
    (tmp_path / "saved.json").write_text(out)
    assert croncord("job", "apply", "-f", str(tmp_path / "saved.json"))[:2] == (0, "1 unchanged.\n")


def test_a_time_zone_that_this_node_lacks_does_not_hide_the_warnings(croncord, node):
    create(croncord, "a", "--schedule", "@daily", "--node", "absent")
    job = node.state.job_named("a")
    node.state.put_job(replace(job, spec=replace(job.spec, timezone="Mars/Olympus")))
    found = node.do(node.backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="a")))
    assert found.warnings
    assert "Mars/Olympus" in found.schedule_summary.notes[0]

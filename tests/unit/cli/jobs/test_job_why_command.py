import json

import pytest


def test_why_explains_the_last_scheduled_run_and_what_comes_next(croncord, node):
    node.do(node.backend.job("backup", schedule="@manual"))
    node.do(node.backend.ran("backup", state="failed"))
    status, out, _ = croncord("job", "why", "backup")
    lines = out.splitlines()
    assert status == 0
    assert lines[0] == "The run failed with exit code 1."
    assert any("user:ada requested the run." in line for line in lines)
    assert "n1 accepted the run, and the cluster confirmed the assignment.\n" in out
    assert "Now:" in lines
    assert lines[-1] == "Next: No run is scheduled."


def test_why_begins_with_the_error_and_shows_terms_and_rules_on_request(croncord, node):
    node.do(node.backend.job("backup", schedule="0 3 1 1 *"))
    run = node.do(node.backend.run("backup"))
    node.do(node.backend.launch(run.id))
    node.do(node.backend.finish(run.id, "failed", excerpt="no route to db"))
    out = croncord("job", "why", "backup")[1]
    assert out.startswith("Error on n1: no route to db\nThe run failed with exit code 1.\n")
    assert out.count("-01-01 03:00:00") == 1
    assert [it for it in ("term ", "rule:", "least_loaded") if it in out] == []
    assert "rule: target.strategy least_loaded]" in croncord("job", "why", "backup", "-v")[1]

    rerun = json.loads(croncord("run", "rerun", run.id, "--json")[1])["id"]
    node.do(node.backend.launch(rerun))
    node.do(node.backend.finish(rerun))
    assert "no route to db" not in croncord("job", "why", "backup")[1]


@pytest.mark.usefixtures("fixed_date")
def test_why_takes_a_time_without_zone_in_the_jobs_zone(croncord, node):
    fields = {"schedule": "30 2 * * *", "timezone": "Europe/Berlin", "dst": "skip"}
    node.do(node.backend.job("backup", **fields))
    status, out, _ = croncord("job", "why", "backup", "--at", "2027-03-28T02:30", "--json")
    assert status == 0
    assert json.loads(out)["reason"] == "dst_gap"


def test_why_of_a_job_that_is_not_there_exits_with_5(croncord):
    assert croncord("job", "why", "nope")[0] == 5

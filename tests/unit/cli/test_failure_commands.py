import json

import pytest


@pytest.fixture
def group(croncord, node):
    backend = node.backend
    for name in ("crm", "mail"):
        node.do(backend.job(name, tags=[name]))
        run = node.do(backend.run(name))
        node.do(backend.launch(run.id))
        node.do(backend.finish(run.id, "failed", excerpt="no route to db"))
    (found,) = json.loads(croncord("failure", "list", "--json")[1])
    return found["id"]


def test_acknowledged_failures_are_listed_separately(croncord, group):
    assert f"{group}  2 jobs  no route to db" in croncord("failure", "list")[1]
    status, out, _ = croncord("failure", "acknowledge", group, "--tag", "crm", "--json")
    assert (status, [it["job"] for it in json.loads(out)["results"]]) == (0, ["crm"])
    assert "crm" not in croncord("failure", "show", group)[1].split()
    assert "crm" in croncord("failure", "show", "--acknowledged")[1].split()
    assert "crm: needs attention" in croncord("failure", "unacknowledge", "--job", "crm")[1]


def test_a_rerun_fails_unless_every_run_was_created(croncord, group):
    assert croncord("failure", "rerun", "--job", "crm")[0] == 0
    status, out, _ = croncord("failure", "rerun", group)
    assert status == 1
    assert "crm: a rerun is already queued or running." in out
    assert "mail: queued" in out
    assert "no open failure matches" in croncord("failure", "rerun", "unknown")[2]


def test_all_selects_every_failure_with_the_tag(croncord, group):
    status, _, error = croncord("failure", "rerun")
    assert (status, "--all" in error) == (2, True)
    acknowledged = croncord("failure", "ack", "--all", "--tag", "crm", "--json")[1]
    assert [it["job"] for it in json.loads(acknowledged)["results"]] == ["crm"]
    rerun = croncord("failure", "rerun", "--all", "--json")[1]
    assert [it["job"] for it in json.loads(rerun)["results"]] == ["mail"]


def test_problem_list_shows_the_error(croncord, group):
    assert croncord("problem", "list")[1].count("no route to db") == 2


def test_plural_nouns_and_failed_filter(croncord, node, group):
    assert croncord("jobs", "create", "fine", "--command", "true")[0] == 0
    node.do(node.backend.ran("fine"))
    runs = json.loads(croncord("runs", "--failed", "--json")[1])
    assert sorted(it["job"] for it in runs) == ["crm", "mail"]
    assert "Muted crm until" in croncord("jobs", "snooze", "crm", "--for", "2h")[1]

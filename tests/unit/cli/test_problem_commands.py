import json
import re
from datetime import timedelta

import pytest

from croncord.state.failures import reading


def test_a_problem_is_listed_and_acknowledged(croncord, node):
    assert croncord("problem", "list")[1] == "No open problems.\n"
    node.do(node.backend.job("crm", pause_after_failures=1))
    node.do(node.backend.ran("crm", state="failed"))
    assert "auto-paused" in croncord("job", "list", "--state", "auto_pause")[1]
    assert "-> croncord job resume crm" in croncord("doctor")[1]
    status, out, _ = croncord("cluster", "status")
    assert (status, out.partition(":")[0]) == (0, "1 job needs attention")

    (problem,) = json.loads(croncord("problem", "list", "--kind", "auto_pause", "--json")[1])
    assert croncord("problem", "acknowledge", problem["key"], "--note", "ticket 7")[0] == 0
    assert "already acknowledged" in croncord("problem", "acknowledge", problem["key"])[2]
    assert ": ticket 7" in croncord("problem", "list")[1]
    undone = croncord("problem", "unacknowledge", "--job", "crm", "--json")[1]
    assert json.loads(undone)["keys"] == [problem["key"]]


def test_job_list_shows_mutes_and_pause_notes(croncord, node):
    node.do(node.backend.job("crm"))
    assert croncord("job", "mute", "crm", "--for", "2h")[0] == 0
    assert croncord("job", "pause", "crm", "--note", "migration")[0] == 0
    for command in (("list",), ("show", "crm")):
        assert "paused: migration; muted, ends in" in croncord("job", *command)[1]


def fail(node, name, error="no route to db", **run_fields):
    run = node.do(node.backend.run(name, **run_fields))
    node.do(node.backend.launch(run.id))
    node.do(node.backend.finish(run.id, "failed", excerpt=error))
    return run


@pytest.fixture
def backup(node):
    parameters = [{"name": "DB", "default": "shop"}]
    node.do(node.backend.job("backup", schedule="0 3 1 1 *", parameters=parameters))
    return fail(node, "backup")


def rerun_ids(croncord, *command):
    status, out, _ = croncord(*command, "--json")
    assert status == 0
    return [it["run"] for it in json.loads(out)["results"]]


def test_a_failed_job_is_acknowledged_and_rerun_by_its_name(croncord, backup):
    listed = croncord("problem", "list")[1]
    for line in ("no route to db", "Not notified: no channel", "-> croncord problem rerun backup"):
        assert f"\n  {line}\n" in listed
    done = "Acknowledged backup. It stays listed until it succeeds.\n"
    assert croncord("problem", "ack", "backup")[:2] == (0, done)
    assert rerun_ids(croncord, "problem", "rerun", "backup") == [backup.id]
    status, out, _ = croncord("problem", "rerun", "backup")
    assert (status, "a rerun is already queued" in out) == (1, True)


def test_a_command_without_effect_says_what_is_the_case(croncord, node, backup):
    def refusal(*command):
        status, _, error = croncord(*command)
        assert status == 5
        return error

    assert "backup failed, and that is not acknowledged" in refusal("problem", "unack", "backup")
    assert "open, but not acknowledged" in refusal("failure", "unack", "--job", "backup")
    assert "Omit --acknowledged" in refusal("failure", "rerun", "--all", "--acknowledged")
    assert "until it succeeds" in croncord("failure", "ack", "--job", "backup")[1]
    assert "has already acknowledged that" in refusal("problem", "ack", "backup")
    assert "problem rerun backup" in refusal("failure", "ack", "--job", "backup")
    assert "add --acknowledged" in refusal("failure", "rerun", "--all")
    assert rerun_ids(croncord, "failure", "rerun", "--job", "backup") == [backup.id]
    node.do(node.backend.job("fine"))
    for verb in ("ack", "unack", "rerun"):
        assert "fine has no open problem" in refusal("problem", verb, "fine")
        assert "job 'backpu' not found" in refusal("problem", verb, "backpu")
        assert "no open problem has the key" in refusal("problem", verb, "channel/ops")
        assert croncord("problem", verb)[0] == 2


def test_acknowledging_again_replaces_the_terms_and_keeps_the_note(croncord, backup):
    out = croncord("problem", "ack", "backup", "--for", "2d", "--any-error", "--note", "T-7")[1]
    assert "It stays listed, and is acknowledged for any error until 20" in out
    assert re.search(r", until 20.*, for any error: T-7\n", croncord("problem", "list")[1])
    assert croncord("problem", "ack", "backup", "--until", "2001-01-01T00:00")[0] == 2
    assert croncord("problem", "ack", "--job", "backup")[0] == 0
    (it,) = json.loads(croncord("problem", "list", "--json")[1])
    assert (it["acknowledged_until"], it["any_error"], it["note"]) == (None, False, "T-7")


def test_giving_up_is_announced_and_its_work_is_not_rerun_with_other_work(croncord, node, backup):
    other = fail(node, "backup", environment={"DB": "crm"})
    out = croncord("problem", "ack", "backup")[1]
    assert (
        "Gave up the failed work of backup (DB=crm), because nothing will repeat it. The rest stays"
        in out
    )
    assert "`croncord problem unack backup`" in out
    assert "already" in croncord("failure", "rerun", "--job", "backup")[2]
    assert rerun_ids(croncord, "problem", "rerun", "backup") == [backup.id]
    assert rerun_ids(croncord, "failure", "rerun", "--run", other.id) == [other.id]


@pytest.mark.parametrize("verb", ["unack", "rerun"])
def test_given_up_work_can_be_taken_up_after_it_has_left_the_list(
    croncord, node, monkeypatch, verb
):
    node.do(node.backend.job("import"))
    fail(node, "import")
    monkeypatch.setattr(reading, "GIVEN_UP_WINDOW", timedelta(seconds=-1))
    assert "Gave up the failed work of import" in croncord("failure", "ack", "--job", "import")[1]
    assert croncord("problem", "list")[1] == "No open problems.\n"
    assert "but 1 given-up failure" in croncord("problem", "ack", "import")[2]
    assert croncord("problem", verb, "import")[0] == 0


def test_rerun_says_what_to_do_for_a_paused_job(croncord, node):
    node.do(node.backend.job("crm", pause_after_failures=1))
    node.do(node.backend.ran("crm", state="failed"))
    node.do(node.backend.ran("crm"))
    status, _, error = croncord("problem", "rerun", "crm")
    assert (status, "Run `croncord job resume crm`." in error) == (5, True)
    assert "acknowledged until 20" in croncord("problem", "ack", "crm", "--for", "1h")[1]

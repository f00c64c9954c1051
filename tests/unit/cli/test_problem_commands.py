import json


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
    assert "found no problem" in croncord("problem", "acknowledge", problem["key"])[2]
    assert ": ticket 7" in croncord("problem", "list")[1]
    undone = croncord("problem", "unacknowledge", "--job", "crm", "--json")[1]
    assert json.loads(undone) == {"keys": [problem["key"]]}


def test_job_list_shows_mutes_and_pause_notes(croncord, node):
    node.do(node.backend.job("crm"))
    assert croncord("job", "mute", "crm", "--for", "2h")[0] == 0
    assert croncord("job", "pause", "crm", "--note", "migration")[0] == 0
    for command in (("list",), ("show", "crm")):
        assert "paused: migration; muted, ends in" in croncord("job", *command)[1]

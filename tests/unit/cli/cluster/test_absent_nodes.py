"""What the CLI says about nodes that are cut off, or have not returned."""

import json

import pytest

from tests.support.backend.absent_nodes import abandon, cut_off, store_problems

COMMAND = "croncord cluster join-token --name n2"
JOBS = [f"job{number:02}" for number in range(11)]


@pytest.fixture
def awaited(node):
    node.do(abandon(node.backend, "n2"))
    node.do(store_problems(node.backend))


def headings(listed):
    return [it for it in listed.splitlines() if not it.startswith(" ")]


@pytest.mark.parametrize("command", ["cluster status", "node list", "doctor", "problem list"])
def test_an_awaited_node_is_shown_with_its_command_until_it_is_removed(
    croncord, node, awaited, command
):
    assert COMMAND in "".join(croncord(*command.split())[1:])
    assert croncord("node", "remove", "n2")[0] == 0
    node.do(store_problems(node.backend))
    assert "n2" not in "".join(croncord(*command.split())[1:])


def test_an_awaited_node_counts_in_the_summary_but_is_no_row(croncord, awaited):
    status, out, _ = croncord("cluster", "status")
    assert status == 0
    assert out.startswith("n2 has not returned: n1 is the leader, 1 of 2 nodes up")
    assert "n2" not in croncord("node", "list")[1]
    assert [it["name"] for it in json.loads(croncord("node", "list", "--json")[1])] == ["n1"]
    assert COMMAND in croncord("node", "show", "n2")[2]


def test_a_cut_off_node_is_one_entry_with_its_jobs(croncord, node):
    node.do(cut_off(node.backend, "n2", *JOBS))
    listed = croncord("problem", "list")[1]
    assert headings(listed) == ["node n2 is down"]
    assert f"This affects 11 jobs: {', '.join(JOBS)}\n" in listed
    items = json.loads(croncord("problem", "list", "--json")[1])
    assert [it["caused_by"] for it in items] == ["", *["nodes/n2"] * 11]
    assert "-> croncord problem rerun job00" in croncord("problem", "list", "--job", "job00")[1]
    assert len(headings(croncord("problem", "list", "--kind", "failure")[1])) == 11


def test_a_job_that_also_fails_for_another_cause_keeps_its_entry(croncord, node):
    node.do(cut_off(node.backend, "n2", "a", "b"))
    run = node.do(node.backend.run("b", environment={"DB": "crm"}))
    node.do(node.backend.launch(run.id))
    node.do(node.backend.finish(run.id, "failed"))
    listed = croncord("problem", "list")[1]
    assert [it.split()[0] for it in headings(listed)] == ["node", "b"]
    assert "This affects 1 job: a\n" in listed


def test_an_awaited_node_is_one_entry_with_its_jobs(croncord, node):
    node.do(cut_off(node.backend, "n2", "a", "b"))
    node.do(abandon(node.backend, "n2"))
    node.do(store_problems(node.backend))
    listed = croncord("problem", "list")[1]
    assert headings(listed) == ["node n2 has not returned after the recovery"]
    assert "This affects 2 jobs: a, b\n" in listed

"""What the CLI says about nodes that are cut off, or have not returned."""

import json
from datetime import timedelta
from unittest.mock import Mock

import pytest

from croncord.errors import NoLeader
from tests.support.backend.absent_nodes import abandon, cut_off, store_problems
from tests.support.state.adoption_records import set_adoption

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


@pytest.mark.parametrize("also_fails", [False, True])
def test_no_rerun_is_advised_while_the_node_may_still_run_the_job(croncord, node, also_fails):
    node.do(cut_off(node.backend, "n2", "a"))
    if also_fails:
        run = node.do(node.backend.run("a", environment={"DB": "crm"}))
        node.do(node.backend.launch(run.id))
        node.do(node.backend.finish(run.id, "failed"))
    listed = croncord("problem", "list", "--job", "a")[1]
    assert "may still run it" in listed
    assert "-> croncord job why a" in listed
    assert "rerun" not in listed + croncord("job", "why", "a")[1]


def test_doctor_advises_a_local_release_only_for_a_removed_node_and_names_it(croncord, node):
    job = node.do(node.backend.job("a", schedule="@daily", target={"nodes": ["n2"]}))
    node.do(node.backend.do(set_adoption(node.state, job.id, node.backend.clock.now(), node="n2")))
    node.do(abandon(node.backend, "n2"))
    out = croncord("doctor")[1]
    assert "--local" not in out
    assert "entry on n2, which has not returned" in out
    assert f"-> {COMMAND}\n" in out
    assert out.count("join-token") == out.count("join-token --name")

    assert croncord("node", "remove", "n2")[0] == 0
    assert f"release --local --job {job.id}  # as root on n2\n" in croncord("doctor")[1]


def test_doctor_offers_to_replace_a_node_that_is_down(croncord, node):
    node.do(cut_off(node.backend, "n2", "a"))
    assert f"To replace its host or its disk: {COMMAND}." in croncord("doctor")[1]


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_a_problem_list_without_a_quorum_says_what_it_lacks(croncord, node, monkeypatch, options):
    async def no_leader(*, timeout_seconds=0):
        raise NoLeader("no quorum")

    assert croncord("problem", "list", *options)[2] == ""
    monkeypatch.setattr(node.backend.replica, "barrier", no_leader)
    status, _, err = croncord("problem", "list", *options)
    assert status == 0
    assert "including the lost quorum and nodes that are down" in err


def test_the_status_says_that_autonomous_jobs_outlast_the_only_voter(croncord, node):
    node.do(cut_off(node.backend, "n2", "a"))
    assert "If it fails, only autonomous jobs start." in croncord("cluster", "status")[1]


def test_a_job_whose_time_has_passed_does_not_run_next_in_the_past(croncord, node, monkeypatch):
    job = node.do(node.backend.job("a", schedule="@daily"))
    due = node.state.jobs[job.id].next_due
    for seconds, summary in ((-24, "a runs next in 24 s."), (24, "a was due 24 s ago, and")):
        clock = Mock(**{"now.return_value": due + timedelta(seconds=seconds)})
        monkeypatch.setattr("croncord.cli.jobs.commands.datetime", clock)
        assert croncord("job", "show", "a")[1].startswith(summary)

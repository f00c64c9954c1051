"""`croncord status` says on one screen what is wrong, what is running and which nodes are up."""

import json

import pytest

pytestmark = pytest.mark.heavy


def start(node, name):
    node.do(node.backend.job(name))
    run = node.do(node.backend.run(name))
    node.do(node.backend.launch(run.id))
    return run


def fail(node, name, error):
    node.do(node.backend.finish(start(node, name).id, "failed", excerpt=error))


def test_a_new_cluster_is_healthy_and_names_the_first_step(croncord):
    status, out, _ = croncord("status")
    assert status == 0
    assert out.startswith("Healthy\n  There are no jobs to show.")
    assert out.endswith("\nNothing is running\n\n2 nodes up: n1, n2\n")


def test_a_failure_needs_attention_until_it_is_acknowledged(croncord, node):
    fail(node, "backup", "no route to db")
    status, out, _ = croncord("status")
    heading, problem, error, advice = out.splitlines()[:4]
    assert (status, heading) == (1, "1 job needs attention")
    assert problem.startswith("  backup failed (")
    assert (error, advice) == ("    no route to db", "    -> croncord problem rerun backup")

    assert croncord("problem", "ack", "backup", "--for", "2h")[0] == 0
    status, out, _ = croncord("status")
    assert status == 0
    assert "\n  Acknowledged: backup\n" in out
    assert not out.startswith("Healthy")


def test_jobs_with_one_error_share_their_lines(croncord, node):
    for name in ("a", "b"):
        fail(node, name, "no route to db")
    out = croncord("status")[1]
    assert "\n  a, b failed (" in out
    assert out.count("no route to db") == 1


def test_runs_a_pause_and_a_drained_node_are_shown(croncord, node):
    start(node, "import")
    node.do(node.backend.job("refund", approver="operator"))
    node.do(node.backend.run("refund"))
    assert croncord("node", "drain", "n2")[0] == croncord("cluster", "pause")[0] == 0
    out = croncord("status")[1]
    assert out.startswith("Paused\n")
    assert "\n1 running\n  import on n1, started " in out
    assert "\n1 queued: refund (needs approval)\n" in out
    assert out.endswith("\n  draining: n2\n")


def test_many_problems_and_runs_fit_one_screen_and_json_has_all(croncord, node):
    for number in range(12):
        fail(node, f"failing-{number}", f"error {number}\x1b[2J")
        start(node, f"running-{number}")
    out = croncord("status")[1]
    assert len(out.splitlines()) <= 24
    assert "\x1b" not in out
    assert "For the other problems: croncord problem list" in out
    assert "\n12 running\n" in out
    status, out, _ = croncord("status", "--json")
    found = json.loads(out)
    assert (status, len(found["problems"]), len(found["running"])) == (1, 12, 12)
    assert found["cluster"]["leader"] == "n1"

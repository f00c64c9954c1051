"""The health checks that the API, the CLI and the web UI show."""

import pytest

from croncord.domain.health import HealthCheck
from tests.support.state.cluster_status import health_from

NODE = {
    "state": "up",
    "role": "follower",
    "clock_offset_ms": 3,
    "version": "1.0",
    "tzdata": "2026.1",
    "disk": {"used_bytes": 10, "total_bytes": 100},
    "applied_index": 5000,
}
STRANDED = {"job": "gpu", "due_at": "2026-11-24T12:00:00.000Z", "reason": "no node matches"}
SILENT = {"state": "down", "problem": "does not answer"}


def cluster(*nodes, **changes):
    healthy = {
        "node": "n1",
        "leader": "n1",
        "quorum": True,
        "voters": 3,
        "majority": 2,
        "survives": 1,
        "paused": False,
        "nodes": [
            NODE | {"name": f"n{i}", "raft": f"10.0.0.{i}:8471"} | node
            for i, node in enumerate(nodes, start=1)
        ],
    }
    return healthy | changes


def said(told):
    health = health_from(told)
    return health.verdict, f"{health.title}: {health.detail}"


def advice(told, check):
    return next(it.advice for it in health_from(told).checks if it.check == check)


NOBODY = {"leader": None, "quorum": False}


def test_two_dead_machines_of_three_are_not_called_up():
    told = cluster({}, SILENT, SILENT, **NOBODY)
    verdict, sentence = said(told)
    assert verdict == "bad"
    assert sentence == (
        "No leader: without a leader, no runs start and no changes are accepted; n2 (10.0.0.2:8471) does not "
        "answer, n3 (10.0.0.3:8471) does not answer; 1 of 3 nodes up."
    )
    condition = "only if half or more of the voters have permanently lost their disks"
    assert condition in advice(told, "quorum")
    assert "node remove" not in advice(told, "nodes")  # nobody could agree to it
    assert "node remove" in advice(cluster({}, {}, SILENT), "nodes")


def test_a_node_that_is_cut_off_says_so_and_not_that_the_cluster_stands_still():
    elsewhere = {"node": "n1", "leader": "n2"}
    told = cluster({}, SILENT, {}, node="n3", elsewhere=elsewhere, **NOBODY)
    verdict, sentence = said(told)
    assert verdict == "bad"
    assert sentence == (
        "n3 is cut off from the cluster: n1 reports that n2 is the leader, but n2 (10.0.0.2:8471) does not "
        "answer."
    )
    assert "Do not run `cluster recover`" in advice(told, "quorum")


def test_recovery_is_not_advised_while_a_quorum_answers():
    told = cluster({}, {}, SILENT, **NOBODY)
    assert "recover" not in advice(told, "quorum")
    assert "election" in advice(told, "quorum")


@pytest.mark.parametrize(
    ("told", "title"),
    [
        (cluster({}, {}, {}), "Healthy"),
        (cluster({}, voters=1, majority=1, survives=0), "Healthy"),
        (cluster({}, {}, SILENT), "n3 is down"),
        (cluster({}, {}, {}, paused=True), "Paused"),
        (
            cluster({}, {}, {}, node="n3", refusal="no room", **NOBODY),
            "n3 cannot write to its disk",
        ),
        (cluster({}, {}, {"state": "joining"}), "Needs attention"),
        (cluster({}, {}, {"clock_offset_ms": -900}), "Needs attention"),
        (cluster({}, {}, {"disk": {"used_bytes": 97, "total_bytes": 100}}), "Needs attention"),
        (cluster({}, {}, {"behind_seconds": 30.0}), "Needs attention"),
        (
            cluster({}, {}, {"checks": [{"check": "ledger", "verdict": "bad", "message": "x"}]}),
            "Needs attention",
        ),
        (
            cluster(
                *({}, {}, {}),
                catch_up=[{"undecided": 2, "oldest": "2026-12-18T10:00:00.000Z"}],
            ),
            "Needs attention",
        ),
        (
            cluster({}, {}, {}, troubled_jobs=[{"job": "backup", "state": "missed"}]),
            "Needs attention",
        ),
        (
            cluster({}, {}, {}, stranded_runs=[STRANDED]),
            "Needs attention",
        ),
    ],
)
def test_nothing_is_called_well_that_is_not(told, title):
    health = health_from(told)
    assert health.title == title
    assert (health.verdict == "ok") == (title == "Healthy")


def test_a_fault_that_a_node_reports_is_shown_with_its_name_unless_it_is_long_gone():
    own = {"checks": [{"check": "ledger", "verdict": "bad", "message": "cannot be read"}]}
    assert (
        HealthCheck("ledger", "bad", "n2: cannot be read")
        in health_from(cluster({}, own, {})).checks
    )
    assert "n2: cannot be read" not in str(health_from(cluster({}, SILENT | own, {})).checks)


def test_the_worst_comes_first():
    told = cluster({"clock_offset_ms": 700}, {"disk": {"used_bytes": 99, "total_bytes": 100}}, {})
    assert said(told)[1] == (
        "Needs attention: the disk of n2 is 99 % full; also check: clocks; n1 is the leader, 3 of 3 nodes up, "
        "can tolerate 1 node failure."
    )


def test_a_run_without_a_node_is_named_with_its_reason():
    told = health_from(cluster({}, {}, {}, stranded_runs=[STRANDED, STRANDED]))
    message = "gpu has been waiting for a node since 2026-11-24 12:00:00 UTC: no node matches (and 1 more)"
    assert HealthCheck("runs", "bad", message, "croncord job why gpu") in told.checks


@pytest.mark.parametrize(
    ("facts", "is_losing"),
    [
        (cluster({}, {}, {}, catch_up=[{"undecided": 2, "oldest": STRANDED["due_at"]}]), True),
        (cluster({}, {}, {}, catch_up=[{"undecided": 0, "oldest": None}]), False),
        (cluster({}, {}, {}, stranded_runs=[STRANDED]), True),
        (cluster({}, {}, {"checks": [{"check": "logs", "verdict": "bad", "message": "x"}]}), True),
        (
            cluster({}, {}, {"checks": [{"check": "logs", "verdict": "warning", "message": "x"}]}),
            False,
        ),
        (cluster({}, {}, SILENT), False),
    ],
)
def test_overdue_runs_and_missing_logs_count_as_lost_work_and_a_node_that_is_down_does_not(
    facts, is_losing
):
    health = health_from(facts)
    assert health.is_losing_work == is_losing
    assert health.verdict == "bad" or not is_losing


def test_autonomous_jobs_start_without_a_leader():
    told = cluster({}, SILENT | {"autonomous_jobs": 1}, SILENT, **NOBODY)
    assert "without a leader, only autonomous jobs start and no changes" in said(told)[1]

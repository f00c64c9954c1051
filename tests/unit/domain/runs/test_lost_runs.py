"""A lost run names the same cause in lists, in `job why` and in notifications."""

import pytest
from msgspec.structs import replace

from croncord.domain.notifications.model import Notification
from croncord.domain.notifications.text import headline
from croncord.domain.reasons import lost_cause
from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import RemoveNode
from tests.support.builders import Cluster


@pytest.fixture
def cluster():
    """A cluster whose only run is running on n2."""
    cluster = Cluster("n1", "n2")
    cluster.trigger(cluster.add_job(schedule="@manual"))
    cluster.decide()
    cluster.claim_all()
    return cluster


def lose(cluster):
    cluster.silent = {"n2": 600}
    cluster.decide()
    return cluster.rows[-1]


def test_a_node_that_stops_responding_is_named(cluster):
    run = lose(cluster)
    assert lost_cause(run) == "n2 stopped responding"
    assert explain_run(run, None)[-1].text.endswith("finished: n2 stopped responding.")
    alert = Notification(
        kind="lost", at=cluster.now, job="backup", state="lost", reason="node_down", node="n2"
    )
    assert headline(alert) == "backup lost a run: n2 stopped responding, so the result is unknown"


def test_a_node_that_was_removed_during_the_run_has_not_stopped_responding(cluster):
    cluster.do(RemoveNode(at=cluster.now, name="n2", force=True))
    cluster.decide()
    (run,) = cluster.rows
    assert lost_cause(run) == "n2 left the cluster"
    assert explain_run(run, None)[-1].text.endswith("finished (n2 left the cluster).")


@pytest.mark.parametrize(
    ("state", "reason", "cause"),
    [
        (RunState.LOST, Reason.NODE_RESTARTED, "n2 restarted and lost track of the run"),
        (RunState.LOST, Reason.RUNNER_KILLED, "the run's supervisor process was killed"),
        (RunState.LOST, "of_a_newer_release", "of a newer release"),
        (RunState.MISSED, Reason.NODE_DOWN, ""),
    ],
)
def test_other_causes_have_their_own_words(cluster, state, reason, cause):
    assert lost_cause(replace(lose(cluster), state=state, reason=reason)) == cause

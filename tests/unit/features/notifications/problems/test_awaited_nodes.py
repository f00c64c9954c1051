"""Chat messages about nodes that have not returned since a recovery."""

import pytest

from croncord.operations.nodes import AwaitedNode, return_command
from croncord.service.problems.faults import _awaited_problem
from croncord.state.cluster.awaited import BY_RECOVER
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.notifications.cluster_problems import SetClusterProblem
from tests.support.builders import node


async def report(cluster, *names, has_ended=False):
    facts = {"after": "recovery", "since": "", "autonomous_jobs": 0, "adopted_entries": 0}
    problem = _awaited_problem(
        [AwaitedNode(name=it, command=return_command(it), **facts) for it in names]
    )
    cluster.do(
        SetClusterProblem(at=cluster.now, term=cluster.term, problem=problem, has_ended=has_ended)
    )
    return [headline for _, headline in await cluster.passes(20)]


@pytest.mark.parametrize(
    ("is_removed", "ending"), [(False, "returned"), (True, "returned or got removed")]
)
async def test_the_end_does_not_call_the_next_step_a_cause(cluster, is_removed, ending):
    cluster.do(PutNode(at=cluster.now, node=node("n3", disk="old")))
    cluster.do(RemoveNode(at=cluster.now, by=BY_RECOVER, name="n3", force=True))
    await report(cluster, "n3")
    assert "Join each host again" in cluster.last_text()
    if is_removed:
        cluster.do(RemoveNode(at=cluster.now, name="n3"))
    else:
        cluster.do(PutNode(at=cluster.now, node=node("n3", disk="new")))
    assert await report(cluster, "n3", has_ended=True) == [f"node n3 {ending}"]
    assert "Join each host again" not in cluster.last_text()


async def test_a_relapse_of_several_nodes_is_in_the_plural_and_has_the_next_step(cluster):
    await report(cluster, "n2", "n3")
    await report(cluster, "n2", "n3", has_ended=True)
    headline, *_ = await report(cluster, "n2", "n3")
    assert headline.startswith("nodes n2, n3 are unstable: they have not returned")
    assert "\nJoin each host again" in cluster.last_text()
    assert "Cause" not in cluster.last_text()

"""The open problems by job and by node, so that alert rules can name them and skip acknowledged ones."""

from collections import Counter
from collections.abc import Iterable
from itertools import chain

from croncord.clock.pacing import paced
from croncord.metrics import Family, gauges
from croncord.service.problems.index import Problems
from croncord.service.problems.problem import Problem
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.node_alerts import NODE_ALERTS, is_down
from croncord.state.state import ClusterState


async def problems_by_subject(state: ClusterState, found: Problems) -> list[Family]:
    by_job: Counter[tuple[str, str, str, str]] = Counter()
    by_node: Counter[tuple[str, str, str]] = Counter()
    async for it in paced(chain.from_iterable(found.values())):
        acknowledged = "true" if it.acknowledgment else "false"
        if job := state.job_or_deleted(it.job_id):
            by_job[job.name, it.kind, acknowledged, _run_state(state, it)] += 1
        else:
            by_node.update((name, it.kind, acknowledged) for name in _nodes(state, it))
    return [
        gauges(
            "croncord_job_problems",
            "Number of the job's open problems, by kind and, for a failure, by the state of its run; "
            "absent while it is 0",
            (
                ({"job_name": name, "kind": kind, "acknowledged": known, "state": run}, count)
                for (name, kind, known, run), count in by_job.items()
            ),
        ),
        gauges(
            "croncord_node_problems",
            "Number of the node's open problems, by kind; absent while it is 0",
            (
                ({"name": name, "kind": kind, "acknowledged": known}, count)
                for (name, kind, known), count in by_node.items()
            ),
        ),
    ]


def _run_state(state: ClusterState, problem: Problem) -> str:
    if problem.kind != "failure":
        return ""
    failure = state.failures.of_run(problem.run_id)
    run = failure.run if failure else state.run(problem.run_id)
    return str(run.state) if run else ""


def _nodes(state: ClusterState, problem: Problem) -> Iterable[str]:
    if problem.kind == "nodes":
        subject = problem.key.partition("/")[2]
        alert = NODE_ALERTS.of(state).get(subject)
        names = alert.outage.nodes if alert and alert.outage else (subject,)
        return (it for it in names if is_down(state, it))
    alert = CLUSTER_ALERTS.of(state).get(problem.key)
    subjects = alert.cluster_problem.subjects if alert and alert.cluster_problem else ()
    return (it for it in subjects if it in state.nodes)  # the others are tokens

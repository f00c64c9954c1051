"""What the checks in `LASTING` find at one moment, as the problems that they would become. Pure."""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from croncord.domain.divergence import CHECK as CONSISTENCY
from croncord.domain.health import NAMES_SHOWN, HealthCheck, named
from croncord.domain.model import Job
from croncord.domain.notifications.model import ClusterProblem
from croncord.domain.runs.lifecycle import Reason
from croncord.operations.check_table import AWAITED, LASTING, Lasting
from croncord.operations.cluster import ClusterFacts, StrandedRun
from croncord.operations.health_checks import Result, disk_percent, results
from croncord.operations.nodes import AwaitedNode
from croncord.scheduler.admission import Admission, Requirements
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.node_alerts import open_outages, unreported_nodes
from croncord.state.notifications.outbox import is_muted
from croncord.state.state import ClusterState

DISK_RELIEVED_PERCENT: Final = 93
"""An open problem lasts down to this, so that a disk that hovers at its limit alerts once."""
JOBS_MAX: Final = 100
"""Further jobs share one problem, because every reader of the list reads all stored ones."""
_NO_NODE: Final = LASTING["job targets"]
_STOP_RUNS: Final = ("clocks", "disks", "mounts")


class Faults:
    """Sorts the failed checks into those that can open a problem, and those that only keep one.

    A node that is down opens no problem for its lag, its clock, its logs or the runs that wait for it.
    The same holds for what follows from a full disk. A node's problem ends if the node is removed.
    """

    def __init__(
        self,
        state: ClusterState,
        cluster: ClusterFacts,
        consistency: Sequence[HealthCheck],
        without_node: Mapping[str, str],
    ) -> None:
        """`without_node` has the cause by job ID."""
        self._state = state
        self._cluster = cluster
        self._without_node = without_node
        self._failed: defaultdict[str, list[Result]] = defaultdict(list)
        for it in (*results(cluster), *map(Result, consistency)):
            rule = LASTING.get(it.check.check)
            if rule.fails(it.check) if rule else it.check.verdict == "bad":
                self._failed[it.check.check].append(it)
        if cluster.paused_until:  # it is deliberate
            self._failed.pop("pause", None)
        self._nodes = {
            check: {name for it in failed for name in it.nodes}
            for check, failed in self._failed.items()
        }
        self._listed_as_down = {*unreported_nodes(state)}.union(
            *(it.nodes for it in open_outages(state))
        )
        self._silent = {it.name for it in cluster.nodes if it.state == "down" or not it.last_seen}
        self.found: dict[str, ClusterProblem] = {}
        """By key, the faults that no other problem explains."""
        self._undecided = {*self._nearly_full_disks()}
        if any(it.verdict == "warning" for it in consistency):  # a member did not respond
            self._undecided.add(LASTING[CONSISTENCY].kind)
        self._add_failed_checks()
        self._add_jobs()
        if cluster.awaited_nodes:
            problem = _awaited_problem(cluster.awaited_nodes)
            self.found[problem.key] = problem

    def may_remain(self, problem: ClusterProblem) -> bool:
        """Whether there is no evidence that an open problem has ended, as when its node is down."""
        return (
            problem.key in self.found
            or problem.key in self._undecided
            or problem.job_id in self._without_node
            or not self._silent.isdisjoint(problem.subjects)
        )

    def _nearly_full_disks(self) -> Iterator[str]:
        for node in self._cluster.nodes:
            if disk_percent(node) > DISK_RELIEVED_PERCENT:
                yield f"{LASTING['disks'].kind}/{node.name}"

    def _add_failed_checks(self) -> None:
        for check, rule in LASTING.items():
            for node, problem in _problems(rule, self._failed.get(check, [])).items():
                if self._is_explained(check, node):
                    self._undecided.add(problem.key)
                else:
                    self.found[problem.key] = problem

    def _is_explained(self, check: str, node: str) -> bool:
        if check == "nodes":
            return node in self._listed_as_down
        if check == "runs":
            return self._are_runs_explained()
        causes = [self._nodes[it] for it in LASTING[check].explained_by if it in self._nodes]
        return any(not node or node in nodes for nodes in causes)

    def _are_runs_explained(self) -> bool:
        """Whether each overdue run waits for nodes that have problems, or its job has no node."""
        faulty = self._listed_as_down.union(*(self._nodes.get(it, ()) for it in _STOP_RUNS))
        admission = Admission.from_reports(self._state)
        for run in self._cluster.stranded_runs:
            nodes = _awaited_nodes(admission, run)
            if not (nodes <= faulty if nodes else run.job_id in self._without_node):
                return False
        return True

    def _add_jobs(self) -> None:
        state = self._state
        alerts = CLUSTER_ALERTS.of(self._state)
        listed = {it.job_id for it in alerts.values()} & self._without_node.keys()
        room = max(0, JOBS_MAX - len(listed))
        unlisted = (it for it in self._without_node if it not in listed)
        new = [*islice((it for it in unlisted if not _has_missed_run(state, it)), room + 1)]
        for job_id in (*listed, *new[:room]):
            problem = _job_problem(state, state.jobs[job_id], self._without_node[job_id])
            self.found[problem.key] = problem
        if len(new) > room:
            self.found[_NO_NODE.kind] = ClusterProblem(
                key=_NO_NODE.kind,
                name="the cluster",
                summary=f"has more than {JOBS_MAX} jobs that cannot run on any node",
                advice="croncord doctor",
            )


def _problems(rule: Lasting, failed: Sequence[Result]) -> dict[str, ClusterProblem]:
    """Return a problem for each node, or one under the empty name for the whole cluster."""
    if not failed:
        return {}
    if rule.scope == "cluster":
        nodes = sorted({name for it in failed for name in it.nodes})
        return {"": replace(_problem(rule, "", failed[0].check), subjects=tuple(nodes))}
    worst_last = sorted(failed, key=lambda it: it.check.verdict == "bad")
    return {name: _problem(rule, name, it.check) for it in worst_last for name in it.nodes}


def _problem(rule: Lasting, node: str, check: HealthCheck) -> ClusterProblem:
    return ClusterProblem(
        key=f"{rule.kind}/{node}" if node else rule.kind,
        name=rule.name.format(node),
        summary=rule.summary,
        detail="" if rule.is_private else check.message,
        advice=rule.advice,
        subjects=(node,) if node else (),
    )


def _awaited_problem(nodes: Sequence[AwaitedNode]) -> ClusterProblem:
    rule = LASTING[AWAITED]
    names = [it.name for it in nodes]
    noun, verb = ("node", "has") if len(nodes) == 1 else ("nodes", "have")
    events = " and the ".join(sorted({it.after for it in nodes}))
    commands = "; ".join(it.command for it in nodes[:NAMES_SHOWN])
    return ClusterProblem(
        key=rule.kind,
        name=rule.name.format(f"{noun} {named(names)}"),
        summary=f"{verb} {rule.summary} after the {events}",
        detail="Join each host again, or remove the node if it is permanently gone.",
        advice=commands if len(nodes) <= NAMES_SHOWN else rule.advice,
        subjects=tuple(names),
    )


def _job_problem(state: ClusterState, job: Job, cause: str) -> ClusterProblem:
    return ClusterProblem(
        key=f"{_NO_NODE.kind}/{job.id}",
        name=_NO_NODE.name.format(job.name),
        summary=_NO_NODE.summary,
        detail=cause,
        advice=_NO_NODE.advice.format(shlex.quote(job.name)),
        stage="muted" if is_muted(state, job) else "",  # so that the mute's end sends the alert
        job_id=job.id,
    )


def _has_missed_run(state: ClusterState, job_id: str) -> bool:
    """Whether an open failure of the job already says that it has no node."""
    return any(it.run.reason is Reason.NO_TARGET for it in state.failures.of_job(job_id))


def _awaited_nodes(admission: Admission, stranded: StrandedRun) -> set[str]:
    state = admission.state
    run = state.open_runs[stranded.run]
    job = state.job_version(run.job_id, run.job_version)
    if run.node is not None or job is None:
        return {run.node or ""}
    return {it.name for it in admission.eligible(Requirements.of(state, job, run.required_node))}

"""Why no node takes a run: the nodes, and what is wrong with each. Pure.

Run records, queued runs, `croncord job why`, job warnings and health checks all print this text.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.model import Job, Target, join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.explanation import when
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run
from croncord.scheduler.admission import DOWN, Admission, Blocked, Requirements
from croncord.state.cluster.awaited import awaited_node
from croncord.state.state import ClusterState

_CLAUSES_MAX: Final = 6
_NO_NODE: Final = "no node "
_ONLY_NODE: Final = "the only node for this job"


class Obstacle(NamedTuple):
    """The reason why a run cannot start, and a text that names the nodes."""

    reason: Reason
    text: str

    @property
    def sentence(self) -> str:
        """The text as a sentence. A node's name keeps its case."""
        return f"N{self.text[1:]}." if self.text.startswith(_NO_NODE) else f"{self.text}."


def obstacle_for(admission: Admission, needs: Requirements) -> Obstacle | None:
    """Return why no node can take a run with these requirements now; None if one can."""
    blocked = admission.admit(needs)
    return _obstacle(admission, needs, blocked) if isinstance(blocked, Blocked) else None


def lasting_obstacle(admission: Admission, needs: Requirements) -> Obstacle | None:
    """Like `obstacle_for`, without a lack of capacity, which ends when other runs do.

    It reads no node's load, so jobs with equal requirements share the work.
    """
    blocked = admission.candidates(needs)
    if not isinstance(blocked, Blocked) or blocked.reason is Reason.NO_CAPACITY:
        return None
    return _obstacle(admission, needs, blocked)


def _obstacle(admission: Admission, needs: Requirements, blocked: Blocked) -> Obstacle:
    key = (needs.spec.target.strategy, *admission.key(needs))
    if key not in admission.explanations:
        admission.explanations[key] = _explain(admission, needs)
    return Obstacle(blocked.reason, admission.explanations[key])


def obstacle_of(admission: Admission, run: Run) -> Obstacle | None:
    """Return why an active run gets no node, or why its node does not start or report it."""
    state = admission.state
    job = state.job_version(run.job_id, run.job_version)
    if job is None:
        return None
    if run.node is None:
        return _obstacle_of_queued(admission, run, job)
    node = state.nodes.get(run.node)
    if node is None:
        return Obstacle(Reason.NODE_DOWN, _unknown_nodes(state, [run.node]))
    if (blocked := _holds_its_runs(admission, node, run)) is None:
        return None
    is_only = _is_only(admission, Requirements.of(state, state.jobs.get(job.id, job)), node)
    return Obstacle(blocked.reason, _clause([node], blocked.details, is_only=is_only))


def _obstacle_of_queued(admission: Admission, run: Run, job: Job) -> Obstacle | None:
    state = admission.state
    found = obstacle_for(admission, Requirements.of(state, job, run.required_node))
    if found is None or state.jobs.get(job.id, job).spec.target == job.spec.target:
        return found
    text = found.text.replace(_ONLY_NODE, f"the only node for version {job.version} of this job")
    return Obstacle(found.reason, text)


def _holds_its_runs(admission: Admission, node: Node, run: Run) -> Blocked | None:
    """Return the fault that stops an assigned run. A drained or full node still starts it."""
    known = admission.known
    # A new leader assigns runs to a node that is down until that node has had time to report.
    if node.name in known.down or (not node.up and node.name in known.quiet):
        return Blocked(Reason.NODE_DOWN, DOWN)
    if run.state is RunState.PENDING and node.name in known.pressure:
        return Blocked(Reason.NO_CAPACITY, known.pressure[node.name])
    return None


def _explain(admission: Admission, needs: Requirements) -> str:
    clauses = [*_faults(admission, needs), admission.exclusions(needs), *_absent(admission, needs)]
    clauses = [it for it in clauses if it]
    if len(clauses) > _CLAUSES_MAX:
        clauses[_CLAUSES_MAX:] = ["see `croncord node list` for the other nodes"]
    return "; ".join(clauses) or f"{_NO_NODE}has joined the cluster"


def _faults(admission: Admission, needs: Requirements) -> Iterator[str]:
    """Describe the nodes that are eligible for the job, once per fault."""
    by_fault: dict[str, list[Node]] = {}
    for node in admission.eligible(needs):
        by_fault.setdefault(_fault(admission, needs, node), []).append(node)
    for fault, nodes in by_fault.items():
        is_only = _is_only(admission, needs, nodes[0])
        yield _clause(nodes, fault, is_only=is_only)


def _fault(admission: Admission, needs: Requirements, node: Node) -> str:
    """Complete the sentence "The node is ..."."""
    if refusals := admission.refusals(node, needs):
        return refusals[0].details
    if fault := admission.user_fault(node, needs):
        return f"unable to run as {needs.spec.user or 'its job user'}, because {fault.cause}"
    if broken := needs.capabilities.intersection(admission.known.faults.get(node.name, ())):
        return f"failing the health check for {join_names(broken)}"
    if node.name == admission.known.leader:
        return "the leader, which leaves runs to the other nodes"
    return "late with its status report"


def _is_only(admission: Admission, needs: Requirements, node: Node) -> bool:
    return admission.eligible(replace(needs, node="")) == [node]


def _clause(nodes: Sequence[Node], fault: str, *, is_only: bool) -> str:
    if len(nodes) > 1:
        return f"{join_names(it.name for it in nodes)} are {fault}"
    node = nodes[0]
    subject = f"{node.name}, {_ONLY_NODE}," if is_only else node.name
    if fault != DOWN or node.up:  # still up: the same plan marks it as down
        return f"{subject} is {fault}"
    return f"{subject} has been down since {when(node.changed_at.replace(microsecond=0))}"


def _absent(admission: Admission, needs: Requirements) -> Iterator[str]:
    """Describe the nodes that the target asks for and that do not match it."""
    state = admission.state
    target = needs.spec.target
    names = (needs.node,) if needs.node else target.nodes
    if unknown := [name for name in names if name not in state.nodes]:
        yield _unknown_nodes(state, unknown)
    nodes = [state.nodes[name] for name in names or state.nodes if name in state.nodes]
    yield from _unmatched(target, nodes, are_named=bool(names))


def _unmatched(target: Target, nodes: Sequence[Node], *, are_named: bool) -> Iterator[str]:
    """Describe those of the nodes that do not match the target.

    A node with other labels is listed only if the job or the run names it. Otherwise a job for
    `role=db` would list every web server.
    """
    joining = [it for it in nodes if it.joining and matches(target, replace(it, joining=False))]
    if joining:
        yield _clause(joining, "still joining the cluster", is_only=False)
    others = [it for it in nodes if it not in joining and not matches(target, it)]
    if not others:
        return
    if are_named:
        yield _clause(others, _mismatch(target, others[0]), is_only=False)
    elif len(others) == len(nodes):
        yield f"{_NO_NODE}is labeled {_label_text(target)}"


def _mismatch(target: Target, node: Node) -> str:
    """Complete the sentence "The node is ..." for a node that does not match the target."""
    if target.nodes and node.name not in target.nodes:
        return "not in the job's target"
    return f"not labeled {_label_text(target)}"


def _label_text(target: Target) -> str:
    return ", ".join(f"{key}={value}" for key, value in target.labels.items())


def _unknown_nodes(state: ClusterState, names: Sequence[str]) -> str:
    if len(names) > 1:
        return f"{join_names(names)} are not in the cluster"
    removal = state.removed.last_named(names[0])
    if removal is None:
        return f"{names[0]} is not in the cluster"
    if awaited_node(state, names[0]):
        return f"{names[0]} has not returned to the cluster"
    how = "left" if removal.has_deregistered else "was removed from"
    return f"{names[0]} {how} the cluster at {when(removal.at.replace(microsecond=0))}"

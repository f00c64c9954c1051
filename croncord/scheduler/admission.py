"""Admission rules: whether a node can take a run. Pure.

The planner acts on these rules. `croncord.scheduler.obstacles` explains their results.
"""

from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from typing import Final, Self

import msgspec

from croncord.domain.capabilities import NO_CAPABILITIES, required_capabilities
from croncord.domain.jobs.eligibility import accepts, exclusions, missing_settings
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.placement import matches, named_nodes
from croncord.protocol.report_index import index_of
from croncord.protocol.unix_users import UnixUsers, UserFault
from croncord.protocol.vitals import NodeReport
from croncord.state.cluster.reservations import tags_of
from croncord.state.state import ClusterState

CLOCK_TOLERANCE_MS: Final = 5000
"""A node with more clock skew gets no new runs."""
DOWN: Final = "down"


class Blocked(msgspec.Struct, frozen=True):
    """A rule's refusal. `details` completes the sentence "The node is ..."."""

    reason: Reason
    details: str = ""


class Requirements(msgspec.Struct, frozen=True):
    """What a run requires of a node."""

    spec: JobSpec
    tags: Collection[str]
    """The tags that open reserved nodes to the job."""
    node: str = ""
    """The only node that may take the run; empty for any."""
    capabilities: frozenset[str] = NO_CAPABILITIES
    needs_own_user: bool = False
    unprivileged_on: tuple[str, ...] = ()
    """See `JobRights`."""

    @classmethod
    def of(cls, state: ClusterState, job: Job, node: str = "") -> Self:
        capabilities = required_capabilities(job.spec, state.secrets)
        rights = job.rights
        tags = tags_of(state, job)
        return cls(
            job.spec, tags, node, capabilities, rights.needs_own_user, rights.unprivileged_on
        )


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """What the caller knows about the nodes, by name. The leader knows more than other members."""

    down: Container[str]
    without_cpu_limits: Container[str]
    pressure: Mapping[str, str]
    """The nodes under resource pressure, and the cause."""
    leader: str = ""
    quiet: Container[str] = frozenset()
    """The nodes that may be down."""
    clock_offsets_ms: Mapping[str, int] = {}
    users: Mapping[str, UnixUsers] = {}
    faults: Mapping[str, Collection[str]] = {}
    """By node, the capabilities that fail their health check."""


_NO_TARGET: Final = Blocked(Reason.NO_TARGET)
_DOWN: Final = Blocked(Reason.NODE_DOWN, DOWN)
_AT_RUN_LIMIT: Final = Blocked(Reason.NO_CAPACITY, "at the run limit (max_runs)")


def check_target(node: Node, needs: Requirements, _nodes: "Admission") -> Blocked | None:
    if matches(needs.spec.target, node) and accepts(node, needs.tags, needs.capabilities):
        return None
    return _NO_TARGET


def check_limits(node: Node, needs: Requirements, nodes: "Admission") -> Blocked | None:
    """Require cgroups for a CPU limit, unless a container runtime enforces it."""
    needs_cgroups = needs.spec.limits.cpu_percent is not None and not needs.spec.container.image
    if not needs_cgroups or node.name not in nodes.known.without_cpu_limits:
        return None
    if node.name in nodes.known.down:  # a new leader has no report of its cgroups
        return None
    details = "unable to use cgroups, which limits.cpu_percent requires"
    return Blocked(Reason.LIMIT_UNSUPPORTED, details)


def check_availability(node: Node, _needs: Requirements, nodes: "Admission") -> Blocked | None:
    is_down = node.name in nodes.known.down
    if node.draining:
        details = "down and drained" if is_down else "drained"
        return Blocked(Reason.NODE_DOWN, f"{details} (see `croncord node undrain`)")
    if is_down:
        return _DOWN
    if abs(nodes.known.clock_offsets_ms.get(node.name, 0)) > CLOCK_TOLERANCE_MS:
        details = f"more than {CLOCK_TOLERANCE_MS // 1000} s off the cluster's clock"
        return Blocked(Reason.NODE_DOWN, details)
    return None


def check_pressure(node: Node, _needs: Requirements, nodes: "Admission") -> Blocked | None:
    cause = nodes.known.pressure.get(node.name)
    return None if cause is None else Blocked(Reason.NO_CAPACITY, cause)


def check_capacity(node: Node, _needs: Requirements, nodes: "Admission") -> Blocked | None:
    """Apply `max_runs` and the label limits. `ClusterState.has_room` checks again on commit."""
    if node.max_runs and nodes.load_of(node.name) >= node.max_runs:
        return _AT_RUN_LIMIT
    for label in nodes.limited_labels(node):
        if nodes.load_of_label(label) >= nodes.state.label_limits[label]:
            return Blocked(Reason.NO_CAPACITY, f"at the run limit of the label {label}")
    return None


Rule = Callable[[Node, Requirements, "Admission"], Blocked | None]

RULES: Final[Sequence[Rule]] = (
    check_target,
    check_limits,
    check_availability,
    check_pressure,
    check_capacity,
)
"""A run's reason for waiting is that of the rule that rejects its last candidate.

Only the last rule may depend on the load. The results of the others are cached by `Admission.key`.
"""


class Admission:
    """Applies the rules to one state, counting the runs that the caller assigns meanwhile."""

    def __init__(self, state: ClusterState, known: Conditions) -> None:
        self.known = known
        self.reserved_tags = state.nodes.index.reserved_tags
        self.state = state
        self.explanations: dict[tuple[object, ...], str] = {}
        """By strategy and `key`, why no node takes such a run. It stays true as the load grows."""
        self._eligible: dict[tuple[object, ...], list[Node]] = {}
        self._candidates: dict[tuple[object, ...], list[Node] | Blocked] = {}
        self._added = Counter[str]()
        self._added_by_label = Counter[str]()

    @classmethod
    def from_reports(
        cls, state: ClusterState, reports: Sequence[NodeReport] = (), leader: str = ""
    ) -> Self:
        """Use what any member knows. A node without a report passes the rules that need one."""
        reported = index_of(reports)
        known = Conditions(
            down=state.nodes.index.down,
            without_cpu_limits=reported.without_cpu_limits,
            pressure=reported.pressed,
            leader=leader,
            clock_offsets_ms=reported.offsets_ms,
            users=reported.users,
            faults=reported.faults,
        )
        return cls(state, known)

    def add_load(self, node: Node) -> None:
        self._added[node.name] += 1
        for label in self.limited_labels(node):
            self._added_by_label[label] += 1

    def load_of(self, name: str) -> int:
        return self.state.load_of(name) + self._added[name]

    def limited_labels(self, node: Node) -> list[str]:
        """Return the node's labels that have a concurrency limit."""
        limits = self.state.label_limits
        return [it for it in _labels(node) if it in limits] if limits else []

    def load_of_label(self, label: str) -> int:
        return self.state.load_of_label(label) + self._added_by_label[label]

    def eligible(self, needs: Requirements) -> list[Node]:
        """Return the nodes that pass the first rule, up or not, in name order."""
        key = self.key(needs)
        if key not in self._eligible:
            found = (it for it in self._nodes(needs) if not check_target(it, needs, self))
            self._eligible[key] = sorted(found, key=lambda node: node.name)
        return self._eligible[key]

    def user_fault(self, node: Node, needs: Requirements) -> UserFault | None:
        """Return why the node cannot run the job as its user, if that is known."""
        users = self.known.users.get(node.name)
        user = "" if node.name in needs.unprivileged_on else needs.spec.user
        return users.fault(user, needs_own_user=needs.needs_own_user) if users else None

    def suitable(self, needs: Requirements) -> list[Node]:
        """Return the eligible nodes that can run the job as its user, or all if none can.

        In that case the run fails at once with the node's own error, or succeeds if the report
        was outdated.
        """
        nodes = self.eligible(needs)
        return [it for it in nodes if not self.user_fault(it, needs)] or nodes

    def admit(
        self, needs: Requirements, avoid: str = "", busy: frozenset[str] = frozenset()
    ) -> list[Node] | Blocked:
        """Return the nodes that can take the run now, in name order."""
        found = self.candidates(needs, avoid, busy)
        return found if isinstance(found, Blocked) else self._filter(found, needs, RULES[-1:])

    def candidates(
        self, needs: Requirements, avoid: str = "", busy: frozenset[str] = frozenset()
    ) -> list[Node] | Blocked:
        """Return the nodes on which the run waits for capacity.

        `busy` nodes, and those that `_preferred` leaves out, are candidates only if there is no other.
        """
        if needs.node and (node := self.state.nodes.get(needs.node)):
            for rule in RULES[:-1]:  # faster than `_filter`, for jobs that run on every node
                if blocked := rule(node, needs, self):
                    return Blocked(blocked.reason)
            return [node]
        key = (avoid, busy, needs.spec.target.strategy, *self.key(needs))
        if key not in self._candidates:
            found = self._filter(self.suitable(needs), needs, RULES[1:-1])
            if not isinstance(found, Blocked):
                found = self._preferred(_avoiding(found, busy), needs, avoid)
            self._candidates[key] = found
        return self._candidates[key]

    def refusals(self, node: Node, needs: Requirements) -> list[Blocked]:
        """Return the result of every rule that rejects the node."""
        return [blocked for rule in RULES if (blocked := rule(node, needs, self))]

    def exclusions(self, needs: Requirements) -> str:
        """Name the nodes that match the target but do not accept the job; empty if none do."""
        return exclusions(needs.spec.target, needs.tags, needs.capabilities, self._nodes(needs))

    def missing_settings(self, needs: Requirements) -> str:
        """Return the part of `exclusions` that is about capabilities."""
        return missing_settings(
            needs.spec.target, needs.tags, needs.capabilities, self._nodes(needs)
        )

    def _nodes(self, needs: Requirements) -> Iterable[Node]:
        if needs.node:
            return [node] if (node := self.state.nodes.get(needs.node)) else []
        return named_nodes(needs.spec.target, self.state.nodes)

    def key(self, needs: Requirements) -> tuple[object, ...]:
        """Return all that the rules read of the requirements."""
        target = needs.spec.target
        has_cpu_limit = needs.spec.limits.cpu_percent is not None
        tags = self.reserved_tags.intersection(needs.tags)
        return (
            needs.node,
            has_cpu_limit,
            tags,
            needs.capabilities,
            needs.spec.user,
            needs.needs_own_user,
            needs.unprivileged_on,
            target.nodes,
            *target.labels.items(),
        )

    def _filter(
        self, nodes: list[Node], needs: Requirements, rules: Iterable[Rule]
    ) -> list[Node] | Blocked:
        blocked: Blocked | None = None
        for rule in rules:
            nodes = [node for node in nodes if not (blocked := rule(node, needs, self))]
            if not nodes:
                return Blocked(blocked.reason) if blocked else _NO_TARGET
        return nodes

    def _preferred(self, nodes: list[Node], needs: Requirements, avoid: str) -> list[Node]:
        """Apply the preferences, the job's own first. One that would leave no node is ignored."""
        leader = self.known.leader
        quiet = self.known.quiet
        strategy = needs.spec.target.strategy
        if avoid:  # a retry gains nothing on a node that is known to be unable to run it
            nodes = [it for it in self._healthy(nodes, needs) if it.name != avoid] or nodes
        if strategy != "hash":  # which keeps a job on its node until that is down
            # The leader cannot be down, even if its own report is late.
            nodes = [it for it in nodes if it.name == leader or it.name not in quiet] or nodes
        nodes = self._healthy(nodes, needs) or nodes
        # The other strategies are the user's choice: on two nodes, `spread` must use both.
        return _avoiding(nodes, (leader,)) if strategy == "least_loaded" else nodes

    def _healthy(self, nodes: list[Node], needs: Requirements) -> list[Node]:
        """Return the nodes on which no capability that the run needs fails its health check."""
        required = needs.capabilities
        faults = self.known.faults
        if not (required and faults):
            return nodes
        return [it for it in nodes if required.isdisjoint(faults.get(it.name, ()))]


def _avoiding(nodes: list[Node], names: Container[str]) -> list[Node]:
    """Return the nodes with other names, or all nodes if there are no others."""
    return [it for it in nodes if it.name not in names] or nodes


def _labels(node: Node) -> list[str]:
    return [f"{key}={value}" for key, value in node.labels.items()]

# Replicated state: CONTRIBUTING.md says how to change it.
"""The delegations of autonomous jobs, and what may have made one wanted or unwanted."""

from collections.abc import Mapping
from typing import TypeVar

from croncord.domain.delegation import Delegation
from croncord.domain.model import Job
from croncord.state.tables.table import Table

V = TypeVar("V")


class DelegationTable(Table[Delegation]):
    """By `Delegation.key`. The order within an index differs between nodes."""

    def __init__(self) -> None:
        super().__init__(Delegation)
        self._by_job: dict[str, dict[str, Delegation]] = {}
        self._by_node: dict[str, dict[str, Delegation]] = {}
        self.wanted: dict[str, dict[str, None]] = {}
        """The IDs of the autonomous jobs by node; an empty name has the every-node jobs."""
        self.changed_jobs: set[str] = set()
        self.changed_nodes: set[str] = set()
        """Both are empty between commands."""

    @property
    def has_changes(self) -> bool:
        return bool(self.changed_jobs or self.changed_nodes)

    def of_job(self, job_id: str) -> Mapping[str, Delegation]:
        """Return a job's delegations by node."""
        return self._by_job.get(job_id, {})

    def of_node(self, name: str) -> Mapping[str, Delegation]:
        """Return a node's delegations by job ID."""
        return self._by_node.get(name, {})

    def unconfirmed_nodes(self, job_id: str) -> list[str]:
        return sorted(it.node for it in self.of_job(job_id).values() if not it.is_confirmed)

    def put(self, delegation: Delegation) -> None:
        if self.get(delegation.key) != delegation:
            self[delegation.key] = delegation

    def __setitem__(self, key: str, value: Delegation) -> None:
        super().__setitem__(key, value)
        self._by_job.setdefault(value.job_id, {})[value.node] = self[key]
        self._by_node.setdefault(value.node, {})[value.job_id] = self[key]

    def __delitem__(self, key: str) -> None:
        old = self[key]
        super().__delitem__(key)
        _drop(self._by_job, old.job_id, old.node)
        _drop(self._by_node, old.node, old.job_id)

    def mark(self, job: Job) -> None:
        if job.spec.autonomous or job.id in self._by_job:
            self.changed_jobs.add(job.id)

    def link(self, job: Job) -> None:
        if job.spec.autonomous:
            self.wanted.setdefault(_host(job), {})[job.id] = None

    def unlink(self, job: Job) -> None:
        if job.spec.autonomous:
            _drop(self.wanted, _host(job), job.id)


def _host(job: Job) -> str:
    target = job.spec.target
    return "" if target.every_node else next(iter(target.nodes), "")


def _drop(index: dict[str, dict[str, V]], key: str, inner: str) -> None:
    del index[key][inner]
    if not index[key]:
        del index[key]

# Replicated state: CONTRIBUTING.md says how to change it.
"""The tables of current and removed nodes, with what readers would otherwise scan them for."""

from collections import Counter
from collections.abc import Collection, Sequence
from functools import cached_property

from croncord.domain.capabilities import owner_tags
from croncord.domain.node_model import Node, RemovedNode
from croncord.state.tables.table import Table


class NodeIndex:
    """Each value is computed when it is first read after a change of the table."""

    def __init__(self, nodes: Collection[Node]) -> None:
        self._nodes = nodes
        self.label_loads: Counter[tuple[str, str]] | None = None
        """The number of assigned runs by label. `ClusterState` keeps it current once it is set."""
        self.shards: dict[str, dict[str, tuple[int, int]]] = {}
        """The shards of autonomous every-node jobs, by their target and tags, and by node."""

    @cached_property
    def members(self) -> tuple[str, ...]:
        return tuple(it.name for it in self._nodes if it.role != "worker")

    @cached_property
    def down(self) -> dict[str, Node]:
        return {it.name: it for it in self._nodes if not it.up}

    @cached_property
    def reserved(self) -> list[Node]:
        return [it for it in self._nodes if it.only_for]

    @cached_property
    def reservations(self) -> frozenset[tuple[str, ...]]:
        """The distinct values of `Node.only_for`."""
        return frozenset(it.only_for for it in self._nodes)

    @cached_property
    def reserved_tags(self) -> frozenset[str]:
        """The tags for which a node, or one of its networks or volumes, is reserved."""
        capabilities = {name for it in self._nodes for name in it.capabilities}
        return frozenset(owner_tags(capabilities)).union(*self.reservations)


class NodeTable(Table[Node]):
    """By name."""

    def __init__(self) -> None:
        super().__init__(Node)
        self.index = NodeIndex(self.values())

    def __setitem__(self, key: str, value: Node) -> None:
        super().__setitem__(key, value)
        self.index = NodeIndex(self.values())

    def __delitem__(self, key: str) -> None:
        super().__delitem__(key)
        self.index = NodeIndex(self.values())

    def check(self) -> None:
        fresh = NodeIndex(self.values())
        for name in vars(self.index).keys() - vars(fresh):
            assert getattr(self.index, name) == getattr(fresh, name), f"nodes are indexed: {name}"


class RemovedTable(Table[RemovedNode]):
    """By disk ID, oldest first."""

    def __init__(self) -> None:
        super().__init__(RemovedNode)
        self._by_name: dict[str, list[RemovedNode]] | None = None

    def __setitem__(self, key: str, value: RemovedNode) -> None:
        super().__setitem__(key, value)
        self._by_name = None

    def __delitem__(self, key: str) -> None:
        super().__delitem__(key)
        self._by_name = None

    def named(self, name: str) -> Sequence[RemovedNode]:
        """Return the records of the nodes that had this name, oldest first."""
        if self._by_name is None:
            self._by_name = {}
            for record in self.values():
                self._by_name.setdefault(record.name, []).append(record)
        return self._by_name.get(name, ())

    def last_named(self, name: str) -> RemovedNode | None:
        records = self.named(name)
        return records[-1] if records else None

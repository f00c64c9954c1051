"""Filter for the node list. Pure."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from croncord.errors import FieldError, Invalid
from croncord.operations.nodes import NodeView
from croncord.text.parsing import parse_pairs


class NodeFilter(NamedTuple):
    """Conditions that a node must meet. An empty condition matches all nodes."""

    state: tuple[str, ...] = ()
    role: tuple[str, ...] = ()
    label: str = ""
    """Comma-separated labels such as `rack=a`. `rack=` matches nodes without that label."""
    version: str = ""
    q: str = ""
    """Search words; each must occur in the name, a label or the version."""

    def choose(self, nodes: Iterable[NodeView]) -> list[NodeView]:
        """Return the matching nodes. Raises Invalid."""
        try:
            labels = parse_pairs(self.label).items()
        except ValueError as error:
            raise Invalid([FieldError("label", str(error))]) from None
        words = self.q.lower().split()
        return [
            node
            for node in nodes
            if (not self.state or node.state in self.state)
            and (not self.role or node.role in self.role)
            and self.version in ("", node.version)
            and all(node.labels.get(key, "") == value for key, value in labels)
            and all(word in _text(node) for word in words)
        ]


def _text(node: NodeView) -> str:
    labels = (f"{key}={value}" for key, value in node.labels.items())
    return "\n".join((node.name, node.version, *labels)).lower()


ALL_NODES: Final = NodeFilter()

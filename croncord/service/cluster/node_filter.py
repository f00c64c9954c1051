"""Which machines somebody asks for. Pure."""

from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from croncord.errors import FieldError, Invalid
from croncord.service.cluster.node_views import NodeView
from croncord.text.parsing import pairs_in

NodeState = Literal["up", "down", "draining", "joining"]
CurrentRole = Literal["leader", "follower", "observer", "worker"]


class NodeFilter(NamedTuple):
    """What machines must have; what is empty lets all through."""

    state: tuple[str, ...] = ()
    role: tuple[str, ...] = ()
    label: str = ""
    """`rack=a`, or several with commas between them; `rack=` is for those without that label."""
    version: str = ""
    q: str = ""
    """Words; each is part of the name, of a label or of the version."""

    def choose(self, nodes: Iterable[NodeView]) -> list[NodeView]:
        """Return those that match. Raises Invalid."""
        try:
            labels = pairs_in(self.label).items()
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

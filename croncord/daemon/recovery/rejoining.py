"""The commands that give the nodes of a backup their old roles in a restored cluster."""

import json
import shlex
from collections.abc import Iterable

from croncord.domain.model import Node


def join_token_commands(nodes: Iterable[Node]) -> list[str]:
    """Return one shell line per node, members first. Identical ephemeral workers share one."""
    ordered = sorted(nodes, key=lambda node: (node.role == "worker", node.name))
    return list(dict.fromkeys(map(_command, ordered)))


def _command(node: Node) -> str:
    words = ["croncord", "cluster", "join-token"]
    if node.ephemeral_seconds:
        words += ["--reusable", "--ephemeral", f"{node.ephemeral_seconds}s"]
    else:
        words += ["--name", node.name]
    if node.role != "auto":
        words += ["--role", node.role]
    if node.role == "worker":
        for label in _labels(node):
            words += ["--label", label]
    for tag in node.only_for:
        words += ["--only-for", tag]
    settings = own_settings(node)
    return shlex.join(words) + (f"  # settings: {settings}" if settings else "")


def own_settings(node: Node) -> str:
    """Return the node's settings that a join token cannot provide, in TOML notation."""
    settings = {
        "label": _labels(node) if node.role != "worker" else [],
        "max_runs": node.max_runs,
    }
    found = [f"{name} = {json.dumps(value)}" for name, value in settings.items() if value]
    return "; ".join(found if node.runs_jobs else [*found, "run_jobs = false"])


def _labels(node: Node) -> list[str]:
    return [f"{key}={value}" for key, value in sorted(node.labels.items())]

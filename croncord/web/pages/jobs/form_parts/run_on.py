"""The “Run on” choice of the job form, a shortcut to two of the target's fields. No I/O."""

from collections.abc import Sequence
from typing import Final

from croncord.errors import FieldError
from croncord.web.pages.jobs.form import Typed, listed

FIELDS: Final = ("target.nodes", "target.every_node")
ANY: Final = "any"
EVERY: Final = "every"
SELECTED: Final = "selected"
"""Any other combination. The setting “Nodes” shows it."""
_NODE: Final = "node:"
NODES_LISTED: Final = 50
"""In a larger cluster, the user searches for nodes instead."""


def choice_of(typed: Typed) -> str:
    """Return the choice that describes the form's nodes."""
    nodes = typed.chosen("target.nodes")
    if typed.ticked("target.every_node"):
        return SELECTED if nodes else EVERY
    if len(nodes) > 1:
        return SELECTED
    return f"{_NODE}{nodes[0]}" if nodes else ANY


def options(typed: Typed, nodes: Sequence[str]) -> list[tuple[str, str]]:
    """Return the values and labels. In a large cluster, the user selects nodes in “Nodes”."""
    offered = nodes if len(nodes) <= NODES_LISTED else ()
    names = dict.fromkeys((*offered, *typed.chosen("target.nodes")[:1]))
    return [
        (ANY, "Any node"),
        (EVERY, "Every node"),
        *((f"{_NODE}{name}", name) for name in names),
        (SELECTED, "Selected nodes…"),
    ]


def apply_choice(typed: Typed) -> None:
    """Set the fields from a changed choice, as the browser does if it runs JavaScript."""
    chosen = typed.values.pop("run_on", "")
    shown = typed.values.pop("shown.run_on", "")
    if chosen in ("", shown, choice_of(typed)):
        return
    if chosen == SELECTED:
        if not (typed.chosen("target.nodes") or typed.get("target.labels")):
            typed.problems.append(FieldError("target.nodes", "select nodes, or enter labels"))
    elif choice_of(typed) != shown:
        message = "differs from what you chose under “Run on”; check the nodes, and save again"
        typed.problems.append(FieldError("target.nodes", message))
    else:
        node = listed(chosen.removeprefix(_NODE)) if chosen.startswith(_NODE) else ""
        typed.values["target.nodes"] = node
        typed.values["target.every_node"] = "true" if chosen == EVERY else ""

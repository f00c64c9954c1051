"""The entries that a request names, and what the request does with each."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from croncord.errors import FieldError, Invalid
from croncord.features.discovery.inventory import NodeEntries
from croncord.features.discovery.messages import Difference
from croncord.features.discovery.operations import DiscoveredEntry, PlannedDifference, PlannedMove
from croncord.features.discovery.ownership import Owned


@dataclass
class Selected:
    """One entry of a request. Without `owned`, it was not found."""

    id: str
    owned: Owned | None = None
    view: DiscoveredEntry | None = None
    result: Literal["ready", "started", "unchanged", "refused"] = "refused"
    reason: str = ""
    job: str | None = None
    change: Literal["create", "update", "unchanged"] | None = None
    version: str = ""
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    differences: list[Difference] = field(default_factory=list)
    own_code: Difference | None = None
    """It joins the `differences` last, because no rule that waives those applies to it."""
    host_changes: list[str] = field(default_factory=list)

    @classmethod
    def of(cls, host: NodeEntries, owned: Owned, now: datetime) -> "Selected":
        view = host.entry_view(owned, now)
        return cls(view.id, owned, view, job=view.job)

    def refuse(self, reason: str) -> None:
        self.result = "refused"
        self.reason = reason
        self.change = None
        self.job = self.view.job if self.view else None
        self.notes = []
        self.warnings = []
        self.differences = []

    def confirm(self, accept: Collection[str]) -> None:
        """Make the entry ready if all its differences are accepted."""
        missing = [it for it in self.differences if it.kind not in accept]
        if not missing:
            self.result = "ready"
            return
        options = " ".join(dict.fromkeys(f"--accept {it.kind}" for it in missing))
        texts = "; also, ".join(it.text.partition("\n")[0] for it in missing)
        self.result = "refused"
        self.reason = f"{texts}; to continue anyway, add {options}"

    def as_planned(self) -> PlannedMove:
        shown = ("file", "user", "schedule", "command")
        fields = {name: getattr(self.view, name, "") for name in shown}
        fields["differences"] = [PlannedDifference.of(it) for it in self.differences]
        return PlannedMove.of(self, node=self.id.rpartition(":")[0], **fields)


def ids_by_node(ids: Iterable[str]) -> dict[str, list[str]]:
    """Split IDs into their node and their ID on that node. Raises Invalid."""
    found = defaultdict(list)
    for given in dict.fromkeys(it.strip() for it in ids):
        node, _, entry = given.rpartition(":")
        if not node or not entry.isalnum() or len(entry) > 16:
            raise Invalid(
                [FieldError("ids", f"{given!r} is not the ID of an entry")],
                hint="IDs look like web1:3fa9c2d1e0. List them with `croncord discover list`.",
            )
        found[node].append(entry)
    return found


def select(host: NodeEntries, ids: Iterable[str], now: datetime) -> list[Selected]:
    """Return an item for each ID on the node, which is refused if there is no such entry."""
    known = {it.adoption.entry.id: it for it in host.owned if it.adoption and it.adoption.is_owned}
    known |= {it.entry.id: it for it in host.owned}
    missing = "the node has no such entry; it may have been changed or removed since it was listed"
    if host.view.read_at is None:
        missing = f"cannot read the node's entries: {'; '.join(host.view.problems)}; try again"
    elif not host.is_complete:
        missing = f"the entry was not found: {'; '.join(host.view.problems)}"

    def select(entry_id: str) -> Selected:
        if entry_id in known:
            return Selected.of(host, known[entry_id], now)
        return Selected(f"{host.node}:{entry_id}", reason=missing)

    return list({it.id: it for it in map(select, ids)}.values())

"""The history of a simulated workload with open failures. It has no objects of the product."""

from dataclasses import dataclass, field
from typing import NamedTuple

from tests.simulation.batch.history import BatchHistory, BatchJob, BatchRequest, BatchRun

SCHEDULED_VALUE = "full"
"""The value that `by_schedule` gives the parameter."""


@dataclass(frozen=True)
class FailureJob(BatchJob):
    recovery: str = "auto"
    has_parameter: bool = False
    time_with_value: int | None = None
    """The scheduled time that has `SCHEDULED_VALUE`."""


@dataclass
class FailureRequest(BatchRequest):
    workflow: str = ""
    backfill: str = ""
    """The IDs in the answer."""


@dataclass(frozen=True)
class Ending(BatchRun):
    """A run's record at the moment it ended. A lost run can end again."""

    node: str
    """The node of an every-node job."""
    item: str
    file: str
    value: str
    backfill: str


class Listed(NamedTuple):
    """An entry of the failure list."""

    job: str
    run_id: str
    is_acknowledged: bool


@dataclass
class Step:
    """One command of the replicated log."""

    time: float
    """By the clock of the node that sent it."""
    endings: list[Ending]
    acknowledged: dict[str, bool]
    """By run ID. False for an undo."""
    active: dict[str, str]
    """The group of each run that is queued or running afterward."""
    nodes: frozenset[str]
    listed: frozenset[Listed]
    """The failure list afterward."""
    shown: frozenset[Listed] | None = None
    """The list that the API returned before the next step, if a user asked."""
    backfills: dict[str, str] = field(default_factory=dict)
    """By ID, the states that the API returned at that time."""


@dataclass
class FailureHistory(BatchHistory):
    steps: list[Step] = field(default_factory=list)

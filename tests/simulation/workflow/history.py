"""The history of a simulated workload: everything that users and scripts could observe.

It is the only input of `checker.py` and contains no objects of the product. Times are seconds
since the start of the simulation.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

PARAMETER = "TICKET"
"""The parameter that some jobs declare. Each request sets a value of its own."""
DEFAULT_VALUE = "none"
ANY_NODE = ""
"""The target of a job that runs on one node."""


@dataclass(frozen=True)
class JobDefinition:
    """A job as its author wrote it."""

    name: str
    after: Mapping[str, Literal["success", "failure", "always"]] = field(default_factory=dict)
    after_mode: Literal["any", "all"] = "any"
    targets: tuple[str, ...] = (ANY_NODE,)
    """The nodes of an every-node job."""
    has_parameter: bool = False
    locks: Mapping[str, int] = field(default_factory=dict)
    """The number of runs that may hold each lock at once."""
    overlap: str = "skip"
    period_seconds: int | None = None
    """The interval of its schedule; None if it has no schedule."""
    seconds: float = 1.0
    fail_percent: int = 0
    retries: int = 0
    delivery: str = "at_most_once"

    @property
    def is_every_node(self) -> bool:
        return self.targets != (ANY_NODE,)

    def output_name(self, target: str) -> str:
        """Return the name of the output that the script prints for a target."""
        return f"{self.name}_{target}" if target else self.name


@dataclass
class Request:
    """A user's request and its answer."""

    kind: Literal["manual", "webhook", "delayed", "backfill", "rerun", "resume", "cancel"]
    job: str
    sent: float
    value: str = DEFAULT_VALUE
    """The value of `PARAMETER`."""
    key: str = ""
    """The idempotency key."""
    times: tuple[float, ...] = ()
    """The nominal times that a backfill or a delayed run asks for."""
    dependents: bool = True
    subject: str = ""
    """The run that is rerun, resumed or canceled."""
    result: Literal["accepted", "refused", "unknown"] = "unknown"
    answered: float | None = None
    run_id: str = ""
    """The run in the answer."""


@dataclass
class Pause:
    """The time from a pause request to the confirmation of the resume request."""

    job: str
    """Empty for the cluster."""
    began: float
    ended: float = float("inf")


@dataclass(frozen=True, eq=False)
class Execution:
    """One process, as its script saw it."""

    job: str
    node: str
    run_id: str
    attempt: int
    nominal_time: float
    value: str | None
    """The value of `PARAMETER` in its environment."""
    inputs: Mapping[str, str] = field(repr=False)
    """The upstream outputs in its environment."""
    outputs: Mapping[str, str] = field(repr=False)
    began: float
    ended: float
    exit_code: int | None
    """None if it was killed or lost power."""


@dataclass(frozen=True)
class RunRecord:
    """A run as the run history shows it at the end."""

    id: str
    job: str
    workflow: str
    """The ID of its workflow run."""
    target: str
    trigger: str
    nominal_time: float
    state: str
    reason: str | None
    attempt: int
    ended: float | None
    was_lost: bool
    """Whether the cluster declared one of its attempts lost at any time."""


@dataclass(frozen=True)
class Status:
    """A state that the product showed at some time between `asked` and `answered`."""

    of: Literal["job", "wait", "webhook", "workflow"]
    run_id: str
    """The run that the user asked about, or the last run of the job."""
    state: str
    asked: float
    answered: float
    request: Request | None = None
    """The request whose result the user waited for."""


@dataclass(frozen=True)
class Notification:
    """A notification that reached the channel."""

    kind: str
    job: str
    run_id: str
    more: int
    """The number of further runs of the job that it reports."""
    raised: float
    delivered: float


@dataclass
class History:
    """The observations of one simulation."""

    jobs: dict[str, JobDefinition]
    scheduled_times: dict[str, list[float]] = field(default_factory=dict)
    """By job, the times at which its schedule was due."""
    requests: list[Request] = field(default_factory=list)
    pauses: list[Pause] = field(default_factory=list)
    executions: list[Execution] = field(default_factory=list)
    runs: dict[str, RunRecord] = field(default_factory=dict)
    statuses: list[Status] = field(default_factory=list)
    notifications: list[Notification] = field(default_factory=list)

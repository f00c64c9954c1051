"""API operations for the list of open problems."""

from croncord.domain.model import Value
from croncord.operations import Input, Note, Operation, ReadInput, Time, View


class ProblemsQuery(ReadInput, frozen=True, kw_only=True):
    kind: tuple[str, ...] = ()
    """Problems of any of these kinds, such as `late`."""
    job: str = ""
    """A job's name or ID."""
    tag: tuple[str, ...] = ()
    """Omit the jobs that lack one of these tags. Problems without a job are still listed."""
    acknowledged: bool | None = None
    """Only the acknowledged problems, or only the others."""
    limit: int = 100
    cursor: str = ""


class OpenProblem(View, frozen=True, kw_only=True):
    """Something that is wrong now. Later releases can add kinds."""

    key: str
    kind: str
    label: str
    name: str
    """The job's name, or a text such as "the calendar holidays"."""
    summary: str
    """Completes a sentence that begins with `name`."""
    detail: str
    advice: str
    """The command to try first; can be empty."""
    path: str
    """The page of the web UI that leads to the fix; empty if you cannot open it."""
    job_id: str
    run_id: str
    since: Time | None
    """Null if the beginning is not recorded."""
    occurrence: str
    """An opaque value that changes when the problem needs attention again."""
    muted: bool
    may_acknowledge: bool
    acknowledged_by: str | None
    acknowledged_at: Time | None
    note: str


class OpenProblemPage(View, frozen=True, kw_only=True):
    """A page of problems, by kind and name. Acknowledged problems come last."""

    items: list[OpenProblem]
    next_cursor: str | None
    total: int


class ProblemSelection(Value, frozen=True, kw_only=True):
    """The problems that meet all conditions. Set `key` or `job`."""

    key: str = ""
    job: str = ""
    occurrence: str = ""
    """As listed, to leave the problem alone if it has changed since you saw it."""


class ProblemAcknowledgmentBody(ProblemSelection, frozen=True, kw_only=True):
    """A selection of problems, and a note for other users. Set `key` or `job`."""

    note: Note = ""


class AcknowledgeProblems(Input, frozen=True, kw_only=True):
    body: ProblemAcknowledgmentBody


class UnacknowledgeProblems(Input, frozen=True, kw_only=True):
    body: ProblemSelection


class ChangedProblems(View, frozen=True, kw_only=True):
    """The problems that the request has changed; empty if none matched or needed the change."""

    keys: list[str]


LIST_PROBLEMS = Operation(
    "GET /api/v1/problems", ProblemsQuery, OpenProblemPage, "List the open problems"
)
ACKNOWLEDGE_PROBLEMS = Operation(
    "POST /api/v1/problems:acknowledge",
    AcknowledgeProblems,
    ChangedProblems,
    "Acknowledge problems, which stops their reminders until they change or end",
    role="operator",
)
UNACKNOWLEDGE_PROBLEMS = Operation(
    "POST /api/v1/problems:unacknowledge",
    UnacknowledgeProblems,
    ChangedProblems,
    "Undo the acknowledgment of problems",
    role="operator",
)

"""Response schemas for the OpenAPI document."""

from typing import Any

import msgspec

from croncord.domain.auth.credentials import Grant, Scope
from croncord.domain.model import JobSpec
from croncord.operations import Time, View
from croncord.operations.runs import RunView
from croncord.service.jobs.edits import TickChanges
from croncord.service.jobs.next_run import NextView
from croncord.service.schemas import JobFacts


class JobAnswer(View, frozen=True, kw_only=True):
    """A job's definition and status in one object.

    Fields added after release 0.1.0 are present only if they are set.
    """

    spec: JobSpec
    facts: JobFacts


class JobPage(View, frozen=True, kw_only=True):
    """A page of jobs, without their scripts."""

    items: list[JobAnswer]
    next_cursor: str | None
    total: int
    states: dict[str, int]
    """Job counts by state, ignoring the `state` filter."""


class FieldChange(View, frozen=True, kw_only=True):
    """The change to one field between two versions of a job.

    For the script, `lines` contains a unified diff instead of `before` and `after`.
    """

    field: str
    before: Any
    after: Any
    lines: list[str] | None


class JobVersion(View, frozen=True, kw_only=True):
    """A saved version of a job definition."""

    version: int
    updated_at: Time
    updated_by: str
    changed: list[str]
    """Names of the fields that differ from the previous version."""
    diff: list[FieldChange]
    definition: JobSpec


class JobVersions(View, frozen=True, kw_only=True):
    """The retained versions of a job definition, newest first."""

    items: list[JobVersion]


class Finding(View, frozen=True, kw_only=True):
    """A possible problem on one line of a script."""

    line: int
    message: str


class ScriptReport(View, frozen=True, kw_only=True):
    """The result of checking a script: its interpreter, line endings and possible problems."""

    interpreter: str
    lines: int
    line_ends: str
    findings: list[Finding]


class WrongField(View, frozen=True, kw_only=True):
    """A validation error for one field."""

    field: str
    message: str


class Report(View, frozen=True, kw_only=True):
    """The result of validating a job definition: errors, warnings, next scheduled times and matching nodes."""

    valid: bool
    errors: list[WrongField]
    warnings: list[str]
    next: list[Time]
    description: str
    notes: list[str]
    script: ScriptReport
    matching_nodes: list[str]
    placement: str
    """For example `3 of 5 nodes match now`. Empty if the target is invalid."""
    ticks: TickChanges | None
    """Scheduled times that saving adds or removes. Null if the timing is invalid."""


class Sentence(View, frozen=True, kw_only=True):
    """One event or scheduler decision in the explanation of a run.

    `rule` names the job field or cluster rule that caused it.
    """

    at: Time | None
    text: str
    node: str | None
    term: int | None
    rule: str | None


class WhyAnswer(View, frozen=True, kw_only=True):
    """An explanation of why a job did or did not run at a scheduled time (`tick`).

    `now` describes the job's current status, and `next` describes its next run.
    """

    job: str
    job_id: str
    asked: Time
    tick: Time | None
    """The nearest scheduled time in the run history or the schedule."""
    kind: str
    """`row`, `future`, `undecided`, `clock_change`, `before_creation`, `before_edit`, `forgotten`
    or `none`."""
    reason: str | None
    summary: str
    sentences: list[Sentence]
    runs: list[RunView]
    now: list[Sentence]
    next: NextView


class TimelineStep(View, frozen=True, kw_only=True):
    """The number of finished runs in one time interval, by state."""

    at: Time
    states: dict[str, int]


class PastAnswer(View, frozen=True, kw_only=True):
    """Run results of the last 12 hours, grouped into intervals.

    `is_partial` is always false, because all runs are counted.
    """

    since: Time
    step_minutes: int
    steps: list[TimelineStep]
    is_partial: bool


class PlannedJob(View, frozen=True, kw_only=True):
    """A job that is scheduled to start in the same minute as many other jobs."""

    id: str
    name: str
    schedule: list[str]


class Collision(View, frozen=True, kw_only=True):
    """A minute in which many jobs are scheduled to start.

    `times` is the number of such minutes in the day.
    """

    at: Time
    times: int
    launches: int
    jobs: list[PlannedJob]


class AheadAnswer(View, frozen=True, kw_only=True):
    """The number of scheduled runs in each minute, starting at `since`.

    `often` is the number of jobs left out because they run too frequently.
    """

    since: Time
    minutes: list[int]
    often: int
    collisions: list[Collision]


class TokenAnswer(View, frozen=True, kw_only=True):
    """An API token. The secret (`token`) is returned only when the token is created or rotated.

    `expires_at` includes the node's maximum token age. `last_used_on` is a day in UTC (YYYY-MM-DD), or
    null if no use was recorded.
    """

    id: str
    name: str
    prefix: str
    """The first characters of the secret."""
    role: str
    grants: list[Grant]
    scopes: list[Scope]
    created_at: Time
    created_by: str
    expires_at: Time | None
    rotated_at: Time | None
    last_used_on: str | None
    token: str | msgspec.UnsetType = msgspec.UNSET


class TokenPage(View, frozen=True, kw_only=True):
    """A page of API tokens, sorted by name, without their secrets."""

    items: list[TokenAnswer]
    next_cursor: str | None
    total: int


class UserAnswer(View, frozen=True, kw_only=True):
    """A user.

    `provider` is the URL of the user's identity provider, or null if the user signs in with a
    password.
    """

    name: str
    role: str
    grants: list[Grant]
    created_at: Time
    provider: str | None


class UserPage(View, frozen=True, kw_only=True):
    """A page of users, sorted by name."""

    items: list[UserAnswer]
    next_cursor: str | None
    total: int


class MeAnswer(View, frozen=True, kw_only=True):
    """The authenticated user or API token and its permissions."""

    name: str
    role: str
    grants: list[Grant]
    scopes: list[Scope]


class LinkAnswer(View, frozen=True, kw_only=True):
    """A one-time link for a browser."""

    url: str
    expires_at: Time

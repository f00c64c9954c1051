"""API operations that manage webhooks and ping URLs, and the webhook URLs themselves."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.auth.credentials import AddressPurpose
from croncord.domain.model import Name, Value
from croncord.domain.repository_webhook import Forge, Globs
from croncord.operations import NO_CONTENT, Input, Json, Operation, Time, View
from croncord.operations.runs import WaitSeconds

Sender = Literal["generic", Forge]


class NewJobAddress(Value, frozen=True, kw_only=True):
    """Request to create a webhook (`purpose` is `start`) or a ping URL (`purpose` is `report`) for a job.

    A webhook whose `sender` is `github` or `gitlab` accepts that service's repository events. `events`
    (default: pushes) and `branches` are glob patterns that select the events that start the job. With
    `respect_pauses`, pauses, calendars and the job's start and end dates stop the webhook.
    """

    name: Name
    """A descriptive name, such as `gitlab`."""
    purpose: AddressPurpose = "start"
    sender: Sender = "generic"
    events: Globs = ()
    branches: Globs = ()
    respect_pauses: bool = False


class JobAddressView(View, frozen=True, kw_only=True):
    """A webhook or ping URL of a job. The secret key is not included."""

    id: str
    name: str
    created_at: Time
    created_by: str
    purpose: AddressPurpose
    sender: Annotated[Sender, msgspec.Meta(extra={"if_missing": "generic"})]
    events: list[str]
    branches: list[str]
    respect_pauses: bool
    used_at: Time | None
    begun_at: Time | None
    """Start time of an external run whose end has not been reported yet."""
    throttled_at: Time | None
    """When the rate limit last rejected a request; updated at most once an hour."""
    problem: str
    """Why the URL does not work; empty if it works."""
    warnings: list[str]
    """Filter patterns that never start the job, or that start it for unsuccessful or unrelated CI runs."""


class JobAddressList(View, frozen=True, kw_only=True):
    """The webhooks and ping URLs of a job, oldest first."""

    items: list[JobAddressView]


class NewJobAddressAnswer(JobAddressView, frozen=True, kw_only=True):
    """A new webhook or ping URL.

    `url` contains the secret key and is returned only in this response. So is `secret`, which you enter
    in GitHub or GitLab. It is empty for other senders.
    """

    url: str
    secret: str


class IgnoredDelivery(View, frozen=True, kw_only=True):
    """Response to a GitHub or GitLab event that starts no run. `summary` gives the reason."""

    ignored: bool
    summary: str


class StartBody(Value, frozen=True, kw_only=True):
    """Parameters for a run that a webhook starts.

    In a form body, send each value as a field with the name of the parameter.
    """

    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Parameter values as text. Other variables are rejected."""
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)
    """Parameter values by name. Omitted parameters use their defaults."""
    idempotency_key: str = ""


class NodeResult(View, frozen=True, kw_only=True):
    """One run that a webhook started. A job that runs on every node has one run per node."""

    run: str
    item: str
    node: str | None
    state: str
    reason: str | None
    exit_code: int | None
    signal: int | None
    outputs: dict[str, str]
    metrics: dict[str, float]


class StepState(View, frozen=True, kw_only=True):
    """One step of a workflow. Without a run, `state` is `waiting`, `not_needed` or `not_run`."""

    job: str
    state: str


class RunOutcome(View, frozen=True, kw_only=True):
    """Status of the runs that a webhook request started.

    `state` is an active state until the runs on all nodes have `ended`, and then the worst state.
    `reason`, `exit_code`, `signal`, `outputs` and `metrics` come from the run with that state. With
    `workflow=true`, `state`, `ended` and `summary` describe the whole workflow, and `steps` lists the
    steps that the webhook's creator can see. Poll the URL in `again` for updates. `page` links to the
    run in the web UI.
    """

    run: str
    job: str
    state: str
    ended: bool
    summary: str
    reason: str | None
    exit_code: int | None
    signal: int | None
    outputs: dict[str, str]
    metrics: dict[str, float]
    runs: list[NodeResult]
    steps: list[StepState]
    again: str
    page: str


class JobWebhooks(Input, frozen=True, kw_only=True):
    job: str


class WebhookDefinition(JobWebhooks, frozen=True, kw_only=True):
    body: Json


class WebhookRef(JobWebhooks, frozen=True, kw_only=True):
    address: str


class ResultQuery(Input, frozen=True, kw_only=True):
    job_id: str
    wait: WaitSeconds = 0
    """Respond when the run has finished, after this many seconds at most."""
    workflow: bool = False
    """Report and wait for the job's downstream jobs too."""
    require_success: bool = False
    """Respond with 424 if the run did not succeed, and with 504 if it is still active."""


class StartRequest(ResultQuery, frozen=True, kw_only=True):
    key: str


class OutcomeQuery(ResultQuery, frozen=True, kw_only=True):
    run_id: str
    proof: str


LIST_WEBHOOKS = Operation(
    "GET /api/v1/jobs/{job}/addresses",
    JobWebhooks,
    JobAddressList,
    "List a job's webhooks and ping URLs, without their secret keys",
    role="operator",
)
CREATE_WEBHOOK = Operation(
    "POST /api/v1/jobs/{job}/addresses",
    WebhookDefinition,
    NewJobAddressAnswer,
    "Create a webhook or ping URL for a job. The URL is returned only in this response",
    role="operator",
    status=201,
    body_schema=NewJobAddress,
)
REVOKE_WEBHOOK = Operation(
    "DELETE /api/v1/jobs/{job}/addresses/{address}",
    WebhookRef,
    NO_CONTENT,
    "Revoke a webhook or ping URL",
    role="operator",
    status=204,
)
CALL_WEBHOOK = Operation(
    "POST /api/v1/start/{job_id}/{key}",
    StartRequest,
    RunOutcome,
    "Start a job through its webhook. Send parameters as JSON or as a form. Send an "
    "input file as a form field or as the whole body. Returns 200 if the job, or with "
    "`workflow` its whole workflow, finishes within `wait` seconds, and 202 otherwise. With "
    "`require_success`, an unsuccessful end returns 424 and an active run 504. A GitHub or "
    "GitLab webhook takes that service's payload instead, and returns 200 with `ignored` and "
    "`summary` for an event that a filter, a pause or the job's dates exclude",
    role=None,
    status=202,
    other_status=200,
    body_schema=StartBody,
    form="webhook",
)
GET_OUTCOME = Operation(
    "GET /api/v1/started/{job_id}/{run_id}/{proof}",
    OutcomeQuery,
    RunOutcome,
    "Get the status of a run that a webhook started. The webhook's response contains "
    "the URL of this endpoint in the field `again`",
    role=None,
    status=202,
    other_status=200,
)

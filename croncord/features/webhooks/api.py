"""Endpoints that manage webhooks and ping URLs, and the webhook URLs themselves."""

import re
from collections.abc import Iterable, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl

import msgspec
from aiohttp import web

from croncord.domain.model import Parameter, Value
from croncord.errors import FieldError, Forbidden, Invalid, Malformed, TooLarge
from croncord.features.webhooks.repository_deliveries import read_delivery, sender_of
from croncord.features.webhooks.repository_events import FORGE_NAMES, why_ignored
from croncord.features.webhooks.results import RunOutcome
from croncord.features.webhooks.service import (
    JobAddressService,
    JobAddressView,
    NewJobAddress,
    Started,
    Webhook,
)
from croncord.operations import View
from croncord.service.runs.input_files import Files, GivenFile
from croncord.web import auth
from croncord.web.api.body import read_bytes
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response, no_content
from croncord.web.api.jobs import JOB
from croncord.web.api.waiting import WaitQuery, wait_for_end
from croncord.web.forms import (
    MULTIPART,
    NO_FILES_LIMIT,
    files_of,
    form_of,
    limit_form,
    pieces_of,
    store,
)
from croncord.web.request_origin import site_of

_FORM: Final = re.compile(rb"\w+=[^\s&]*(&\w+=[^\s&]*)*", re.ASCII)
"""Matches a URL-encoded form. Unlike a typical file, a form has no line breaks."""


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


class ResultQuery(WaitQuery, frozen=True, kw_only=True):
    """Options for the response of a webhook."""

    workflow: bool = False
    """Report and wait for the job's downstream jobs too."""
    require_success: bool = False
    """Respond with 424 if the run did not succeed, and with 504 if it is still active."""


class StartBody(Value, frozen=True, kw_only=True):
    """Parameters and environment variables for a run that a webhook starts.

    In a form body, send each value as a field with the name of the parameter or variable.
    """

    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Variables for this run only."""
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)
    """Parameter values by name. Omitted parameters use their defaults."""
    idempotency_key: str = ""


async def list_addresses(call: Call[NoQuery]) -> web.Response:
    return json_response(
        {"items": await call.services.get(JobAddressService).list(call.caller, call.part("job"))}
    )


async def create(call: Call[NoQuery]) -> web.Response:
    created = await call.services.get(JobAddressService).create(
        call.caller, call.part("job"), await call.fields(), site_of(call.request)
    )
    return json_response(created, status=201)


async def withdraw(call: Call[NoQuery]) -> web.Response:
    await call.services.get(JobAddressService).withdraw(
        call.caller, call.part("job"), call.part("address")
    )
    return no_content()


async def start(call: Call[ResultQuery]) -> web.Response:
    addresses, remote = call.services.get(JobAddressService), auth.address_of(call.request)
    webhook = await addresses.webhook(call.part("job_id"), call.part("key"), remote)
    hook = webhook.address.repository
    if hook is None:
        return await _outcome(call, await _start_generic(call, webhook))
    event, payload, key = await read_delivery(call.request, hook.sender, webhook.secret)
    if reason := why_ignored(hook, event):
        return json_response(IgnoredDelivery(ignored=True, summary=f"no run started: {reason}"))
    started = await addresses.start_for_event(webhook, remote, event, payload, key)
    return await _outcome(call, started)


async def _start_generic(call: Call[ResultQuery], webhook: Webhook) -> Started:
    request = call.request
    try:
        start_body, files = await _read_body(call, webhook.parameters)
        return await call.services.get(JobAddressService).start(
            webhook,
            auth.address_of(request),
            environment=start_body.environment,
            parameters=start_body.parameters,
            files=files,
            idempotency_key=start_body.idempotency_key
            or request.headers.get("Idempotency-Key", ""),
        )
    except (Invalid, Forbidden, TooLarge) as error:
        if sender := sender_of(request):
            name = FORGE_NAMES[sender]
            error.hint = (
                f"To receive {name} events, create a webhook with the type {name} in the web UI, or "
                f"with `croncord webhook create JOB NAME --sender {sender}`. {error.hint}"
            ).strip()
        raise


async def get_outcome(call: Call[ResultQuery]) -> web.Response:
    return await _outcome(call, Started(call.part("run_id"), call.part("proof")))


async def _outcome(call: Call[ResultQuery], started: Started) -> web.Response:
    """Wait as the query asks, and respond with the result."""
    query = call.query
    job_id, remote, site = call.part("job_id"), auth.address_of(call.request), site_of(call.request)
    read = partial(
        call.services.get(JobAddressService).outcome,
        job_id,
        started,
        remote,
        site,
        workflow=query.workflow,
    )
    outcome = await read()
    if query.wait and not outcome.ended:
        await wait_for_end(call, started.run_id, query.wait, workflow=query.workflow)
        outcome = await read()
    if kept := [f"{name}=true" for name in ("workflow", "require_success") if getattr(query, name)]:
        outcome = msgspec.structs.replace(outcome, again=f"{outcome.again}?{'&'.join(kept)}")
    return json_response(outcome, status=_status(outcome, query))


def _status(outcome: RunOutcome, query: ResultQuery) -> HTTPStatus:
    if not query.require_success:
        return HTTPStatus.OK if outcome.ended else HTTPStatus.ACCEPTED
    if not outcome.ended:
        return HTTPStatus.GATEWAY_TIMEOUT  # `curl --retry` repeats this status, but not 424
    return HTTPStatus.OK if outcome.state == "succeeded" else HTTPStatus.FAILED_DEPENDENCY


async def _read_body(
    call: Call[ResultQuery], declared: Sequence[Parameter]
) -> tuple[StartBody, Files]:
    """Parse the body of a webhook request: JSON, a form, or a single input file."""
    request = call.request
    names = [it.name for it in declared if it.kind == "file"]
    if request.content_type == MULTIPART:
        if not names:
            limit_form(request, NO_FILES_LIMIT)
        form = await form_of(request)
        texts = [(name, value) for name, value in form.items() if isinstance(value, str)]
        return StartBody(environment=_once(texts)), files_of(form)
    if names and request.content_type != "application/json":
        return await _form_or_file(request, names)
    if request.content_type not in auth.FORMS:
        return await call.body(StartBody, optional=True), {}
    data = await read_bytes(request, at_most=request.client_max_size, what="the form")
    return StartBody(environment=_once(_pairs(data))), {}


async def _form_or_file(request: web.Request, names: Sequence[str]) -> tuple[StartBody, Files]:
    """Parse a body that is a form or a raw file. `curl` sends both with the form content type."""
    file, size = await store(request, partial(request.content.read, 2**16))
    if size <= request.client_max_size:
        file.seek(0)
        data = file.read()
        if not data or (request.content_type in auth.FORMS and _FORM.fullmatch(data)):
            return StartBody(environment=_once(_pairs(data))), {}
    if len(names) > 1:
        message = (
            f"the job has several file parameters; send a multipart form with {' and '.join(names)}"
        )
        raise Invalid([FieldError("", message)], hint=f"curl -F {names[0]}=@PATH")
    return StartBody(), {names[0]: GivenFile("file", pieces_of(file))}


def _pairs(data: bytes) -> list[tuple[str, str]]:
    try:
        return parse_qsl(data.decode(), keep_blank_values=True, errors="strict")
    except ValueError as error:
        raise Malformed(f"cannot parse the form: {error}") from None


def _once(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    values: dict[str, str] = {}
    for name, value in pairs:
        if name in values:
            raise Invalid([FieldError(name, "is specified more than once")])
        values[name] = value
    return values


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=JOB + "/addresses",
        handler=list_addresses,
        summary="List a job's webhooks and ping URLs, without their secret keys",
        role="operator",
        answer=JobAddressList,
    ),
    Endpoint(
        method="POST",
        path=JOB + "/addresses",
        handler=create,
        summary="Create a webhook or ping URL for a job. The URL is returned only in this response",
        role="operator",
        body=NewJobAddress,
        answer=NewJobAddressAnswer,
        status=201,
    ),
    Endpoint(
        method="DELETE",
        path=JOB + "/addresses/{address}",
        handler=withdraw,
        summary="Revoke a webhook or ping URL",
        role="operator",
        status=204,
    ),
    Endpoint(
        method="POST",
        path="/api/v1/start/{job_id}/{key}",
        handler=start,
        summary="Start a job through its webhook. Send parameters as JSON or as a form. Send an "
        "input file as a form field or as the whole body. Returns 200 if the job, or with "
        "`workflow` its whole workflow, finishes within `wait` seconds, and 202 otherwise. With "
        "`require_success`, an unsuccessful end returns 424 and an active run 504. A GitHub or "
        "GitLab webhook takes that service's payload instead, and returns 200 with `ignored` and "
        "`summary` for an event that starts no run",
        role=None,
        query=ResultQuery,
        body=StartBody,
        form="webhook",
        answer=RunOutcome,
        status=202,
        other_status=200,
    ),
    Endpoint(
        method="GET",
        path="/api/v1/started/{job_id}/{run_id}/{proof}",
        handler=get_outcome,
        summary="Get the status of a run that a webhook started. The webhook's response contains "
        "the URL of this endpoint in the field `again`",
        role=None,
        query=ResultQuery,
        answer=RunOutcome,
        status=202,
        other_status=200,
    ),
)

"""Handlers that create a webhook and serve its URLs."""

import re
from collections.abc import Iterable, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final, TypeVar

import msgspec
from aiohttp import web

from croncord.domain.model import Parameter
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, Malformed, TooLarge
from croncord.features.webhooks.form_fields import form_fields
from croncord.features.webhooks.repository_deliveries import read_delivery, sender_of
from croncord.features.webhooks.repository_events import FORGE_NAMES
from croncord.features.webhooks.repository_filters import why_ignored
from croncord.features.webhooks.service import Started, Webhook, WebhookService
from croncord.operations import webhooks as ops
from croncord.operations.webhooks import (
    IgnoredDelivery,
    ResultQuery,
    RunOutcome,
    StartBody,
)
from croncord.service.runs.input_files import Files, InputFile
from croncord.web import auth
from croncord.web.api.body import read_bytes
from croncord.web.api.endpoint import Call, handles, json_response
from croncord.web.api.waiting import wait_for_end
from croncord.web.bodies.incoming import BODY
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

_FORM: Final = re.compile(rb"\w+=[^\s&]*(?:&\w+=[^\s&]*|(?!))*+", re.ASCII)
"""Matches a URL-encoded form. Unlike a typical file, a form has no line breaks."""
_FIELDS_MAX: Final = 10_000
Q = TypeVar("Q", bound=ResultQuery)


@handles(ops.CREATE_WEBHOOK)
async def create(call: Call[ops.WebhookDefinition]) -> web.Response:
    created = await call.services.get(WebhookService).create(
        call.caller, call.input.job, call.input.body, site_of(call.request)
    )
    return json_response(created, status=201)


@handles(ops.CALL_WEBHOOK)
async def start(call: Call[ops.StartRequest]) -> web.Response:
    webhooks = call.services.get(WebhookService)
    remote = auth.address_of(call.request)
    webhook = await webhooks.webhook(call.input.job_id, call.input.key, remote)
    hook = webhook.address.repository
    if hook is None:
        return await _outcome(call, await _start_generic(call, webhook))
    event, payload, key = await read_delivery(call.request, hook.sender, webhook.secret)
    if reason := why_ignored(hook, event):
        return _ignored(reason)
    try:
        started = await webhooks.start_for_event(webhook, remote, event, payload, key)
    except Conflict:
        # GitLab disables a webhook after a few error responses, so a pause must not be one.
        if reason := webhooks.why_paused(webhook):
            return _ignored(reason)
        raise
    return await _outcome(call, started)


def _ignored(reason: str) -> web.Response:
    return json_response(IgnoredDelivery(ignored=True, summary=f"no run started: {reason}"))


async def _start_generic(call: Call[ops.StartRequest], webhook: Webhook) -> Started:
    request = call.request
    try:
        start_body, files = await _read_body(call, webhook.parameters)
        return await call.services.get(WebhookService).start(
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


@handles(ops.GET_OUTCOME)
async def get_outcome(call: Call[ops.OutcomeQuery]) -> web.Response:
    return await _outcome(call, Started(call.input.run_id, call.input.proof))


async def _outcome(call: Call[Q], started: Started) -> web.Response:
    """Wait as the query asks, and respond with the result."""
    query = call.input
    job_id = query.job_id
    remote = auth.address_of(call.request)
    site = site_of(call.request)
    read = partial(
        call.services.get(WebhookService).outcome,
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
    call: Call[ops.StartRequest], declared: Sequence[Parameter]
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
        return await call.optional_body(StartBody), {}
    data = await read_bytes(request, at_most=request.client_max_size, what="the form")
    return StartBody(environment=_once(_pairs(data))), {}


async def _form_or_file(request: web.Request, names: Sequence[str]) -> tuple[StartBody, Files]:
    """Parse a body that is a form or a raw file. `curl` sends both with the form content type."""
    file, size = await store(request, partial(request.content.read, 2**16))
    if size <= request.client_max_size:
        await request[BODY].reserve(size)
        file.seek(0)
        data = file.read()
        if not data or (request.content_type in auth.FORMS and _FORM.fullmatch(data)):
            return StartBody(environment=_once(_pairs(data))), {}
    if len(names) > 1:
        message = (
            f"the job has several file parameters; send a multipart form with {' and '.join(names)}"
        )
        raise Invalid([FieldError("", message)], hint=f"curl -F {names[0]}=@PATH")
    return StartBody(), {names[0]: InputFile("file", pieces_of(file))}


def _pairs(data: bytes) -> list[tuple[str, str]]:
    try:
        return [(name.decode(), value.decode()) for name, value in form_fields(data, _FIELDS_MAX)]
    except ValueError as error:
        raise Malformed(f"cannot parse the form: {error}") from None


def _once(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    values: dict[str, str] = {}
    for name, value in pairs:
        if name in values:
            raise Invalid([FieldError(name, "is specified more than once")])
        values[name] = value
    return values

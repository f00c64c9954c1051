"""Reading and authenticating a delivery from GitHub or GitLab."""

import asyncio
import hashlib
import hmac
import io
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple
from unicodedata import category

from aiohttp import web

from croncord.domain.repository_webhook import Forge
from croncord.errors import Forbidden, Malformed
from croncord.features.webhooks.form_fields import form_fields
from croncord.features.webhooks.repository_events import (
    FORGE_NAMES,
    RepositoryEvent,
    github_event,
    gitlab_event,
)
from croncord.service.idempotency import canonical
from croncord.service.runs.input_files import InputFile
from croncord.web.api.body import object_in, read_bytes
from croncord.web.forms import pieces_of

PAYLOAD_BYTES_MAX: Final = 25 * 2**20
"""Neither GitHub nor GitLab sends a larger payload."""
_FIELD_CHARACTERS_MAX: Final = 1024
_EVENT_HEADERS: Final[Mapping[Forge, str]] = MappingProxyType(
    {"github": "X-GitHub-Event", "gitlab": "X-Gitlab-Event"}
)
_SECRET_HEADERS: Final[Mapping[Forge, str]] = MappingProxyType(
    {"github": "X-Hub-Signature-256", "gitlab": "X-Gitlab-Token"}
)


class Delivery(NamedTuple):
    """An authenticated delivery."""

    event: RepositoryEvent
    payload: InputFile
    idempotency_key: str
    """The same for a redelivery; empty if the sender did not identify the delivery."""


def sender_of(request: web.Request) -> Forge | None:
    return next((it for it, header in _EVENT_HEADERS.items() if header in request.headers), None)


async def read_delivery(request: web.Request, sender: Forge, secret: str) -> Delivery:
    """Authenticate and parse a delivery. Raises Forbidden, Malformed, TooLarge.

    A wrong `X-Hub-Signature-256` or `X-Gitlab-Token` gets status 403, and too large a payload 413.
    """
    headers = request.headers
    if sender == "gitlab":
        _authenticate(request, sender, secret)  # unlike GitHub's, needs no body
    body = await read_bytes(request, at_most=PAYLOAD_BYTES_MAX, what="the payload")
    if sender == "github":
        signature = await asyncio.to_thread(hmac.digest, secret.encode(), body, "sha256")
        _authenticate(request, sender, f"sha256={signature.hex()}")
        if body.startswith(b"payload="):
            [(_, body)] = await asyncio.to_thread(form_fields, body, 1)
        event = github_event(
            headers.get(_EVENT_HEADERS[sender], ""), await object_in(request, body)
        )
        delivery_id = headers.get("X-GitHub-Delivery", "")
    else:
        event = gitlab_event(await object_in(request, body))
        delivery_id = headers.get("Idempotency-Key") or headers.get("X-Gitlab-Event-UUID", "")
    _check(event, sender)
    # Events that trigger each other share one X-Gitlab-Event-UUID.
    key = hashlib.sha256(canonical([ascii(delivery_id), event.variables()])).hexdigest()
    payload = InputFile("payload.json", pieces_of(io.BytesIO(body)))
    return Delivery(event, payload, key if delivery_id else "")


def _authenticate(request: web.Request, sender: Forge, expected: str) -> None:
    header = _SECRET_HEADERS[sender]
    sent = request.headers.get(header, "")
    if not hmac.compare_digest(sent.encode(errors="replace"), expected.encode()):
        raise Forbidden(
            f"the {header} header " + ("does not match the secret" if sent else "is missing"),
            hint=f"In the webhook's settings in {FORGE_NAMES[sender]}, enter the secret that CronCord "
            "showed together with this URL. If you no longer have it, create a new webhook.",
        )


def _check(event: RepositoryEvent, sender: Forge) -> None:
    if not event.event:
        place = f"the {_EVENT_HEADERS[sender]} header" if sender == "github" else "`object_kind`"
        raise Malformed(
            f"the delivery names no event: {place} is missing",
            hint=f"This webhook accepts only the standard payloads of {FORGE_NAMES[sender]}.",
        )
    ci = {"the CI result": event.result, "the workflow file": event.workflow}
    for name, value in (event.variables() | ci).items():
        if len(value) > _FIELD_CHARACTERS_MAX or not _is_text(value):
            raise Malformed(
                f"the value for {name} must be at most {_FIELD_CHARACTERS_MAX} characters, "
                "without control characters"
            )


def _is_text(value: str) -> bool:
    return all(category(character) not in ("Cc", "Cs") for character in value)

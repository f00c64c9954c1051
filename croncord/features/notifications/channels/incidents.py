"""Senders for PagerDuty and Opsgenie.

An alert opens an incident and its recovery closes it. A job's runs share one incident.
"""

from typing import Any, Final
from urllib.parse import quote

from msgspec.structs import replace

from croncord.domain.notifications.incidents import ends_incident, incident_key
from croncord.domain.notifications.model import Notification
from croncord.domain.notifications.routing import NO_REQUEST
from croncord.domain.notifications.text import log_excerpt
from croncord.features.notifications.channels.chats import Address, id_in, utf16, without_tags
from croncord.features.notifications.channels.message import Message, clipped
from croncord.features.notifications.channels.webhook import (
    Answer,
    Limit,
    Receipt,
    Request,
    json_request,
)

NOT_SENT: Final = Receipt(f"{NO_REQUEST} this notification neither opens nor closes an incident")
_URGENT: Final = frozenset({"failure", "lost", "no_quorum", "node_down", "adoption_problem"})


def pagerduty(to: Address, message: Message) -> Request:
    """Send an event through the Events API v2."""
    event: dict[str, Any] = {
        "routing_key": to.key,
        "dedup_key": incident(message),
        "event_action": "resolve",
    }
    return json_request(
        f"{to.url.rstrip('/').removesuffix('/v2/enqueue')}/v2/enqueue",
        event if _closes(message.notice) else event | _trigger(message),
        taken=_is_event_accepted,
        secrets=(to.key,),
        bytes_max=512_000,
    )


def _trigger(message: Message) -> dict[str, Any]:
    notification = message.notice
    trigger: dict[str, Any] = {
        "event_action": "trigger",
        "client": "CronCord",
        "payload": {
            "summary": clipped(f"CronCord: {message.headline}", 1024),
            "source": notification.node or message.cluster_id or "CronCord",
            "severity": "error" if notification.kind in _URGENT else "warning",
            "timestamp": notification.at.isoformat(),
            "component": notification.job,
            "class": notification.kind,
            "custom_details": _details(message),
        },
    }
    if message.link:
        trigger |= {"client_url": message.link, "links": [{"href": message.link, "text": "Open"}]}
    return trigger


def _is_event_accepted(answer: Answer) -> str | None:
    fields = answer.fields
    return str(fields.get("message", "")) if fields.get("status") == "success" else None


def opsgenie(to: Address, message: Message) -> Request:
    """Create or close an alert through the Alert API, which Jira Service Management also has."""
    url = f"{to.url.rstrip('/').removesuffix('/v2/alerts')}/v2/alerts"
    alias = incident(message)
    if _closes(message.notice):
        url += f"/{quote(alias, safe='')}/close?identifierType=alias"
        body = {"source": "CronCord", "note": message.headline}
        limit = Limit(utf16(body["note"]), 25_000)
    else:
        parts = message.headline, *message.lines, message.link, message.output
        body = {
            "message": clipped(f"CronCord: {message.headline}", 130),
            "alias": alias,
            "description": without_tags("\n\n".join(filter(None, parts))),
            "source": "CronCord",
            "entity": message.notice.job,
            "priority": "P2" if message.notice.kind in _URGENT else "P3",
        }
        limit = Limit(utf16(body["description"]), 15_000)
    headers = {"Authorization": f"GenieKey {to.key}"}
    return json_request(
        url, body, headers=headers, taken=id_in("result"), secrets=(to.key,), limits=(limit,)
    )


def incident(message: Message) -> str:
    """Return the incident's deduplication key, which is the same from alert to recovery."""
    notification = message.notice
    key = f"test/{message.id}" if notification.kind == "test" else incident_key(notification)
    return f"croncord/{message.cluster_id}/{key}"


def steps(message: Message) -> list[Message]:
    """Return the messages to send. A test opens an incident and then closes it.

    A warning, an unusual run or output opens no incident, because nothing would close it.
    """
    notification = message.notice
    if notification.kind in ("unusual", "warning", "source_warning", "output", "problems"):
        return []
    if notification.kind == "node_up" and notification.still:
        return []  # the incident is open for the other nodes
    if notification.kind == "test":
        return [message, message._replace(notice=replace(notification, reason="closed"))]
    return [message]


def _closes(notification: Notification) -> bool:
    if notification.kind == "test":
        return notification.reason == "closed"
    return ends_incident(notification)


def _details(message: Message) -> dict[str, str]:
    notification = message.notice
    details = {
        "job": notification.job,
        "run": notification.run_id,
        "node": notification.node,
        "circumstances": "\n".join(message.lines),
        "output": log_excerpt(notification, message.facts),
    }
    return {name: value for name, value in details.items() if value}

"""Posts alerts to Alertmanager, in as few requests as their size allows."""

from bisect import bisect_right
from datetime import datetime
from functools import partial
from itertools import accumulate
from typing import Any, Final
from urllib.parse import urlsplit

from croncord.domain.notifications.model import Channel, Notification
from croncord.domain.notifications.text import JobFacts
from croncord.features.notifications.channels.chats import Address
from croncord.features.notifications.channels.message import Message
from croncord.features.notifications.channels.sizes import SizeLimits, fitted
from croncord.features.notifications.channels.webhook import (
    DeliveryError,
    Receipt,
    Request,
    json_request,
    utf8_json,
)

_PATH: Final = "/api/v2/alerts"

_Json = dict[str, Any]


async def post_alerts(
    sizes: SizeLimits, channel: Channel, to: Address, alerts: list[_Json]
) -> Receipt:
    """Post all alerts, also after some are rejected. Raises DeliveryError."""
    batches = _Batches(to, alerts)
    receipt = Receipt()
    rejection = None
    while batches.start < len(alerts):
        try:
            receipt = await sizes.send(channel, batches.fit)
        except DeliveryError as error:
            if not error.reached:
                raise
            rejection = error
        batches.advance()
    if rejection:
        raise rejection
    return receipt


class _Batches:
    """Divides the alerts. Only one that is too large by itself is shortened."""

    def __init__(self, to: Address, alerts: list[_Json]) -> None:
        self._to = to
        self._alerts = alerts
        self._offsets = [0, *accumulate(len(utf8_json(it)) + len(",") for it in alerts)]
        self.start = 0
        self._end = 0

    def fit(self, bytes_max: int) -> Request:
        """Return the request for as many of the next alerts as fit, and at least one."""
        last_offset = self._offsets[self.start] + bytes_max - len("[")
        self._end = max(self.start + 1, bisect_right(self._offsets, last_offset) - 1)
        batch = self._alerts[self.start : self._end]
        if len(batch) > 1:
            return _request(self._to, batch)
        (alert,) = batch
        return fitted(_as_message(alert), partial(_with_text, self._to, alert), bytes_max)

    def advance(self) -> None:
        """Continue after the alerts of the last request."""
        self.start = self._end


def _as_message(alert: _Json) -> Message:
    texts = alert["annotations"]
    return Message(
        id="",
        notice=Notification(kind="problems", at=datetime.fromisoformat(alert["startsAt"])),
        link="",
        cluster_id="",
        facts=JobFacts(),
        headline=texts["summary"],
        lines=texts["description"].split("\n") if "description" in texts else (),
        output=texts.get("logs", ""),
    )


def _with_text(to: Address, alert: _Json, message: Message) -> Request:
    texts = alert["annotations"] | {
        "summary": message.headline,
        "description": "\n".join(message.lines),
        "logs": message.output,
    }
    annotations = {name: text for name, text in texts.items() if text}
    return _request(to, [alert | {"annotations": annotations}])


def _request(to: Address, alerts: list[_Json]) -> Request:
    """Only an empty response confirms the alerts, since a proxy's login page has a body."""
    parts = urlsplit(to.url)
    return json_request(
        parts._replace(path=parts.path.rstrip("/").removesuffix(_PATH) + _PATH).geturl(),
        alerts,
        headers={"Authorization": f"Bearer {to.key}"} if to.key else {},
        taken=lambda answer: None if answer.said.strip() else "",
        secrets=(to.key, parts.password or ""),
    )

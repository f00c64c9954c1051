"""Senders for chat and push services, each in the service's documented format.

Mentions are escaped, so job logs cannot notify a whole channel. The log excerpt is shortened to fit
the service's size limit. If the message is still too long, its last lines are replaced by a count.
"""

import json
import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode, urlsplit, urlunsplit

from croncord.domain.notifications.model import Notification
from croncord.domain.notifications.text import (
    CUT_MARK,
    JobFacts,
    circumstances,
    disable_mentions,
    headline,
    needs_action,
    output,
    slack_escaped,
)
from croncord.features.notifications.channels.webhook import Answer, Receipt, Taken, post_json

_BREAK: Final = "\u200b"
_MARKS: Final = re.compile(r"([\\`*_~|\[\]#>])")
_TAG: Final = re.compile(r"<(?=\S)")
_MENTION: Final = re.compile(r"(?<![^\W_])@(?=\w)")
_FENCE: Final = "```"
_FENCE_START: Final = re.compile(r"`(?=``)")


class Address(NamedTuple):
    """A channel's URL and credentials."""

    url: str
    key: str = ""
    chat: str = ""


class OutboundNotification(NamedTuple):
    """A notification being sent, with its delivery context."""

    id: str
    """The delivery ID, which stays the same across retries."""
    notice: Notification
    link: str
    """URL of the run or job page, or empty."""
    cluster_id: str
    facts: JobFacts

    @property
    def headline(self) -> str:
        return headline(self.notice, self.facts)

    @property
    def lines(self) -> list[str]:
        return circumstances(self.notice, self.facts)


async def slack(to: Address, outbound: OutboundNotification) -> Receipt:
    """Post to an incoming webhook, which responds `ok`, or to a workflow, which responds in JSON."""
    text = _message(outbound, 4000, slack_escaped)
    return await post_json(
        to.url, {"text": text}, taken=lambda answer: _is_ok_body(answer) or _has_ok_field(answer)
    )


async def mattermost(to: Address, outbound: OutboundNotification) -> Receipt:
    """Post Markdown to an incoming webhook, which responds `ok`."""
    text = _message(outbound, 4000, lambda words: without_tags(_no_mentions(words)), marks=_MARKS)
    return await post_json(to.url, {"text": text}, taken=_is_ok_body)


def without_tags(text: str) -> str:
    """Break up `<url|label>`, `<users/all>` and HTML with an invisible character."""
    return _TAG.sub(f"<{_BREAK}", text)


def _without_fences(text: str) -> str:
    """Break up every run of three or more backticks, which could begin or end a code block."""
    return _FENCE_START.sub(f"`{_BREAK}", text)


def _no_mentions(text: str) -> str:
    """Break up `@name`, which notifies a user or group in Mattermost and Telegram."""
    return _MENTION.sub(f"@{_BREAK}", disable_mentions(text))


def _is_ok_body(answer: Answer) -> str | None:
    return "ok" if answer.said.strip() == "ok" else None


def _has_ok_field(answer: Answer) -> str | None:
    return "ok" if answer.fields.get("ok") is True else None


def id_in(field: str) -> Taken:
    """Return a response check that extracts the created message's ID from `field`."""
    return lambda answer: str(answer.fields[field]) if field in answer.fields else None


async def discord(to: Address, outbound: OutboundNotification) -> Receipt:
    """Post to a webhook. The response confirms the message only if `wait` is set."""
    parts = urlsplit(to.url)
    query = urlencode({**dict(parse_qsl(parts.query)), "wait": "true"})
    body = {
        "content": _message(outbound, 2000, disable_mentions, marks=_MARKS),
        "allowed_mentions": {"parse": []},
    }
    url = urlunsplit(parts._replace(query=query))
    return await post_json(url, body, taken=id_in("id"))


async def google_chat(to: Address, outbound: OutboundNotification) -> Receipt:
    """Post to a webhook, which returns the message and rejects unknown fields."""
    text = _message(outbound, 4000, without_tags)
    return await post_json(to.url, {"text": text}, taken=id_in("name"))


async def telegram(to: Address, outbound: OutboundNotification) -> Receipt:
    """Send plain text through a bot, with the log excerpt as a code block."""
    head = _head(outbound)
    said = _longest_suffix(output(outbound.notice), 4096 - _utf16(head) - 2, _utf16)
    body: dict[str, Any] = {
        "chat_id": to.chat,
        "text": f"{head}\n\n{said}" if said else head,
        "link_preview_options": {"is_disabled": True},
    }
    if said:
        pre = {"type": "pre", "offset": _utf16(head) + 2, "length": _utf16(said)}
        body["entities"] = [pre]
    url = f"{to.url.rstrip('/')}/bot{to.key}/sendMessage"
    return await post_json(url, body, taken=_has_ok_field, secrets=(to.key,))


async def teams(to: Address, outbound: OutboundNotification) -> Receipt:
    """Trigger a Teams workflow that posts an Adaptive Card, the only format it shows.

    A workflow responds 202 before it runs. Older connectors report errors in the body of a 200
    response.
    """
    said = _longest_suffix(
        output(outbound.notice), 14_000, lambda part: len(json.dumps(part))
    ).splitlines()[-30:]
    text: list[tuple[str, dict[str, str]]] = [
        (f"CronCord: {outbound.headline}", {"weight": "Bolder"})
    ]
    text += [(line, {}) for line in outbound.lines]
    text += [(line, {"fontType": "Monospace", "size": "Small"}) for line in said if line.strip()]
    card: dict[str, Any] = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": [
            {
                "type": "RichTextBlock",
                "spacing": "None",
                "inlines": [{"type": "TextRun", "text": words} | style],
            }
            for words, style in text
        ],
    }
    if outbound.link:
        card["actions"] = [{"type": "Action.OpenUrl", "title": "Open", "url": outbound.link}]
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return await post_json(
        to.url,
        {"type": "message", "attachments": [attachment]},
        taken=_ran_or_will_run,
    )


def _ran_or_will_run(answer: Answer) -> str | None:
    if answer.status == 202:
        return "the Teams workflow was started; see its run history in Teams for the result"
    return "" if answer.said.strip() in ("", "1") else None


async def ntfy(to: Address, outbound: OutboundNotification) -> Receipt:
    """Publish as JSON, which is posted to the server root with the topic in the body."""
    server, _, topic = to.url.rstrip("/").rpartition("/")
    is_good = not needs_action(outbound.notice)
    lines = _first_lines(outbound.lines, 3900, _utf8)
    said = _longest_suffix(output(outbound.notice), 3900 - _utf8(lines), _utf8)
    body: dict[str, Any] = {
        "topic": topic,
        "title": f"CronCord: {outbound.headline}"[:250],
        "message": "\n\n".join(filter(None, (lines, said))) or outbound.headline,
        "priority": 3 if is_good else 4,
        "tags": ["white_check_mark" if is_good else "warning"],
    }
    if outbound.link:
        body["click"] = outbound.link
    headers = {"Authorization": f"Bearer {to.key}"} if to.key else {}
    return await post_json(
        f"{server}/",
        body,
        headers=headers,
        taken=id_in("id"),
        secrets=(to.key, topic),
    )


def _head(outbound: OutboundNotification) -> str:
    lines = [f"CronCord: {outbound.headline}.", *outbound.lines]
    words = _first_lines([*map(_no_mentions, lines)], 4095 - _utf16(outbound.link), _utf16)
    return "\n".join(filter(None, (words, outbound.link)))


def _message(
    outbound: OutboundNotification,
    limit: int,
    escaped: Callable[[str], str],
    *,
    marks: re.Pattern[str] | None = None,
) -> str:
    """Format a message of at most `limit` characters, with the log excerpt as a code block.

    `marks` matches the formatting characters to escape outside the code block.
    """

    def plain(words: str) -> str:
        if marks is None:
            return escaped(_without_fences(words))
        return marks.sub(r"\\\1", escaped(words))

    lines = [f"CronCord: {outbound.headline}.", *outbound.lines]
    link = escaped(outbound.link)
    words = _first_lines(lines, limit - _utf16(link) - 1, lambda part: _utf16(plain(part)))
    head = "\n".join(filter(None, (plain(words), link)))

    def code(said: str) -> str:
        return escaped(_without_fences(said))

    room = limit - _utf16(head) - 2 * len(_FENCE) - 3
    said = code(_longest_suffix(output(outbound.notice), room, lambda part: _utf16(code(part))))
    return f"{head}\n{_FENCE}\n{said}\n{_FENCE}" if said else head


def _first_lines(lines: list[str], room: int, size: Callable[[str], int]) -> str:
    """Return as many whole lines as fit, at least one, and a count of the omitted lines."""
    text, kept = "\n".join(lines), len(lines)
    while kept > 1 and size(text) > room:
        kept -= 1
        text = "\n".join((*lines[:kept], f"… and {len(lines) - kept} more lines"))
    return text


def _longest_suffix(said: str, room: int, size: Callable[[str], int]) -> str:
    """Return the longest suffix of the text that fits, marked if it is not the whole text."""
    if size(said) <= room:
        return said
    room -= size(CUT_MARK)
    low, high = 0, len(said)  # characters to drop; dropping `high` is always enough
    while low < high:
        middle = (low + high) // 2
        if size(said[middle:]) <= room:
            high = middle
        else:
            low = middle + 1
    return CUT_MARK + said[high:] if said[high:] else ""


def _utf16(text: str) -> int:
    return len(text.encode("utf-16-le", "replace")) // 2


def _utf8(text: str) -> int:
    return len(text.encode(errors="replace"))

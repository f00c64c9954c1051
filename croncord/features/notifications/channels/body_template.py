"""Custom webhook bodies: JSON templates with placeholders in braces.

Example: {"summary": "{headline}", "labels": {"job": "{job}", "status": "{exit_code}"}}
"""

import json
import re
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final

from croncord.domain.notifications.text import log_excerpt
from croncord.features.notifications.channels.message import Message
from croncord.text.timestamps import iso_utc

_NAME: Final = re.compile(r"\{([a-z_]+)\}")


NAMES: Final[Mapping[str, Callable[[Message], str]]] = MappingProxyType(
    {
        "event": lambda it: it.notice.kind,
        "headline": lambda it: it.headline,
        "text": lambda it: it.text,
        "output": lambda it: log_excerpt(it.notice, it.facts),
        "job": lambda it: it.notice.job,
        "run": lambda it: it.notice.run_id,
        "state": lambda it: it.notice.state,
        "node": lambda it: it.notice.node,
        "exit_code": lambda it: "" if it.notice.exit_code is None else str(it.notice.exit_code),
        "at": lambda it: iso_utc(it.notice.at),
        "id": lambda it: it.id,
        "link": lambda it: it.link,
    }
)
"""The placeholders."""


def filled(body: str, message: Message) -> Any:
    """Parse the template and replace the placeholders in its string values."""
    known = {name: value(message) for name, value in NAMES.items()}

    def fill(part: Any) -> Any:
        match part:
            case str():
                return _NAME.sub(lambda found: known.get(found[1], found[0]), part)
            case list():
                return [fill(item) for item in part]
            case dict():
                return {key: fill(item) for key, item in part.items()}
        return part

    return fill(json.loads(body))


def body_template_error(body: str) -> str:
    """Return the error message for an invalid template; empty if it is valid."""
    try:
        json.loads(body)
    except (ValueError, RecursionError) as error:
        return f"must be JSON: {error}"
    unknown = sorted({found[1] for found in _NAME.finditer(body)} - NAMES.keys())
    if unknown:
        return f"{{{unknown[0]}}} is not a known placeholder; use one of {', '.join(f'{{{name}}}' for name in NAMES)}"
    return ""

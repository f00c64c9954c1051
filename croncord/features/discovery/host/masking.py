"""Prepares text from a host's files for display: limited in size, and without credentials."""

import re
from typing import Final

from croncord.features.discovery.messages import TEXT_MAX
from croncord.features.imports.crontab.credentials import looks_like_credential

MASK: Final = "***"
_VALUE: Final = r"""(?P<secret>'[^']*'|"[^"]*"|[^\s;&|'"]+)"""
_NAMED: Final = re.compile(rf"(?<![\w-])-*(?P<name>[A-Za-z][\w.-]{{0,63}})={_VALUE}")
_OPTION: Final = re.compile(rf"(?<!\S)--(?P<name>[A-Za-z][\w-]{{0,63}})\s+(?!-){_VALUE}")
_OTHERS: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"://[^\s/:@]*:(?P<secret>[^\s@]+)@",
        r"://(?P<secret>[^\s/:@]{20,})@",
        r"\b(?:authorization|[\w-]{0,32}(?:token|api-?key|secret))\\?['\"]?:\s*\\?['\"]?(?P<secret>[^'\"\n]+)",
        r"\s(?:-u|--user)[\s=]*['\"]?[^\s:'\"]+:(?P<secret>[^\s'\"]+)",
        rf"\b(?:mysql\w*|mariadb[\w-]*)\s(?:[^;&|]*?\s)?(?-i:-p){_VALUE}",
        rf"\b(?:sshpass|mongo\w*)\s(?:[^;&|]*?\s)??(?-i:-p)\s*{_VALUE}",
        rf"\bredis-cli\s(?:[^;&|]*?\s)?-a\s+{_VALUE}",
        rf"\bpass:{_VALUE}",
    )
)
_URL: Final = re.compile(r"(https?://[^\s/'\"]+)([^\s'\"]*)")
_URL_TOKEN: Final = re.compile(r"(?=[\w:-]*\d)(?<![\w:-])[\w:-]{20,}")
"""Such as the key in the path of a chat's webhook or of a monitor's ping URL."""
_SCANNED_MAX: Final = 4 * TEXT_MAX


def shown(text: str) -> str:
    """Return valid Unicode of limited length."""
    valid = text.encode(errors="surrogateescape").decode(errors="replace")
    return valid if len(valid) <= TEXT_MAX else valid[: TEXT_MAX - 1] + "…"


def masked(command: str) -> str:
    text = command[:_SCANNED_MAX]
    for pattern in (_NAMED, _OPTION):
        text = pattern.sub(_hide_if_credential, text)
    for pattern in _OTHERS:
        text = pattern.sub(_hide, text)
    return shown(_URL.sub(lambda it: it[1] + _URL_TOKEN.sub(MASK, it[2]), text))


def has_credential(command: str) -> bool:
    return masked(command) != shown(command)


def _hide_if_credential(found: re.Match[str]) -> str:
    value = found["secret"].strip("'\"")
    is_secret = looks_like_credential(re.sub(r"[.-]", "_", found["name"]), value)
    return _hide(found) if is_secret and not value.startswith("$") else found[0]


def _hide(found: re.Match[str]) -> str:
    text = found.string
    return (
        text[found.start() : found.start("secret")] + MASK + text[found.end("secret") : found.end()]
    )

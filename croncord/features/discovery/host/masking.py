"""Prepares text from a host's files for display: limited in size, and without credentials."""

from functools import lru_cache
from typing import Final

from croncord.features.discovery.messages import TEXT_MAX
from croncord.text.credential_masking import MASK
from croncord.text.credentials import Span, credential_spans

_SCANNED_MAX: Final = 2 * TEXT_MAX


def shown(text: str) -> str:
    """Return valid Unicode of limited length."""
    valid = text.encode(errors="surrogateescape").decode(errors="replace")
    return valid if len(valid) <= TEXT_MAX else valid[: TEXT_MAX - 1] + "…"


def masked(command: str) -> str:
    # Beyond the limit, the text only serves to recognize a credential that begins before it.
    parts: list[str] = []
    end = 0
    for start, stop in _secrets(command[:_SCANNED_MAX]):
        if start >= TEXT_MAX:
            break
        if not parts or start > end:
            parts += [command[end:start], MASK]
        end = max(end, stop)
    more = "…" if len(command) > max(end, TEXT_MAX) else ""
    return shown("".join([*parts, command[end:TEXT_MAX], more]))


@lru_cache(maxsize=8)  # an entry's command is examined for its display and for its name
def _secrets(text: str) -> tuple[Span, ...]:
    return tuple(credential_spans(text))

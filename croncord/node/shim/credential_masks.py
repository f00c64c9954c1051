"""Masks in logs the recognized credentials of a job, and those among PAM's variables.

Imported by the shim: standard library only.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from croncord.node.shim.secret_masking import STARS, Mask
from croncord.text.credential_masking import WORD_CONTEXT, WORD_END, WORD_START, with_spellings
from croncord.text.credentials import Credential, credentials_in_variable


class WordMask:
    """Streaming masker for whole words, which reads what another mask returns."""

    def __init__(self, first: Mask, words: Sequence[str]) -> None:
        self._first = first
        self._words = [_encoded(it) for it in words]
        choice = "|".join(map(re.escape, sorted(words, key=len, reverse=True)))
        self._pattern = re.compile(_encoded(f"{WORD_START}(?:{choice}){WORD_END}"))
        self._held_max = max(map(len, self._words)) + WORD_CONTEXT
        self._before = b"\n"
        """The last bytes that are no longer held, as the script printed them."""
        self._held = b""

    def feed(self, data: bytes) -> bytes:
        return self._mask(self._first.feed(data), is_last=False)

    def end(self) -> bytes:
        return self._mask(self._first.end(), is_last=True)

    def _mask(self, data: bytes, *, is_last: bool) -> bytes:
        data = self._before + self._held + data
        at = len(self._before)
        open_at = len(data) if is_last else self._open_at(data, at)
        parts = []
        if any(it in data for it in self._words):  # much faster than the pattern
            for found in self._pattern.finditer(data, at):
                if found.start() >= open_at:
                    break
                parts += [data[at : found.start()], STARS]
                at = found.end()
        open_at = max(open_at, at)
        self._before = data[:open_at][-WORD_CONTEXT:]
        self._held = data[open_at:]
        return b"".join([*parts, data[at:open_at]])

    def _open_at(self, data: bytes, start: int) -> int:
        """Return where a word starts that the next data decides, or `len(data)` if there is none."""
        first = max(start, len(data) - self._held_max, data.rfind(b"\n") + 1)
        for at in range(first, len(data)):
            rest = data[at:]
            if any(it.startswith(rest[: len(it)]) for it in self._words):
                return at
        return len(data)


LogMask = Mask | WordMask


def host_credentials(variables: Mapping[str, str]) -> list[Credential]:
    found = (it for name, value in variables.items() for it in credentials_in_variable(name, value))
    return [it for it in found if it.is_searched]


def log_mask(secrets: Iterable[str], credentials: Iterable[Credential]) -> LogMask:
    known = with_spellings(credentials)
    mask = Mask(secrets, (it.value for it in known if it.search == "anywhere"))
    words = [it.value for it in known if it.search == "as_word"]
    return WordMask(mask, words) if words else mask


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")

"""Masks secrets in logs as they are written, replacing each with `***`.

It finds the literal value and the forms in which a shell prints it: unquoted, or traced by `set
-x`. It does not find values that a script transforms (Base64, a hash, a substring). Each longer
line of a multi-line value is also masked on its own.

Imported by the shim: standard library only.
"""

import re
from collections.abc import Iterable
from typing import Final

STARS: Final = b"***"
CHARACTERS_MIN: Final = 4
"""A shorter value would match everywhere."""
_LINE_BYTES_MIN: Final = 8
_LOOK_BYTES: Final = 16
_QUOTED_BY_BASH: Final = re.compile(rb"""['"\\|&;()<>!{}*\[?\]^$`]|^[#~]|[=:]~""")


class Mask:
    """Streaming masker for one stream, whose chunks may be split anywhere.

    A possible prefix of a secret is held back until the next chunk or the end decides it.
    """

    def __init__(self, values: Iterable[str]) -> None:
        known = {form for value in values for form in _forms(value)}
        self._known = sorted(known, key=len, reverse=True)
        self._pattern = re.compile(b"|".join(map(re.escape, self._known))) if known else None
        firsts = b"".join(sorted({form[:1] for form in known}))
        self._beginning = re.compile(b"[" + re.escape(firsts) + b"]") if known else None
        self._held = b""

    def feed(self, data: bytes) -> bytes:
        """Return the masked data that is safe to write now."""
        if self._pattern is None or not data:
            return data
        data = self._held + data
        parts: list[bytes] = []
        at = 0
        while True:
            open_at = self._open_at(data, at)
            found = self._pattern.search(data, at)
            if found is None or found.start() >= open_at:
                break
            parts += (data[at : found.start()], STARS)
            at = found.end()
        parts.append(data[at:open_at])
        self._held = data[open_at:]
        return b"".join(parts)

    def end(self) -> bytes:
        """Return the held-back data, masked, at the end of the stream."""
        held, self._held = self._held, b""
        return held if self._pattern is None else self._pattern.sub(STARS, held)

    def find(self, text: str) -> list[str]:
        """Return the secrets that occur in a text, in the form in which they occur."""
        found = self._pattern.findall(text.encode()) if self._pattern else []
        return [form.decode(errors="replace") for form in found]

    def _open_at(self, data: bytes, start: int) -> int:
        """Return where a possibly incomplete secret starts, or `len(data)` if there is none."""
        assert self._beginning is not None
        first = max(start, len(data) - len(self._known[0]) + 1)
        for beginning in self._beginning.finditer(data, first):
            at = beginning.start()
            left = len(data) - at
            look = data[at : at + _LOOK_BYTES]
            for form in self._known:
                if len(form) <= left:
                    break  # sorted longest first
                if form.startswith(look) and form.startswith(data[at:]):
                    return at
        return len(data)


def _forms(value: str) -> list[bytes]:
    whole = value.encode(errors="surrogateescape")
    lines = [line.strip() for line in whole.splitlines()]
    long_lines = [line for line in lines if len(lines) > 1 and len(line) >= _LINE_BYTES_MIN]
    words = whole.split()
    printed = [whole, whole.strip(), b" ".join(words), *long_lines]
    traced = [_escaped(form) for form in printed]
    traced.append(b" ".join(map(_traced_word, words)) if len(words) > 1 else whole)
    return [whole, *(form for form in (*printed, *traced) if len(form) >= CHARACTERS_MIN)]


def _escaped(text: bytes) -> bytes:
    """Return a text as it appears between single quotes in a bash trace."""
    return text.replace(b"'", b"'\\''")


def _traced_word(word: bytes) -> bytes:
    return b"'%b'" % _escaped(word) if _QUOTED_BY_BASH.search(word) else word

"""Masks secrets in logs as they are written, replacing each with `***`.

It finds the literal value, its `encoded_forms`, and the forms in which a shell prints it: unquoted,
or traced by `set -x`. It does not find a hash or a substring. Each longer line of a multi-line
value is also masked on its own. Escape sequences within a value do not hide it, because every view
of a log removes or renders them.

Imported by the shim: standard library only.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate
from typing import Final

from croncord.text.credential_masking import encoded_forms, wrapped_base64_forms
from croncord.text.credentials import CHARACTERS_MIN
from croncord.text.cuts import ESCAPE, SEQUENCE, without_open_end, without_sequences

STARS: Final = b"***"
_LINE_BYTES_MIN: Final = 8
_LOOK_BYTES: Final = 16
_HELD_SEQUENCE_BYTES_MAX: Final = 4096
"""Beyond this, sequences overtake the text that is held back, which bounds the memory."""
_QUOTED_BY_BASH: Final = re.compile(rb"""['"\\|&;()<>!{}*\[?\]^$`]|^[#~]|[=:]~""")


class Mask:
    """Streaming masker for one stream, whose chunks may be split anywhere.

    A possible prefix of a secret is held back until the next chunk or the end decides it.
    """

    def __init__(self, values: Iterable[str], literals: Iterable[str] = ()) -> None:
        """`literals` are masked only as they are."""
        known = {form for value in values for form in _forms(value) if form}
        known.update(it.encode(errors="surrogateescape") for it in literals)
        self._known = sorted(known, key=len, reverse=True)
        self._by_first_byte: dict[int, list[bytes]] = {}
        self._by_sample: dict[bytes, list[bytes]] = {}
        for form in self._known:
            self._by_first_byte.setdefault(form[0], []).append(form)
            self._by_sample.setdefault(_sample(form), []).append(form)
        firsts = bytes(sorted(self._by_first_byte))
        self._beginning = re.compile(b"[" + re.escape(firsts) + b"]") if known else None
        self._held = b""
        self._held_raw = b""
        """Held back by the second pass over data with escape sequences. It precedes `_held`."""

    def feed(self, data: bytes) -> bytes:
        """Return the masked data that is safe to write now."""
        return self._mask(data, is_last=False) if data else data

    def end(self) -> bytes:
        """Return the held-back data, masked, at the end of the stream."""
        return self._mask(b"", is_last=True)

    def find(self, text: str) -> list[str]:
        """Return the secrets that occur in a text, in the form in which they occur."""
        data = text.encode()
        versions = [data, without_sequences(data)] if ESCAPE in data else [data]
        found = [it[start:end] for it in versions for start, end in self._scan(it, is_last=True)[0]]
        return [form.decode(errors="replace") for form in found]

    def _mask(self, data: bytes, *, is_last: bool) -> bytes:
        if not self._known:
            return data
        data = self._held + data
        if ESCAPE not in data and not self._held_raw:
            masked, self._held = self._mask_bytes(data, is_last=is_last)
            return masked
        masked, self._held = self._mask_text(data, is_last=is_last)
        # A secret can also be inside an escape sequence, such as in the URL of a link.
        masked, self._held_raw = self._mask_bytes(self._held_raw + masked, is_last=is_last)
        return masked

    def _mask_bytes(self, data: bytes, *, is_last: bool) -> tuple[bytes, bytes]:
        """Return the masked data, and the rest to hold back."""
        spans, open_at = self._scan(data, is_last=is_last)
        return _starred(data[:open_at], spans), data[open_at:]

    def _mask_text(self, data: bytes, *, is_last: bool) -> tuple[bytes, bytes]:
        """Like `_mask_bytes`, but skip escape sequences. Those in a secret follow its stars."""
        whole = data if is_last else without_open_end(data)
        pieces = SEQUENCE.split(whole)
        texts = pieces[::2]
        sequences = pieces[1::2]
        text = b"".join(texts)
        spans, open_at = self._scan(text, is_last=is_last)
        ends = list(accumulate(map(len, texts[:-1])))
        skipped = [0, *accumulate(map(len, sequences))]

        def position(index: int) -> int:
            return index + skipped[bisect_right(ends, index)]

        parts: list[bytes] = []
        at = 0
        for start, end in spans:
            inside = sequences[bisect_right(ends, start) : bisect_right(ends, end)]
            parts += (whole[at : position(start)], STARS, *inside)
            at = position(end)
        parts.append(whole[at : position(open_at)])
        held = whole[position(open_at) :]
        if len(held) > len(text) - open_at + _HELD_SEQUENCE_BYTES_MAX:
            parts += sequences[bisect_right(ends, open_at) :]
            held = text[open_at:]
        return b"".join(parts), held + data[len(whole) :]

    def _scan(self, data: bytes, *, is_last: bool) -> tuple[list[tuple[int, int]], int]:
        """Return the spans of the secrets, and where the data to hold back starts."""
        # Most data has no form at all, and `in` is many times faster than a pattern.
        likely = (it for sample, forms in self._by_sample.items() if sample in data for it in forms)
        present = sorted((it for it in likely if it in data), key=len, reverse=True)
        pattern = re.compile(b"|".join(map(re.escape, present))) if present else None
        spans: list[tuple[int, int]] = []
        at = 0
        while True:
            open_at = len(data) if is_last else self._open_at(data, at)
            found = pattern.search(data, at) if pattern else None
            if found is None or found.start() >= open_at:
                return spans, open_at
            spans.append(found.span())
            at = found.end()

    def _open_at(self, data: bytes, start: int) -> int:
        """Return where a possibly incomplete secret starts, or `len(data)` if there is none."""
        assert self._beginning is not None
        first = max(start, len(data) - len(self._known[0]) + 1)
        for beginning in self._beginning.finditer(data, first):
            at = beginning.start()
            left = len(data) - at
            look = data[at : at + _LOOK_BYTES]
            for form in self._by_first_byte[data[at]]:
                if len(form) <= left:
                    break  # sorted longest first
                if form.startswith(look) and form.startswith(data[at:]):
                    return at
        return len(data)


def _sample(form: bytes) -> bytes:
    """Return an end of the form. Forms that differ only in a line break share few of these."""
    start = form[:_LOOK_BYTES]
    return form[-_LOOK_BYTES:] if b"\n" in start else start


def _starred(data: bytes, spans: Iterable[tuple[int, int]]) -> bytes:
    parts: list[bytes] = []
    at = 0
    for start, end in spans:
        parts.append(data[at:start])
        at = end
    return STARS.join([*parts, data[at:]])


def _forms(value: str) -> list[bytes]:
    whole = value.encode(errors="surrogateescape")
    lines = [line.strip() for line in whole.splitlines()]
    long_lines = [line for line in lines if len(lines) > 1 and len(line) >= _LINE_BYTES_MIN]
    words = whole.split()
    printed = [whole, whole.strip(), b" ".join(words), *long_lines]
    traced = [_escaped(form) for form in printed]
    traced.append(b" ".join(map(_traced_word, words)) if len(words) > 1 else whole)
    encoded = {*encoded_forms(value), *encoded_forms(value.strip())}
    forms = (*printed, *traced, *(it.encode(errors="surrogateescape") for it in encoded))
    forms += tuple(wrapped_base64_forms(whole.strip()))
    return [whole, *(form for form in forms if len(form) >= CHARACTERS_MIN)]


def _escaped(text: bytes) -> bytes:
    """Return a text as it appears between single quotes in a bash trace."""
    return text.replace(b"'", b"'\\''")


def _traced_word(word: bytes) -> bytes:
    return b"'%b'" % _escaped(word) if _QUOTED_BY_BASH.search(word) else word

"""Masks recognized credentials in the output of a script, without damage to ordinary text.

A value is also found in its `encoded_forms`, percent-decoded, quoted by `sh -x`, or escaped in a
Python traceback. If a text is cut inside a value that is masked anywhere, a rest of four or more
characters is masked.

Imported by the shim: standard library only.
"""

import binascii
import json
import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate, islice
from typing import Final

from croncord.text.credentials import (
    CHARACTERS_MIN,
    UNKNOWN,
    Credential,
    Span,
    credential_spans,
    printed_spans,
    printed_variable_spans,
    unquoted,
    url_password_spans,
)
from croncord.text.cuts import ESCAPE, SEQUENCE

MASK: Final = "***"
WORD_CONTEXT: Final = 3
"""How many characters on each side `WORD_START` and `WORD_END` read."""
WORD_START: Final = (
    r"(?:(?<![\w/-])(?<!\w\.)"
    r"""|(?<=[\s'"]-[A-Za-z])"""  # the value of a short option
    r"|(?<=/)(?=\w{4,16}@)"  # user/password@database
    r"|(?<=[\[\d]m)|(?<=\[K)|(?<=\\[nt]))"  # a color, or an escaped line break
)
WORD_END: Final = r"(?![\w/]|[.-]\w|://)"
"""Between the two, a word is no part of another word, a file name, a path or a host name."""
_LINE_CHARACTERS_MIN: Final = 8
_CREDENTIALS_MAX: Final = 250
_CHARACTERS_MAX: Final = 64 * 1024
"""Of all credentials together. Each has about ten forms, and each form costs a pass over a text."""
_CUTS_MAX: Final = 6
_URL_CHARACTERS: Final = 300
_TRIES_PER_CUT: Final = 8
"""These three bound the time that a hostile job can cause."""
_ELLIPSIS: Final = r'"?…'
_UNENCODED_IN_URLS: Final = (b"", b"/", b"!'()*", b"!#$%&'()+*,/:;=?@[]")
"""What is kept by most libraries, in a path, by JavaScript, and in a whole URL."""
_BASE64_COLUMNS: Final = 76
_OPENSSL_COLUMNS: Final = 64
_WRAPPED_BYTES_MAX: Final = 512
_BASE64_OFFSETS: Final = ((0, 0), (1, 2), (2, 3))
"""Bytes before a value in its first group of three, and the characters that depend on them."""
_URL_SAFE: Final = str.maketrans("+/", "-_")
_ESCAPED_BY_GO: Final = {ord(it): f"\\u{ord(it):04x}" for it in "<>&"}


def encoded_forms(value: str) -> set[str]:
    """Return a value in Base64, in a URL and in a JSON string, as common programs write it."""
    data = value.encode(errors="surrogateescape")
    forms = {*_base64_forms(data), *_percent_forms(data), *_json_forms(value)}
    return {it for it in forms if len(it) >= CHARACTERS_MIN and it != value}


def _base64_forms(data: bytes) -> Iterator[str]:
    """Yield the characters that depend only on the data, after any number of other bytes.

    In `Authorization: Basic`, for example, the user's name comes first.
    """
    for offset, shared in _BASE64_OFFSETS:
        padded = binascii.b2a_base64(bytes(offset) + data, newline=False).decode()
        own = padded[shared : (offset + len(data)) * 8 // 6]
        yield from (own, own.translate(_URL_SAFE), padded[shared:])
        if not offset:  # `base64` wraps its lines
            lines = (own[at : at + _BASE64_COLUMNS] for at in range(0, len(own), _BASE64_COLUMNS))
            yield from (it for it in lines if len(it) >= _LINE_CHARACTERS_MIN)


def wrapped_base64_forms(data: bytes) -> Iterator[bytes]:
    """Yield the data in Base64 with each set of line breaks that can fall into it."""
    if not _LINE_CHARACTERS_MIN <= len(data) <= _WRAPPED_BYTES_MAX:
        return
    for offset, shared in _BASE64_OFFSETS:
        text = binascii.b2a_base64(bytes(offset) + data)[: (offset + len(data)) * 8 // 6]
        for columns in (_BASE64_COLUMNS, _OPENSSL_COLUMNS):
            for first in range(4, min(columns + 1, len(text)), 4):
                rest = (text[at : at + columns] for at in range(first, len(text), columns))
                yield b"\n".join((text[shared:first], *rest))


def _percent_forms(data: bytes) -> Iterator[str]:
    for kept in _UNENCODED_IN_URLS:
        pattern = rb"[^\w.~%b-]" % re.escape(kept)
        upper = re.sub(pattern, lambda it: b"%%%02X" % ord(it[0]), data).decode()
        lower = re.sub(pattern, lambda it: b"%%%02x" % ord(it[0]), data).decode()
        yield from (upper, lower, upper.replace("%20", "+"), lower.replace("%20", "+"))


def _json_forms(value: str) -> Iterator[str]:
    in_ascii = json.dumps(value)[1:-1]
    in_utf8 = json.dumps(value, ensure_ascii=False)[1:-1]
    yield from (in_ascii, in_utf8)
    yield in_ascii.replace("/", "\\/")  # PHP
    yield in_utf8.translate(_ESCAPED_BY_GO)


def with_stars(data: bytes, before: bytes = b"") -> bytes:
    """Overwrite the `printed_spans` in a piece of a log, which follows `before`, at equal length."""
    spans = printed_spans((before + data).decode("latin-1"))
    return _overwritten(data, before, spans) if spans else data


def _overwritten(data: bytes, before: bytes, spans: Iterable[Span]) -> bytes:
    masked = bytearray(before + data)
    for start, stop in spans:
        masked[start:stop] = b"*" * (stop - start)
    return bytes(masked[len(before) :])


def with_spans_masked(text: str, spans: Iterable[Span], mask: str = MASK) -> str:
    """Replace each span, and spans that touch each other together."""
    parts: list[str] = []
    end = 0
    for start, stop in sorted(spans):
        if not parts or start > end:
            parts += [text[end:start], mask]
        end = max(end, stop)
    return "".join([*parts, text[end:]])


def bounded(credentials: Iterable[Credential]) -> tuple[Credential, ...]:
    """Return the distinct credentials that are masked somewhere. `UNKNOWN` replaces the excess."""
    distinct = dict.fromkeys(it for it in credentials if it.search != "nowhere")
    kept: list[Credential] = []
    room = _CHARACTERS_MAX
    for it in distinct:
        if len(kept) < _CREDENTIALS_MAX and len(it.value) <= room:
            kept.append(it)
            room -= len(it.value)
    return tuple(kept) if len(kept) == len(distinct) else (*kept, UNKNOWN)


def with_spellings(credentials: Iterable[Credential]) -> list[Credential]:
    """Add the forms in which programs print each credential, and drop what is never masked."""
    found = dict.fromkeys(it for it in credentials if it.value and it.search != "nowhere")
    for value, search in [*found]:
        if search != "in_place":
            forms = (it for it in _spellings(value) if len(it) >= CHARACTERS_MIN)
            found |= dict.fromkeys(Credential(it, search) for it in forms)
            # Encoded, even a word is no ordinary text.
            encoded = {it for plain in _plain_forms(value) for it in encoded_forms(plain)}
            found |= dict.fromkeys(Credential(it, "anywhere") for it in sorted(encoded))
    return [*found]


def _plain_forms(value: str) -> Iterable[str]:
    unescaped = re.sub(r"\\(.)", r"\1", value)  # by a shell, or by cron before `%`
    return dict.fromkeys((value, unescaped, _percent_decoded(unescaped)))


def _spellings(value: str) -> Iterator[str]:
    for it in _plain_forms(value):
        yield it
        yield " ".join(it.split())
        yield it.replace("'", "'\\''")  # set -x
        escaped = it.replace("\\", "\\\\").replace("\n", "\\n")
        yield escaped.replace("'", "\\'")  # a traceback
    if "\n" in value:
        lines = map(str.strip, value.splitlines())
        yield from (it for it in lines if len(it) >= _LINE_CHARACTERS_MIN)


def _percent_decoded(value: str) -> str:
    def decoded(found: re.Match[str]) -> str:
        return bytes.fromhex(found[0].replace("%", "")).decode(errors="replace")

    return re.sub(r"(?:%[0-9A-Fa-f]{2})+", decoded, value)


class CredentialMask:
    """Masks the given credentials, the password of every URL, and printed variables with one.

    With `UNKNOWN` among them, or too many of them, it masks every text whole.
    """

    def __init__(self, credentials: Iterable[Credential]) -> None:
        credentials = bounded(credentials)
        self.masks_all = UNKNOWN in credentials
        known = [] if self.masks_all else with_spellings(credentials)
        self._values = {it.value for it in known}
        self._distinct = [it.value for it in known if it.search == "anywhere"]
        self._words = [it.value for it in known if it.search == "as_word"]

    def masked(self, text: str, *, is_start_cut: bool = False, is_end_cut: bool = False) -> str:
        """Also mask the rest of a credential at an ellipsis, and at an end that was cut."""
        if self.masks_all:
            return text and MASK
        cuts = [it.span() for it in islice(re.finditer(_ELLIPSIS, text), _CUTS_MAX)]
        if is_start_cut:
            cuts.append((0, 0))
        if is_end_cut:
            cuts.append((len(text), len(text)))
        spans = [*url_password_spans(text), *_cut_url_passwords(text, cuts)]
        spans += printed_variable_spans(text)
        if self._values:
            spans += self.known_spans(text)
            spans += self._marked_values(text)
            spans += self._cut_values(text, cuts)
        return with_spans_masked(text, spans)

    def known_spans(self, text: str) -> Iterator[Span]:
        """Yield where the given credentials occur, except those that look like ordinary text."""
        if self.masks_all and text:
            yield 0, len(text)
        yield from _occurrences(text, self._distinct)
        word_start = re.compile(WORD_START)
        word_end = re.compile(WORD_END)
        for start, stop in _occurrences(text, self._words):
            if word_start.match(text, start) and word_end.match(text, stop):
                yield start, stop

    def _marked_values(self, text: str) -> Iterator[Span]:
        for start, stop in credential_spans(text):
            value = unquoted(text[start:stop])
            if value in self._values:
                after_quote = text.index(value, start)
                yield after_quote, after_quote + len(value)

    def _cut_values(self, text: str, cuts: Iterable[Span]) -> Iterator[Span]:
        for before, after in cuts:
            for value in self._distinct:
                left = text[max(0, before - len(value)) : before]
                if size := _overlap(left, value):
                    yield before - size, before
                if size := _overlap(value, text[after : after + len(value)]):
                    yield after, after + size


class ByteMask(CredentialMask):
    """Finds credentials in the pieces of a log. It reads each byte as one character."""

    def __init__(self, credentials: Iterable[Credential]) -> None:
        super().__init__(credentials)
        self._distinct = [*map(_as_bytes, self._distinct)]
        self._words = [*map(_as_bytes, self._words)]
        self.longest = max(map(len, (*self._distinct, *self._words)), default=0)

    def with_stars(self, data: bytes, before: bytes) -> bytes:
        """Overwrite them in a piece that follows `before`, at equal length."""
        before = before[-self.longest - WORD_CONTEXT :]
        spans = [*self._spans(before + data)]
        if not before:  # a gap may have the beginning of a value
            spans += self._cut_values(data.decode("latin-1"), [(0, 0)])
        return _overwritten(data, before, spans)

    def _spans(self, data: bytes) -> Iterator[Span]:
        if self.masks_all:
            yield from (it.span() for it in re.finditer(rb".+", data))
            return
        text = data.decode("latin-1")
        yield from self.known_spans(text)
        if not text.endswith("\n"):  # the next piece, or a gap, may have the rest of a value
            sizes = (_overlap(text[-len(it) :], it) for it in (*self._distinct, *self._words))
            if size := max(sizes, default=0):
                yield len(text) - size, len(text)
        if ESCAPE in data:
            yield from self._split_by_escapes(data)

    def _split_by_escapes(self, data: bytes) -> Iterator[Span]:
        """Yield the values that have a color inside, as from `grep`. Every view removes it."""
        texts = SEQUENCE.split(data)
        ends = [*accumulate(map(len, texts[::2]))]
        skipped = [0, *accumulate(map(len, texts[1::2]))]
        for start, stop in self.known_spans(b"".join(texts[::2]).decode("latin-1")):
            yield (
                start + skipped[bisect_right(ends, start)],
                stop + skipped[bisect_left(ends, stop)],
            )


def _as_bytes(value: str) -> str:
    return value.encode(errors="surrogateescape").decode("latin-1")


def _cut_url_passwords(text: str, cuts: Iterable[Span]) -> Iterator[Span]:
    """Yield what may be a URL's password, where a cut has removed its `://` or its `@`."""
    for before, after in cuts:
        rest = re.compile(r"\S+(?=@)").match(text, after, after + _URL_CHARACTERS)
        if rest and "://" not in rest[0]:
            yield rest.span()
        start = re.compile(r"://[^\s/:@]*:([^\s/@]+)\Z")
        if found := start.search(text, max(0, before - _URL_CHARACTERS), before):
            yield found.span(1)


def _occurrences(text: str, values: Iterable[str]) -> Iterator[Span]:
    for value in values:
        stop = 0
        while (start := text.find(value, stop)) >= 0:
            stop = start + len(value)
            yield start, stop


def _overlap(left: str, right: str) -> int:
    """Return the length of the longest end of `left` with which `right` begins; 0 if it is short."""
    if len(right) < CHARACTERS_MIN:
        return 0
    at = -1
    for _ in range(_TRIES_PER_CUT):
        at = left.find(right[:CHARACTERS_MIN], at + 1)
        if at < 0:
            break
        if right.startswith(left[at:]):
            return len(left) - at
    return 0

"""Finds the lines of a log that contain one of the job's `fail_on_text` or `warn_on_text`.

It reads each stream after masking and before the log limit. So a line never shows a secret, and it
is found even if the log drops it. Like masking, it looks through escape sequences. A text that
is part of a secret never matches there.

Imported by the shim: standard library only.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from croncord.node.shim.credential_masks import LogMask
from croncord.text.cuts import first_character, without_open_end, without_sequences

_OPEN_LINE_BYTES_MAX: Final = 4096
"""A longer line is searched in pieces, which bounds the memory."""
_OVERLAP_BYTES: Final = 1024
"""Of two such pieces. The longest text has 800 bytes."""
_LINE_BYTES: Final = 390
_LEAD_BYTES: Final = 100
"""Of a line that is too long, this much is kept before the text."""
_LINE_ENDS: Final = b"\n\r\b"
"""What follows a carriage return or a backspace would overwrite the text."""
_CUT: Final = "…"


class LogSearch:
    """Finds the first line for each list of texts, in streams that arrive in pieces of any size.

    The streams include a container's output and the journal of an adopted timer's service, but not the
    messages of a container runtime.
    """

    def __init__(self, texts: Mapping[str, Sequence[str]], mask: LogMask) -> None:
        """`mask` is like those of the streams, which also change a text that contains a secret."""
        self._wanted = {name: _forms(it, mask) for name, it in texts.items()}
        self._open_lines: dict[int, bytes] = {}
        self._found: dict[str, str] = {}

    def feed(self, stream: int, data: bytes) -> None:
        if not self._wanted:
            return
        data = self._open_lines.get(stream, b"") + data
        lines, _, open_line = data.rpartition(b"\n")
        self._search(without_sequences(lines))
        if len(open_line) > _OPEN_LINE_BYTES_MAX:
            whole = without_open_end(open_line)
            text = without_sequences(whole)
            self._search(text)
            open_line = text[-_OVERLAP_BYTES:] + open_line[len(whole) :]
        self._open_lines[stream] = open_line

    def end(self) -> dict[str, str]:
        """Return the line that was found for each list, by its name."""
        for open_line in self._open_lines.values():
            self._search(without_sequences(open_line))
        return self._found

    def _search(self, data: bytes) -> None:
        for name, texts in list(self._wanted.items()):
            positions = [at for text in texts if (at := data.find(text)) >= 0]
            if positions:
                self._found[name] = _line_at(data, min(positions))
                del self._wanted[name]


def _forms(texts: Sequence[str], mask: LogMask) -> set[bytes]:
    typed = {it.encode() for it in texts}
    # The line break keeps one text from being the context of the next.
    return typed | {(mask.feed(it + b"\n") + mask.end()).removesuffix(b"\n") for it in typed}


def _line_at(data: bytes, at: int) -> str:
    """Return the line around a position."""
    start = max(data.rfind(it, 0, at) for it in _LINE_ENDS) + 1
    ends = [end for it in _LINE_ENDS if (end := data.find(it, at)) >= 0]
    line = data[start : min(ends, default=len(data))]
    if len(line) <= _LINE_BYTES:
        return line.decode(errors="replace")
    skipped = max(0, at - start - _LEAD_BYTES)
    part = line[skipped : skipped + _LINE_BYTES]
    text = without_open_end(part[first_character(part) :]).decode(errors="replace")
    before = _CUT if skipped else ""
    after = _CUT if skipped + _LINE_BYTES < len(line) else ""
    return f"{before}{text}{after}"

"""Subprocess that finds the lines matching a regular expression and can be killed.

Python's `re` can take unbounded time and holds the GIL meanwhile. The script is started by path
without site packages, so it may import only the standard library.

Each message on its pipes has a four-byte big-endian length prefix. It reads the expression, then
texts, and answers each text with the start offsets of the matching lines, four bytes each.
"""

import re
import resource
import signal
import struct
import sys

MEMORY_BYTES = 512 * 1024 * 1024
CPU_SECONDS = 10
"""Limit per text. The daemon kills this process earlier, unless it has died itself."""
HITS_MAX = 1000
_SIZE = struct.Struct(">I")


def matching_lines(pattern: re.Pattern[bytes], text: bytes) -> list[int]:
    """Return the start offsets of the lines that match, each line matched on its own."""
    starts: list[int] = []
    at = 0
    while at <= len(text) and len(starts) < HITS_MAX:
        found = pattern.search(text, at)
        if found is None:
            break
        start = text.rfind(b"\n", at, found.start()) + 1 or at
        end = text.find(b"\n", found.start())
        end = len(text) if end < 0 else end
        # A match that spans lines is retried within its first line.
        if start < len(text) and (
            found.end() <= end or pattern.search(text[start:end]) is not None
        ):
            starts.append(start)
        at = end + 1
    return starts


def _read() -> bytes | None:
    header = sys.stdin.buffer.read(_SIZE.size)
    return sys.stdin.buffer.read(_SIZE.unpack(header)[0]) if header else None


def main() -> None:
    """Serve requests until stdin is closed."""
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    pattern = re.compile(_read() or b"", re.MULTILINE)
    while (text := _read()) is not None:
        signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS)
        starts = matching_lines(pattern, text)
        answer = b"".join(map(_SIZE.pack, starts))
        sys.stdout.buffer.write(_SIZE.pack(len(answer)) + answer)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()

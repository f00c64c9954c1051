"""Varied output with secrets, and a plain reference for what its log must be."""

import random
from typing import NamedTuple

PASSWORD = "s3cr3t-Pa55word"
TOKEN = "4f9a1c77e0b2d85a6c31f04b"
KEY = "-----BEGIN KEY-----\nMIIEvQIBADANBgkq\nhkiG9w0BAQEFAASC\n-----END KEY-----"
HOST_TOKEN = "only-on-the-host-7"
HOST_WORD = "backup"
HOST_VARIABLES = {"API_TOKEN": HOST_TOKEN, "PGPASSWORD": HOST_WORD}


class Printed(NamedTuple):
    raw: bytes
    masked: bytes


def _samples(value, rng):
    """Yield ways to print a value, each with what a mask makes of it."""
    data = value.encode()
    yield Printed(data, b"***")
    start = data[: rng.randrange(1, 5)] + b"~"
    yield Printed(start, start)
    if value != HOST_WORD and "\n" not in value:
        yield Printed(data[:5] + b"\x1b[1m" + data[5:], b"***\x1b[1m")
        yield Printed(data * 3, b"***" * 3)


def _filler(rng):
    kind = rng.randrange(6)
    if kind == 0:
        return rng.randbytes(rng.randrange(200)) + b"\n"
    if kind == 1:
        return b"".join(b"%d\n" % (rng.randrange(10**6) + it) for it in range(rng.randrange(300)))
    if kind == 2:
        return b"x" * rng.choice([1, 100, 5000, 70_000])
    if kind == 3:
        return "größe █ 報告 \x1b[32mok\x1b[0m\r\n".encode() * rng.randrange(20)
    return b"payment %d amount %d EUR\n" % (rng.randrange(9999), rng.randrange(99999))


def varied(rng: random.Random, size: int, values=(), texts=()) -> Printed:
    """Return at least `size` bytes, in which the values are masked and the texts may occur."""
    choices = [it for value in values for it in _samples(value, rng)]
    choices += [Printed(it.encode(), it.encode()) for it in texts]
    parts, length = [], 0
    while length < size:
        if choices and rng.random() < 0.3:
            part = Printed(*(b" %b " % it for it in rng.choice(choices)))
        else:
            part = Printed(*[_filler(rng)] * 2)
        parts.append(part)
        length += len(part.raw)
    return Printed(b"".join(it.raw for it in parts), b"".join(it.masked for it in parts))


def stored_text(output: bytes, limit: int, on_limit: str = "truncate") -> bytes:
    """Return the log of one stream as readers show it."""
    if len(output) <= limit:
        return output
    line = min(65_536, limit // 8)
    head = limit - (line if on_limit == "kill" else limit // 2)
    head = output.find(b"\n", head - 1, head + line) + 1 or head + line
    tail = len(output) - (limit - head)
    tail = output.find(b"\n", tail - 1, tail + line) + 1 or tail
    marker = b"[%d bytes of output are left out here]\n" % (tail - head)
    line_end = b"" if output[:head].endswith(b"\n") else b"\n"
    return output[:head] + line_end + marker + output[tail:]

"""Request bodies: bytes, and forms with files (RFC 7578) that are read while they are sent."""

import asyncio
import os
import stat
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from croncord.errors import ConfigError
from croncord.text.os_errors import os_error_text

PIECE_BYTES: Final = 2**18
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "\r": "%0D", "\n": "%0A"})


class _File(NamedTuple):
    path: Path
    stream: BinaryIO
    size: int | None
    """None if it is not known in advance, as for a pipe."""

    async def read(self, done: int) -> bytes:
        """Return the piece after the first `done` bytes; empty at the end."""
        wanted = PIECE_BYTES if self.size is None else min(PIECE_BYTES, self.size - done)
        try:
            piece = await asyncio.to_thread(self.stream.read, wanted)
        except OSError as error:
            raise _unreadable(self.path, error) from error
        if not piece and done < (self.size or 0):
            raise ConfigError(
                f"{self.path} became shorter while it was being sent",
                hint="Try again when no program is writing to it.",
            )
        return piece


class Body(NamedTuple):
    media_type: str
    parts: Sequence[bytes | _File]

    @property
    def size(self) -> int | None:
        sizes = [len(it) if isinstance(it, bytes) else it.size for it in self.parts]
        return None if None in sizes else sum(filter(None, sizes))

    async def pieces(self) -> AsyncGenerator[bytes, None]:
        """Yield pieces that are not empty. Raises ConfigError if a file cannot be read."""
        for part in self.parts:
            if isinstance(part, bytes):
                for start in range(0, len(part), PIECE_BYTES):
                    yield part[start : start + PIECE_BYTES]
            else:
                done = 0
                while piece := await part.read(done):
                    done += len(piece)
                    yield piece


def form_body(fields: Mapping[str, str | Path], files: ExitStack) -> Body:
    """Open the form's files, which `files` closes. Raises ConfigError if one cannot be read."""
    boundary = os.urandom(16).hex()
    parts: list[bytes | _File] = []
    for name, value in fields.items():
        head = f'--{boundary}\r\nContent-Disposition: form-data; name="{name.translate(_ESCAPES)}"'
        if isinstance(value, Path):
            head += f'; filename="{value.name.translate(_ESCAPES)}"'
            head += "\r\nContent-Type: application/octet-stream\r\n\r\n"
            parts += (head.encode(), _opened(value, files), b"\r\n")
        else:
            head += "\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"
            parts.append(f"{head}{value}\r\n".encode())
    parts.append(f"--{boundary}--\r\n".encode())
    return Body(f"multipart/form-data; boundary={boundary}", parts)


def _opened(path: Path, files: ExitStack) -> _File:
    try:
        stream = files.enter_context(path.open("rb", buffering=0))
    except OSError as error:
        raise _unreadable(path, error) from error
    facts = os.fstat(stream.fileno())
    # Files in /proc have content, but no size.
    has_size = stat.S_ISREG(facts.st_mode) and facts.st_size > 0
    return _File(path, stream, facts.st_size if has_size else None)


def _unreadable(path: Path, error: OSError) -> ConfigError:
    return ConfigError(f"{path}: {os_error_text(error)}")

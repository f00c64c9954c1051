"""Subprocess that calls one parser with limits on memory and CPU time.

The arguments are the parser's module and name, and the bytes of memory that it may use. The parser
takes the bytes on stdin, and returns those for stdout.
"""

import gc
import importlib
import os
import resource
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

CPU_SECONDS: Final = 120
COMPLETE: Final = b"\0complete"
"""Ends the output, unless the parser reached a limit or failed."""
PROGRESS: Final = b"\0reading "
_OBJECTS_BETWEEN_COLLECTIONS: Final = 1_000_000


def report_progress(place: str) -> None:
    """Name what the parser reads next, because a limit can end the process at any time."""
    os.write(sys.stderr.fileno(), PROGRESS + place.encode(errors="replace") + b"\0")


def main() -> None:
    gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
    module, name, memory_bytes = sys.argv[1:]
    parser = getattr(importlib.import_module(module), name)
    data = sys.stdin.buffer.read()
    with suppress(OSError):  # some sandboxes forbid it
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")
    used_bytes = int(Path("/proc/self/statm").read_bytes().split()[0]) * resource.getpagesize()
    _lower(resource.RLIMIT_AS, used_bytes + int(memory_bytes))
    _lower(resource.RLIMIT_CPU, CPU_SECONDS)
    _lower(resource.RLIMIT_CORE, 0)
    try:
        sys.stdout.buffer.writelines((parser(data) or b"", COMPLETE))
        sys.stdout.buffer.flush()
    except (MemoryError, SystemError):  # C code reports some failed allocations as SystemError
        os._exit(1)
    os._exit(0)  # without the time to free all objects


def _lower(kind: int, limit: int) -> None:
    inherited, _ = resource.getrlimit(kind)
    if inherited == resource.RLIM_INFINITY or inherited > limit:
        resource.setrlimit(kind, (limit, limit))


if __name__ == "__main__":
    main()

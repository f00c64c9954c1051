"""Keeps the C heap small. These calls exist only in glibc, and do nothing elsewhere."""

import asyncio
import ctypes
from typing import Final

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8
_MAPPED_BYTES: Final = 2 * 1024 * 1024
"""The size of a list that LMDB allocates with `calloc` for each environment, and hardly uses."""
_RETURN_SECONDS: Final = 60.0
_LIBC: Final = ctypes.CDLL(None)


def configure_heap() -> None:
    """Use one heap for all threads, and map large blocks. Call it before the first thread starts.

    glibc gives a thread its own heap, whose end `return_free_memory` does not shrink. Python's
    threads rarely allocate at the same time, so they gain nothing from it.

    By default, glibc stops mapping blocks of a size once it has freed one. On the heap, `calloc`
    writes the whole block, which makes it resident.
    """
    if set_option := getattr(_LIBC, "mallopt", None):
        set_option(_M_ARENA_MAX, 1)
        set_option(_M_MMAP_THRESHOLD, _MAPPED_BYTES)
        set_option(_M_TRIM_THRESHOLD, 2 * _MAPPED_BYTES)  # the ratio that glibc would keep


def return_free_memory() -> None:
    """Give freed memory back to the operating system, which glibc would keep for later."""
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)


async def keep_returning_free_memory() -> None:
    """Return what the start and later bursts of work have freed, until cancelled."""
    while True:
        await asyncio.to_thread(return_free_memory)
        await asyncio.sleep(_RETURN_SECONDS)

"""Keeps the C heap small. These calls exist only in glibc, and do nothing elsewhere."""

import asyncio
import ctypes
from typing import Final

_M_ARENA_MAX: Final = -8
_RETURN_SECONDS: Final = 60.0
_LIBC: Final = ctypes.CDLL(None)


def use_one_arena() -> None:
    """Make all threads allocate from the main heap. Call it before the first thread starts.

    glibc gives a thread its own heap, whose end `return_free_memory` does not shrink. Python's
    threads rarely allocate at the same time, so they gain nothing from it.
    """
    if set_option := getattr(_LIBC, "mallopt", None):
        set_option(_M_ARENA_MAX, 1)


def return_free_memory() -> None:
    """Give freed memory back to the operating system, which glibc would keep for later."""
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)


async def keep_returning_free_memory() -> None:
    """Return what the start and later bursts of work have freed, until cancelled."""
    while True:
        await asyncio.to_thread(return_free_memory)
        await asyncio.sleep(_RETURN_SECONDS)

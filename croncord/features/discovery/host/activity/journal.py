"""Lookups in the index of the systemd journal, whose cost does not grow with the number of records.

`journalctl` would need a process for each lookup, with a command's credentials in its arguments.
"""

import ctypes
import os
from datetime import UTC, datetime
from typing import Final

_LOCAL_ONLY: Final = 1


class Journal:
    """The records that this user can read. All methods raise OSError.

    A match is `FIELD=value`. A record needs one of the given values for each field.
    """

    def __init__(self) -> None:
        self._library = ctypes.CDLL("libsystemd.so.0")
        self._handle = ctypes.c_void_p()
        _checked(self._library.sd_journal_open(ctypes.byref(self._handle), _LOCAL_ONLY))

    def close(self) -> None:
        self._library.sd_journal_close(self._handle)

    def first(self, *matches: str) -> datetime | None:
        return self._find(matches, "seek_head", "next")

    def last(self, *matches: str) -> datetime | None:
        return self._find(matches, "seek_tail", "previous")

    def _find(self, matches: tuple[str, ...], seek: str, step: str) -> datetime | None:
        self._library.sd_journal_flush_matches(self._handle)
        for match in map(os.fsencode, matches):
            self._call("add_match", match, ctypes.c_size_t(len(match)))
        self._call(seek)
        if not self._call(step):
            return None
        microseconds = ctypes.c_uint64()
        self._call("get_realtime_usec", ctypes.byref(microseconds))
        return datetime.fromtimestamp(microseconds.value // 10**6, UTC)

    def _call(self, name: str, *arguments: object) -> int:
        return _checked(self._library[f"sd_journal_{name}"](self._handle, *arguments))


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(-result, os.strerror(-result))
    return result

"""The child process that lists files as a job's user. It starts without site packages.

Each input line is a JSON `[number, JobWatch]`, and each output line `[number, [Listing, ...]]`.
Every request has its own thread, so a mount that hangs stops only the jobs that use it.
"""

# pathlib would normalize paths, which must keep the form of their pattern.
# ruff: noqa: PTH116

import json
import os
import stat
import sys
import threading
import traceback
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any, Final

from croncord.domain.jobs.file_pattern import directory_of, name_matches

ENTRIES_MAX: Final = 100_000
FILES_MAX: Final = 100
"""Files per request, but at least one per query. Their `steady_seconds` pass at the same time."""
_MOST_USEFUL_FIRST: Final = (
    "too_many", "io_error", "denied", "bad_name", "too_small", "too_old", "no_new",
    "other_file", "not_a_file", "missing",
)  # fmt: skip

_File = tuple[int, str, int, int]


class _Scan:
    """One request, which reads each directory once."""

    def __init__(self, watch: dict[str, Any]) -> None:
        self._used = set(map(tuple, watch["used"]))
        self._used_until = tuple(watch["used_until"] or ())
        limits = watch["used_until_in_directories"]
        self._used_until_in = {directory_of(it[1]): tuple(it) for it in limits}
        self._returned = set(map(tuple, watch["returned"]))
        self._directories: dict[str, list[str]] = {}
        self._problems: set[str] = set()

    def listing(self, query: dict[str, Any], limit: int) -> tuple[list[object], str]:
        self._problems = {"missing"}
        is_literal = query["is_literal"] or "*" not in query["path"]
        files: list[_File] = []
        for path in [query["path"]] if is_literal else self._paths(query["path"]):
            with self._noting_errors():
                files += self._file(path, query)
        status = min(self._problems, key=_MOST_USEFUL_FIRST.index)
        return [(*it, os.access(it[1], os.R_OK)) for it in sorted(files)[:limit]], status

    def _file(self, path: str, query: dict[str, Any]) -> Iterator[_File]:
        own = os.lstat(path)
        info = os.stat(path) if stat.S_ISLNK(own.st_mode) else own
        file = max(own.st_ctime_ns, info.st_ctime_ns), path
        if not stat.S_ISREG(info.st_mode):
            self._problems.add("not_a_file")
        elif query["is_new"] and file in self._used:
            self._problems.add("no_new")
        elif query["is_new"] and self._is_too_old(file):
            self._problems.add("too_old")
        elif query["ctime_ns"] not in (None, file[0]):
            self._problems.add("other_file")
        elif path.encode(errors="replace").decode() != path:
            self._problems.add("bad_name")
        elif info.st_size < query["min_bytes"]:
            self._problems.add("too_small")
        else:
            yield *file, info.st_size, info.st_mtime_ns

    def _is_too_old(self, file: tuple[int, str]) -> bool:
        until = max(self._used_until, self._used_until_in.get(directory_of(file[1]), ()))
        return file <= until and file not in self._returned

    def _paths(self, pattern: str) -> list[str]:
        paths, entries = [""], 0
        for part in pattern.split("/")[1:]:
            found: list[str] = []
            for directory in paths:
                names = self._names(directory) if "*" in part else [part]
                entries += len(names)
                if entries > ENTRIES_MAX:
                    self._problems.add("too_many")
                    return []
                found += (f"{directory}/{name}" for name in _matching(names, part))
            paths = found
        return paths

    def _names(self, directory: str) -> list[str]:
        if directory not in self._directories:
            with self._noting_errors(), os.scandir(f"{directory}/") as entries:
                names = (it.name for it in islice(entries, ENTRIES_MAX + 1))
                self._directories[directory] = sorted(names)
        return self._directories.get(directory, [])

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        try:
            yield
        except (FileNotFoundError, NotADirectoryError):
            self._problems.add("missing")
        except PermissionError:
            self._problems.add("denied")
        except OSError:
            self._problems.add("io_error")


def _matching(names: list[str], pattern: str) -> Iterator[str]:
    prefix = pattern.partition("*")[0]
    for index in range(bisect_left(names, prefix), len(names)):
        if not names[index].startswith(prefix):
            return
        if name_matches(pattern, names[index]):
            yield names[index]


def listings(watch: dict[str, Any]) -> list[object]:
    scan = _Scan(watch)
    queries = [query for run in watch["runs"] for query in run["queries"]]
    return [scan.listing(query, max(1, FILES_MAX // len(queries))) for query in queries]


def _answer(line: bytes, output: threading.Lock) -> None:
    number, watch = json.loads(line)
    answer = json.dumps([number, listings(watch)])
    with output:
        sys.stdout.write(f"{answer}\n")
        sys.stdout.flush()


def _exit_on_error(failure: "threading.ExceptHookArgs") -> None:
    """End the process, because an unanswered request would look like a mount that hangs."""
    try:
        traceback.print_exception(failure.exc_value)
    finally:
        os._exit(1)


def main(ids: list[str]) -> None:
    """Answer requests until the input ends. `ids` are the UID, GID and groups to switch to."""
    if ids:
        uid, gid, *groups = map(int, ids)
        os.setgroups(groups)
        os.setgid(gid)
        os.setuid(uid)
    threading.excepthook = _exit_on_error
    output = threading.Lock()
    for line in sys.stdin.buffer:
        threading.Thread(target=_answer, args=(line, output)).start()

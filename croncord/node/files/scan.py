"""The child process that lists files as a job's user. It starts without site packages.

Each input line is a batch, a JSON list of `[number, JobWatch]`, which reads each directory once.
Fields that have their default value are left out. Each output line is a list of
`[number, [Listing, ...]]`. A batch gets more threads while it is not done, so a mount that hangs
stops only the jobs that use it.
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
from collections import deque
from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import islice
from queue import SimpleQueue
from typing import Any, Final

from croncord.domain.jobs.file_pattern import directory_of, name_matches

ENTRIES_MAX: Final = 100_000
FILES_MAX: Final = 100
"""Files per request, but at least one per query. Their `steady_seconds` pass at the same time."""
_STALLED_SECONDS: Final = 0.05
"""An unfinished batch sends its answers and doubles its threads this often."""
_ANSWERS_PER_LINE: Final = 100
"""The daemon limits the length of a line."""
_MOST_USEFUL_FIRST: Final = (
    "too_many", "io_error", "denied", "bad_name", "too_small", "too_old", "no_new",
    "other_file", "not_a_file", "missing",
)  # fmt: skip

_File = tuple[int, str, int, int]


class Directories:
    """The sorted names in each directory, read once for all threads."""

    def __init__(self) -> None:
        self._locks: dict[str, threading.Lock] = {}
        self._read: dict[str, tuple[list[str], str]] = {}

    def names(self, directory: str) -> tuple[list[str], str]:
        """Also return the status of a query that none of them matches."""
        if directory not in self._read:
            with self._locks.setdefault(directory, threading.Lock()):
                if directory not in self._read:
                    self._read[directory] = _read_directory(directory)
        return self._read[directory]


def _read_directory(directory: str) -> tuple[list[str], str]:
    try:
        with os.scandir(f"{directory}/") as entries:
            return sorted(it.name for it in islice(entries, ENTRIES_MAX + 1)), "missing"
    except OSError as error:
        return [], _status_of(error)


def _status_of(error: OSError) -> str:
    if isinstance(error, FileNotFoundError | NotADirectoryError):
        return "missing"
    return "denied" if isinstance(error, PermissionError) else "io_error"


class _UsedFiles:
    """The files that a job's earlier runs have received."""

    def __init__(self, watch: dict[str, Any]) -> None:
        self.newest = set(map(tuple, watch.get("used", ())))
        self._until = tuple(watch.get("used_until", ()))
        limits = watch.get("used_until_in_directories", ())
        self._until_in = {directory_of(it[1]): tuple(it) for it in limits}
        self._returned = set(map(tuple, watch.get("returned", ())))

    def is_too_old(self, file: tuple[int, str]) -> bool:
        until = max(self._until, self._until_in.get(directory_of(file[1]), ()))
        return file <= until and file not in self._returned


class _Scan:
    """The check of one job."""

    def __init__(self, watch: dict[str, Any], directories: Directories) -> None:
        self._watch = watch
        self._directories = directories
        self._problems: set[str] = set()

    @cached_property
    def _used(self) -> _UsedFiles:
        """Built at the first match, because most checks find nothing."""
        return _UsedFiles(self._watch)

    def listing(self, query: dict[str, Any], limit: int) -> tuple[list[object], str]:
        self._problems = {"missing"}
        files: list[_File] = []
        for path in self._candidates(query):
            try:
                files += self._file(path, query)
            except OSError as error:
                self._problems.add(_status_of(error))
        if not files and len(self._problems) == 1:
            return [], "missing"
        status = min(self._problems, key=_MOST_USEFUL_FIRST.index)
        return [(*it, os.access(it[1], os.R_OK)) for it in sorted(files)[:limit]], status

    def _candidates(self, query: dict[str, Any]) -> Iterable[str]:
        """Return the paths that match a query. One without a pattern needs no directory listing."""
        if query.get("is_literal") or "*" not in query["path"]:
            return [query["path"]]
        return self._paths(query["path"])

    def _file(self, path: str, query: dict[str, Any]) -> Iterator[_File]:
        own = os.lstat(path)
        info = os.stat(path) if stat.S_ISLNK(own.st_mode) else own
        file = max(own.st_ctime_ns, info.st_ctime_ns), path
        if not stat.S_ISREG(info.st_mode):
            self._problems.add("not_a_file")
        elif query.get("is_new") and file in self._used.newest:
            self._problems.add("no_new")
        elif query.get("is_new") and self._used.is_too_old(file):
            self._problems.add("too_old")
        elif query.get("ctime_ns") not in (None, file[0]):
            self._problems.add("other_file")
        elif path.encode(errors="replace").decode() != path:
            self._problems.add("bad_name")
        elif info.st_size < query.get("min_bytes", 0):
            self._problems.add("too_small")
        else:
            yield *file, info.st_size, info.st_mtime_ns

    def _paths(self, pattern: str) -> list[str]:
        start = directory_of(pattern.partition("*")[0])
        paths = [start]
        entries = start.count("/")
        for part in pattern[len(start) + 1 :].split("/"):
            found: list[str] = []
            for directory in paths:
                names = self._names(directory) if "*" in part else [part]
                entries += len(names)
                if entries > ENTRIES_MAX:
                    self._problems.add("too_many")
                    return []
                found += [f"{directory}/{name}" for name in _matching(names, part)]
            paths = found
        return paths

    def _names(self, directory: str) -> list[str]:
        names, status = self._directories.names(directory)
        self._problems.add(status)
        return names


def _matching(names: list[str], pattern: str) -> Iterator[str]:
    prefix = pattern.partition("*")[0]
    for index in range(bisect_left(names, prefix), len(names)):
        if not names[index].startswith(prefix):
            return
        if name_matches(pattern, names[index]):
            yield names[index]


def listings(watch: dict[str, Any], directories: Directories) -> list[object]:
    scan = _Scan(watch, directories)
    queries = [query for run in watch["runs"] for query in run["queries"]]
    return [scan.listing(query, max(1, FILES_MAX // len(queries))) for query in queries]


class _Batch:
    def __init__(self, line: bytes, output: threading.Lock) -> None:
        self._requests = deque(json.loads(line))
        self._unsent = len(self._requests)
        self._output = output
        self._directories = Directories()
        self._answers: SimpleQueue[object] = SimpleQueue()
        self._has_idle_thread = threading.Event()

    def answer(self) -> None:
        threads = 1
        while self._requests:
            for _ in range(min(threads, len(self._requests))):
                threading.Thread(target=self._work).start()
            threads *= 2
            self._has_idle_thread.wait(_STALLED_SECONDS)
            self._send([])
        while self._unsent:
            self._send([self._answers.get()])

    def _work(self) -> None:
        while True:
            try:
                number, watch = self._requests.popleft()
            except IndexError:
                self._has_idle_thread.set()
                return
            self._answers.put((number, listings(watch, self._directories)))

    def _send(self, answers: list[object]) -> None:
        """Send these answers and all others that are ready."""
        answers += [self._answers.get() for _ in range(self._answers.qsize())]
        self._unsent -= len(answers)
        for start in range(0, len(answers), _ANSWERS_PER_LINE):
            line = json.dumps(answers[start : start + _ANSWERS_PER_LINE])
            with self._output:
                sys.stdout.write(f"{line}\n")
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
        threading.Thread(target=_Batch(line, output).answer).start()

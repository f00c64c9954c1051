"""Finds and kills all processes of a run: SIGTERM, grace period, SIGKILL, survivor check.

Several methods are combined, because none is complete on its own:

- The run's cgroup, if the node may create one. Only root can leave it, and it is killed atomically.
- The process tree below the shim. As a child subreaper, the shim inherits every orphan, regardless
  of sessions, process groups and double forks.
- The run ID and attempt in a process's environment. This finds processes elsewhere, for example
  after the shim itself was killed.
- The session of the script's first process, while that process is alive.

If `/proc` is mounted with `hidepid`, another user's processes appear in the kernel's lists of
children and cgroup members but cannot be inspected. They count as alive. A failed search is
reported as such, never as "no survivors".

Imported by the shim: standard library only.
"""

# No pathlib: every shim loads this module, and pathlib costs memory.
# ruff: noqa: PTH110, PTH123, PTH208

import contextlib
import functools
import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from croncord.node.shim.cgroup import Cgroup

_NO_PID = float("inf")
_HAS_PIDFD: Final = hasattr(os, "pidfd_open") and hasattr(signal, "pidfd_send_signal")
"""Whether Python was built with these calls. The kernel may still reject them; see `send`."""

KILL_SECONDS: Final = 5.0
"""How long SIGKILL is repeated before the remaining processes are reported as survivors."""

_STAT_BYTES = 4096
_STOP_ROUNDS = 20
_DEAD = frozenset("ZXx")
_HIDDEN = "?"
_POLL_SECONDS = 0.05


class Process(NamedTuple):
    """An entry of the process table."""

    pid: int
    parent: int
    group: int
    session: int
    state: str
    started: int
    """Start time in clock ticks since boot. Together with the PID, it identifies a process."""
    threads: int = 1

    @property
    def is_stopped(self) -> bool:
        """Whether a signal stopped it."""
        return self.state == "T"

    @property
    def is_alive(self) -> bool:
        """Whether any thread is left. `state` is that of the main thread, which can exit first."""
        return self.state not in _DEAD or self.threads > 1


@functools.cache
def boot_id() -> str:
    """Return the kernel's boot ID."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()


def look(pid: int) -> Process | None:
    """Return the process with this PID; None if it does not exist or is hidden."""
    try:
        descriptor = os.open(f"/proc/{pid}/stat", os.O_RDONLY)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    try:
        line = os.read(descriptor, _STAT_BYTES)
    except ProcessLookupError:
        return None
    finally:
        os.close(descriptor)
    # The name in parentheses may itself contain spaces and parentheses.
    fields = line[line.rindex(b")") + 2 :].split()
    return Process(
        pid,
        parent=int(fields[1]),
        group=int(fields[2]),
        session=int(fields[3]),
        state=fields[0].decode(),
        started=int(fields[19]),
        threads=int(fields[17]),
    )


def look_at_own(pid: int) -> Process | None:
    """Like `look`, but return a placeholder for a run's process that `hidepid` hides."""
    process = look(pid)
    if process is None and _exists(pid):
        return Process(pid, parent=0, group=0, session=0, state=_HIDDEN, started=0)
    return process


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def is_running(pid: int, started: int) -> bool:
    """Check whether the process with this PID and start time is still alive."""
    process = look(pid)
    return process is not None and process.started == started and process.is_alive


def process_table() -> dict[int, Process]:
    """Return all visible processes by PID."""
    found = (look(int(name)) for name in os.listdir("/proc") if name.isdigit())
    return {process.pid: process for process in found if process is not None}


def below(roots: Iterable[int]) -> Iterator[Process]:
    """Yield the live descendants of `roots`, each before its children are listed.

    A caller that stops each process as it is yielded therefore misses no children.
    """
    children_of = _children_lookup()
    seen = set(roots)
    # List the roots again at the end: they inherit the children of processes that exit meanwhile.
    todo = [*seen, *seen]
    while todo:
        for pid in children_of(todo.pop()):
            process = None if pid in seen else look_at_own(pid)
            if process is not None:
                seen.add(pid)
                todo.append(pid)
                if process.is_alive:
                    yield process


def _children_lookup() -> Callable[[int], list[int]]:
    """Return a function that lists a process's children, live if the kernel supports that."""
    if _has_lists_of_children():
        return _listed_children
    parents: dict[int, list[int]] = {}
    for process in process_table().values():
        parents.setdefault(process.parent, []).append(process.pid)
    return lambda pid: parents.get(pid, [])


def _has_lists_of_children() -> bool:
    return os.path.exists(f"/proc/self/task/{os.getpid()}/children")


def blind_spot() -> str:
    """Describe the descendants that cannot be detected; empty if all can."""
    if _has_lists_of_children() or look(1) is not None:
        return ""
    return (
        "this host hides other users' processes, so processes that the script started as another user may still be "
        "running"
    )


def _listed_children(pid: int) -> list[int]:
    found: list[int] = []
    with contextlib.suppress(OSError):  # it has exited and its children were reparented
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children", "rb") as file:
                found += [int(child) for child in file.read().split()]
    return found


def carries(pid: int, marks: frozenset[bytes]) -> bool:
    """Check whether the process started with all these `NAME=value` environment entries."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            return marks <= set(file.read().split(b"\0"))
    except OSError:  # gone or another user's, so not ours
        return False


def marks_of(run_id: str, attempt: int) -> frozenset[bytes]:
    """Return the environment entries that mark an attempt's processes, unless cleared."""
    return frozenset((f"CRONCORD_RUN_ID={run_id}".encode(), f"CRONCORD_ATTEMPT={attempt}".encode()))


def find_processes(
    marks: frozenset[bytes],
    *,
    roots: Iterable[int] = (),
    main: tuple[int, int] | None = None,
    group: Cgroup | None = None,
) -> Iterator[Process]:
    """Yield a run's live processes, found by cgroup, ancestry, environment and session.

    `main` is the PID and start time of the script's first process. Its session counts only while it
    is alive, because the ID may be reused afterwards. The caller, its ancestors and `roots` are
    never included. As in `below`, a process comes before its children.
    """
    seen = {*roots, *_ancestry_of(os.getpid())}
    if group is not None:
        for pid in group.pids():
            process = None if pid in seen else look_at_own(pid)
            if process is not None and process.is_alive:
                seen.add(pid)
                yield process
    for process in below(roots):
        if process.pid not in seen:
            seen.add(process.pid)
            yield process
    leader = main[0] if main is not None and is_running(*main) else 0
    for process in process_table().values():
        if process.pid in seen or not process.is_alive:
            continue
        is_in_session = leader != 0 and leader in (process.session, process.group)
        if not is_in_session and not carries(process.pid, marks):
            continue
        seen.add(process.pid)
        yield process
        for child in below([process.pid]):
            if child.pid not in seen:
                seen.add(child.pid)
                yield child


def _ancestry_of(pid: int) -> set[int]:
    """Return the process and its ancestors."""
    line: set[int] = set()
    process = look(pid)
    while process is not None and process.pid not in line:
        line.add(process.pid)
        process = look(process.parent)
    return line


def send(process: Process, signum: int) -> None:
    """Signal a process that was just seen; do nothing if it is gone.

    A pidfd rules out PID reuse. Where pidfds fail (ENOSYS before Linux 5.3, EPERM from a
    container's filter, EMFILE), it checks the start time and then calls `kill`.
    """
    # Already gone, or not permitted: any remaining process is reported as a survivor.
    with contextlib.suppress(OSError):
        if not _send_by_pidfd(process, signum) and not _is_replaced(process):
            os.kill(process.pid, signum)


def _send_by_pidfd(process: Process, signum: int) -> bool:
    """Return True if the signal was sent or the process is gone, False if pidfds fail."""
    if not _HAS_PIDFD:
        return False
    try:
        handle = os.pidfd_open(process.pid)
        try:
            if _start_tick(process.pid) == process.started:
                signal.pidfd_send_signal(handle, signum)
        finally:
            os.close(handle)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return True


def _is_replaced(process: Process) -> bool:
    try:
        return _start_tick(process.pid) != process.started
    except OSError:  # out of descriptors; without the signal it might stay stopped forever
        return False


def _start_tick(pid: int) -> int:
    process = look(pid)
    return process.started if process else 0  # a hidden process has none


def _newest_pid() -> float:
    """Return the PID that the kernel assigned last, if it tells."""
    try:
        with open("/proc/sys/kernel/ns_last_pid", "rb") as file:
            return int(file.read())
    except (OSError, ValueError):
        return _NO_PID


def _signal_group(group: int, signum: int) -> None:
    """Signal a whole process group atomically, except the caller's.

    A fork in progress when its group is signalled restarts and receives the signal (kernel/fork.c,
    copy_process), so a constantly forking group cannot escape. A process group never spans
    sessions, and a run creates all of its own sessions.
    """
    if group > 1 and group != os.getpgrp():
        with contextlib.suppress(OSError):  # gone, or not ours to signal
            os.killpg(group, signum)


class KillSequence:
    """Kills a run in steps, so that the caller can keep reading its logs in between.

    `find` yields the run's live processes, and `group` is its cgroup, if any. `first` returns the
    PID of the script's first process, or 0 once it has been reaped; its process group is killed
    even if the search fails. A search is not atomic, so a subreaper also passes `has_children`,
    its last result of `wait`. Times are from `time.monotonic`.
    """

    def __init__(
        self,
        find: Callable[[], Iterator[Process]],
        grace_seconds: float,
        group: Cgroup | None = None,
        first: Callable[[], int] = int,
        has_children: Callable[[], bool] = bool,
    ) -> None:
        self._find = find
        self._group = group
        self._first = first
        self._has_children = has_children
        self._kill_at = time.monotonic() + grace_seconds
        self._give_up_at = self._kill_at + KILL_SECONDS
        self.survivors: tuple[int, ...] = ()
        """PIDs that were still alive when it gave up."""
        self.unseen = ""
        """Why it is unknown whether any process survived; empty if that is known."""
        self.asked = 0
        """The number of processes that received SIGTERM."""
        self.is_over = False
        self.next_step_at = 0.0
        self._terminate()

    def hasten(self, grace_seconds: float) -> None:
        """Shorten the grace period."""
        self._kill_at = min(self._kill_at, time.monotonic() + grace_seconds)
        self._give_up_at = self._kill_at + KILL_SECONDS
        self.next_step_at = 0.0

    def step(self) -> None:
        """Advance the kill. Call it again at `next_step_at` until `is_over`."""
        begun = time.monotonic()
        left = list(self._search())
        is_done = not left and not self.unseen and not self._has_children()
        if not is_done and begun >= self._kill_at:
            self._force()
        if is_done:
            self.unseen = "" if self._group is not None else blind_spot()
            self.is_over = True
        elif begun >= self._give_up_at:
            self.survivors = tuple(sorted(process.pid for process in left))
            if not left and not self.unseen:
                self.unseen = "a process of the script is still running but could not be identified"
            self.is_over = True
        # Searching is expensive on a host with very many processes: limit it to a tenth of the
        # time.
        pause = max(_POLL_SECONDS, 10 * (time.monotonic() - begun))
        self.next_step_at = time.monotonic() + pause
        if begun < self._kill_at:
            self.next_step_at = min(self.next_step_at, self._kill_at)

    def _search(self) -> Iterator[Process]:
        self.unseen = ""
        try:
            yield from self._find()
        except OSError as error:
            self.unseen = f"could not list the script's processes: {error.strerror}"

    def _terminate(self) -> None:
        # A second search finds processes forked during the first. What a process starts after its
        # own SIGTERM gets none, because that is the script's cleanup.
        asked: set[tuple[int, int]] = set()
        cleanup_above: dict[int, float] = {}  # by parent: the PID above which its cleanup begins
        for is_second in (False, True):
            for process in list(self._search()):
                if (process.pid, process.started) in asked:
                    continue
                if is_second and process.pid > cleanup_above.get(process.parent, _NO_PID):
                    cleanup_above[process.pid] = 0
                else:
                    cleanup_above[process.pid] = _newest_pid()
                    asked.add((process.pid, process.started))
                    send(process, signal.SIGTERM)
                    send(process, signal.SIGCONT)
        self.asked = len(asked)
        has_grace = time.monotonic() < self._kill_at
        if (
            self.unseen and not asked and has_grace
        ):  # the search failed, but the process group is known
            _signal_group(self._first(), signal.SIGTERM)
            _signal_group(self._first(), signal.SIGCONT)

    def _force(self) -> None:
        if self._group is not None:
            self._group.kill()
        if self.unseen and (first := self._first()):
            with contextlib.suppress(OSError):
                os.killpg(first, signal.SIGKILL)
        # Stopped processes cannot fork. Stop each one as soon as it is found, because one that
        # keeps forking and exiting would be gone by the end of the search.
        stopped: dict[tuple[int, int], Process] = {}
        for _ in range(_STOP_ROUNDS):
            known = len(stopped)
            for process in self._search():
                if (process.pid, process.started) not in stopped:
                    _signal_group(process.group, signal.SIGSTOP)
                    send(process, signal.SIGSTOP)
                    stopped[process.pid, process.started] = process
            if len(stopped) == known:
                break
        for process in stopped.values():
            send(process, signal.SIGKILL)
        # A member of a stopped group that no search found got no SIGKILL and must not stay stopped.
        for group in {process.group for process in stopped.values()}:
            _signal_group(group, signal.SIGCONT)

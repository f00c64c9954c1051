"""Fast path for starting a script that needs no setup between fork and exec.

`posix_spawn` shares the shim's memory with the child until exec. A fork copies the page tables and
every page that either process writes, which doubles the cost of a shim. `posix_spawn` cannot switch
users, so the script of another user starts through the compiled program, which can.

The shim imports this module, so it uses only the standard library.
"""

import contextlib
import ctypes
import os
import select
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from croncord.node.shim.cgroup import Cgroup
from croncord.node.shim.order import Order

IGNORED: Final = (
    signal.SIGTERM,
    signal.SIGINT,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGPIPE,
    signal.SIGXFSZ,
)
"""Signals that the zygote and shim ignore. They must be reset for the script, because exec keeps
them ignored."""
FALLBACK_NOTE: Final = "the script ran in "
OOM_SCORE_STEP: Final = 900
"""Added to a script's `oom_score_adj`, so that the kernel kills it before the daemon or a shim.
The systemd unit lowers the daemon's by as much, which leaves scripts at 0, as under cron."""

_OOM_SCORE = "/proc/self/oom_score_adj"
_OOM_SCORE_MAX = 1000
_OWN_UMASK = 0o077
_STATUS_PIPE = 3
_VARIABLE_PREFIX = "SCRIPT_"
_PR_SET_CHILD_SUBREAPER = 36
_prctl = ctypes.CDLL(None, use_errno=True).prctl


class SpawnError(Exception):
    """The script failed to start at the given `stage`. See `croncord.node.shim.launch`."""

    def __init__(self, stage: str, error: OSError | ValueError) -> None:
        super().__init__(str(error))
        self.stage = stage
        self.number = (error.errno or 0) if isinstance(error, OSError) else 0


class NeedsFork(Exception):
    """The script was not started. A fork tries again, and reports the cause."""


def can_spawn(order: Order) -> bool:
    return is_plain(order) and (order["uid"] is None or bool(order.get("switch_program")))


def is_plain(order: Order) -> bool:
    """Check whether the script can inherit everything that the launch spec requires, but its user."""
    return (
        "run_like" not in order
        and order["nice"] == 0
        and order["ionice"] == "none"
        and order["open_files"] is None
        and order["processes"] is None
        and order["memory_bytes"] is None
        and order["cpu_percent"] is None
    )


WAIT_SECONDS_MAX: Final = 2.5
"""Shims are created at most two seconds early, so a longer wait indicates a clock mismatch."""


def boottime() -> float:
    """Return seconds since boot, including suspend. Run durations use this clock.

    Time during which the host is suspended therefore counts toward a run's timeout.
    """
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def close_from(first: int) -> None:
    """Close all file descriptors from `first` upward.

    Without `close_range` (Linux 5.9), Python closes each number in turn. The range therefore ends
    at the highest open descriptor, since some containers set the open file limit to a billion.
    """
    os.closerange(first, max(map(int, os.listdir("/proc/self/fd"))) + 1)  # noqa: PTH208  no pathlib in a shim


def set_subreaper(*, is_enabled: bool) -> None:
    """Choose whether this process inherits the orphans among its descendants."""
    _prctl(_PR_SET_CHILD_SUBREAPER, int(is_enabled), 0, 0, 0)


@contextlib.contextmanager
def script_oom_score() -> Iterator[None]:
    """Give the processes that are started inside the OOM score of a script."""
    added = _add_oom_score(OOM_SCORE_STEP)
    try:
        yield
    finally:
        _add_oom_score(-added)


def _add_oom_score(step: int) -> int:
    """Return how much was added."""
    try:
        file = os.open(_OOM_SCORE, os.O_RDWR)
        try:
            own = int(os.read(file, 16))
            step = min(step, _OOM_SCORE_MAX - own)
            os.write(file, b"%d" % (own + step))
        finally:
            os.close(file)
    except OSError:  # some sandboxes forbid it
        return 0
    return step


def discard_output(pipe: int) -> None:
    """Leave a process that reads the pipe to its end, so that no writer gets SIGPIPE.

    Raises OSError.
    """
    os.set_blocking(pipe, True)
    if os.fork():
        return
    try:
        os.chdir("/")
        null_device = os.open(os.devnull, os.O_WRONLY)
        for wanted, file in enumerate((pipe, null_device, null_device)):
            os.dup2(file, wanted)
        close_from(3)
        with contextlib.suppress(OSError):  # it may stay for months, and is smaller than Python
            os.execve("/bin/cat", ["cat"], {})  # noqa: S606
        while os.read(0, 65_536):
            pass
    finally:
        os._exit(0)


class Started(NamedTuple):
    """A started script."""

    pid: int
    note: str
    """Message for the user, normally empty."""
    at: float
    """Start time on the `boottime` clock."""
    from_host: dict[str, str] | None = None
    """The variables that PAM has added."""


def spawn(order: Order, group: Cgroup | None, out: int, err: int) -> Started:
    """Start the script at its start time. Requires `can_spawn`. Raises SpawnError, NeedsFork.

    The script inherits the working directory, umask and cgroup, so this process switches to them
    temporarily. It may already be in the cgroup.
    """
    must_leave_group = group is not None and not group.is_inside
    stage = "group"
    note = ""
    own = os.open(".", os.O_RDONLY | os.O_DIRECTORY)
    try:
        if group is not None:
            group.join()
        wait_for_start_time(order)
        os.umask(order["umask"])
        if order["uid"] is not None:
            return _spawn_as_user(order, out, err)
        stage = "directory"
        note = enter(order)
        stage = "script"
        os.close(os.open(order["script"], os.O_RDONLY))
        stage = "interpreter"
        pid = _posix_spawn(order["argv"], order["environment"], {1: out, 2: err})
        at = boottime()
    except (OSError, ValueError) as error:  # e.g. a value with a NUL byte
        raise SpawnError(stage, error) from error
    finally:
        if group is not None and must_leave_group:
            group.leave()
        os.umask(_OWN_UMASK)
        os.fchdir(own)
        os.close(own)
    return Started(pid, note, at)


def _posix_spawn(argv: Sequence[str], variables: Mapping[str, str], files: dict[int, int]) -> int:
    return os.posix_spawn(
        argv[0],
        [*argv],
        variables,
        file_actions=(
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
            *((os.POSIX_SPAWN_DUP2, file, number) for number, file in files.items()),
        ),
        setsid=True,
        setsigmask=(),
        setsigdef=IGNORED,
    )


def _spawn_as_user(order: Order, out: int, err: int) -> Started:
    """Use `switch_user` in `compiled/zygote.c`. Raises NeedsFork, OSError.

    Just before its exec, it reports the error number of the home directory. Any other report means
    that the script has not started.
    """
    places = (order["directory"], order["script"])
    argv = (order["switch_program"], "--switch-user", user_argument(order), *places, *order["argv"])
    variables = {_VARIABLE_PREFIX + name: it for name, it in order["environment"].items()}
    status, childs_end = os.pipe()
    try:
        try:
            pid = _posix_spawn(argv, variables, {1: out, 2: err, _STATUS_PIPE: childs_end})
        except (OSError, ValueError) as error:
            raise NeedsFork from error
        finally:
            os.close(childs_end)
        report = b""
        while part := os.read(status, 16):
            report += part
    finally:
        os.close(status)
    if not report.isdigit():
        os.waitpid(pid, 0)
        raise NeedsFork
    return Started(pid, fallback_note(order, int(report)) if int(report) else "", boottime())


def user_argument(order: Order) -> str:
    """Return the input of `parse_user` in `compiled/zygote.c`."""
    ids = (-1, -1) if order["uid"] is None else (order["uid"], order["gid"], *order["groups"])
    return " ".join(map(str, ("own" if order["directory_is_wanted"] else "home", *ids)))


def wait_for_start_time(order: Order) -> None:
    """Wait until the script may start.

    Join the cgroup before calling this, because joining can take 20 ms or more.
    """
    # time.sleep fails under libfaketime, which users run to test jobs on other dates.
    wait_seconds = order["not_before"] - time.monotonic()
    select.select((), (), (), min(WAIT_SECONDS_MAX, max(0.0, wait_seconds)))


def enter(order: Order) -> str:
    """Enter the working directory. Returns a note if the fallback was used. Raises OSError."""
    try:
        os.chdir(order["directory"])
    except OSError as error:
        if order["directory_is_wanted"]:
            raise
        os.chdir(fallback_directory(order))
        return fallback_note(order, error.errno or 0)
    return ""


def fallback_note(order: Order, error_number: int) -> str:
    message = (
        f"cannot change to the home directory {order['directory']} ({os.strerror(error_number)}); "
    )
    return message + FALLBACK_NOTE + fallback_directory(order)


def fallback_directory(order: Order) -> str:
    return order.get("fallback_directory", "/")

"""The daemon process: its open file limit, its resource metrics and its place in a container."""

import logging
import os
import resource
from collections.abc import Iterable
from typing import Final

import psutil

from croncord.domain.health import HealthCheck
from croncord.metrics import Family, counter, gauge

log = logging.getLogger(__name__)

_OWN_FILES: Final = 768
_FILES_PER_NODE: Final = 4
_OPEN_FILES: Final = resource.getrlimit(resource.RLIMIT_NOFILE)
"""The soft and hard limits at process start."""
_INIT_PROGRAMS = ("docker-init", "podman-init", "catatonit", "tini", "tini-static", "dumb-init")


def is_main_process_of_container() -> bool:
    """Check whether process 1 exits with this process, which kills all others."""
    if os.getppid() != 1:
        return False
    try:
        init = psutil.Process(1)
        if init.name() not in _INIT_PROGRAMS and "serve" not in init.cmdline():
            return False
        # An init also adopts daemons that its main process has started.
        return min(init.children(), key=psutil.Process.create_time).pid == os.getpid()
    except psutil.Error:  # hidden, so it belongs to another user and is not a container's init
        return False


def raise_open_files() -> None:
    """Raise the soft open file limit to the hard limit, since each connection needs a file.

    Without permission to raise it, the node keeps its current limit and logs it.
    """
    soft, hard = _OPEN_FILES
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (OSError, ValueError) as error:  # Python reports EPERM as a ValueError
        log.warning("cannot raise the open file limit above %d: %s", soft, error)


def open_file_checks(node_count: int) -> Iterable[HealthCheck]:
    """Warn if this member could not serve all workers, each with a connection and a running job."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = _OWN_FILES + _FILES_PER_NODE * node_count
    if 0 <= limit < needed:
        yield HealthCheck(
            "open files",
            "warning",
            f"the open file limit is {limit}, but a member of this cluster can need {needed}",
            "Raise the hard limit, with LimitNOFILE in the systemd unit or --ulimit nofile for a container, and restart the node.",
        )


def restore_open_files(pid: int) -> None:
    """Restore the original limit for a child, because select(2) fails above 1,024 descriptors."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limits == _OPEN_FILES:
        return
    try:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, _OPEN_FILES)
    except (OSError, ValueError) as error:
        log.warning(
            "cannot lower the open file limit for scripts, so they inherit the daemon's limit of %d: %s",
            limits[0],
            error,
        )


class OwnProcess:
    """Standard Prometheus process metrics for the daemon, excluding its scripts."""

    def __init__(self) -> None:
        self._process = psutil.Process()

    def metric_families(self) -> Iterable[Family]:
        with self._process.oneshot():
            spent = self._process.cpu_times()
            memory = self._process.memory_info()
            began = self._process.create_time()
            threads = self._process.num_threads()
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        return (
            counter(
                "process_cpu_seconds_total",
                "Total user and system CPU time of this process in seconds",
                [({}, spent.user + spent.system)],
            ),
            gauge("process_resident_memory_bytes", "Resident memory size in bytes", memory.rss),
            gauge("process_open_fds", "Number of open file descriptors", self._process.num_fds()),
            gauge("process_max_fds", "Maximum number of open file descriptors", descriptors),
            gauge("process_threads", "Number of threads in this process", threads),
            gauge(
                "process_start_time_seconds",
                "Start time of this process in seconds since the Unix epoch",
                began,
            ),
        )

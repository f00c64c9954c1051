"""The launch spec ("order") that the daemon writes for an attempt's shim, as JSON.

The shim imports this module, so it uses only the standard library.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NotRequired, TypedDict, cast

from croncord.node.shim import rundir
from croncord.text.credentials import Search

_LINE_BYTES_MAX: Final = 64 * 1024


class _CommonFields(TypedDict):
    """The fields that are the same for every executor. A limit of None means no limit."""

    run_id: str
    attempt: int
    job_id: str
    is_local: bool
    """A stored order can lack it and `job_id`."""
    prepared_ms: int
    not_before: float
    """Seconds on the host's monotonic clock."""
    timeout_seconds: int | None
    kill_grace_seconds: int
    log_bytes: int
    on_limit: Literal["truncate", "kill"]
    memory_bytes: int | None
    processes: int | None
    files_bytes: int | None
    has_secrets: bool
    credentials: Sequence[tuple[str, Search]]
    """The recognized credentials to mask. A stored order can lack it."""
    external_secrets: Sequence[str]
    """Names of the secret variables that outputs must not contain."""
    log_texts: Mapping[str, Sequence[str]]
    """The texts to search the log for, under `failure` and `warning`. A stored order can lack it."""


class ShellTest(TypedDict):
    """Arguments for a container that tests /bin/sh, and for the job's container if that fails."""

    arguments: list[str]
    fallback: list[str]


class ContainerPaths(TypedDict):
    """The paths inside a container that `check_paths` checks."""

    volumes: list[str]
    own_mounts: list[str]
    working_directory: str


class Reclaim(TypedDict):
    """The helper container that gives a run's files to a runtime's user other than root."""

    options: list[str]
    arguments: list[str]


class ContainerSpec(TypedDict):
    runtime: dict[str, Any]
    """The fields of `Runtime`."""
    name: str
    identity: list[str]
    image: str
    pull: str
    arguments: list[str]
    entrypoint_arguments: list[str] | None
    """What follows the image's ENTRYPOINT; empty for its CMD. None if `argv` replaces both."""
    shell_test: ShellTest | None
    is_limited_user: bool
    paths: ContainerPaths
    groups: list[int]
    piped: list[str]
    named_volumes: list[str]
    writable: list[str]
    reclaim: NotRequired[Reclaim | None]
    """None if Podman runs on the node as its user. A stored order can lack it."""


class Order(_CommonFields, total=False):
    """A launch spec. A container job has `container` instead of the fields that follow it."""

    argv: list[str]
    environment: dict[str, str]
    """The complete environment."""
    files: str | None
    """The artifacts directory."""
    uid: int | None
    """None keeps the daemon's user and groups. For a container, it is the runtime's user."""
    user: str
    directory: str
    """For a container, this and `user` are empty if the image decides."""

    container: ContainerSpec

    gid: int
    groups: list[int]
    script: str
    """The script's path."""
    script_sha256: str
    directory_is_wanted: bool
    """False for the home directory, which may be missing."""
    fallback_directory: str
    """Used if the home directory is missing. Only with `run_like`."""
    run_like: str
    """If it is present, the host's variables are added to `environment`."""
    switch_program: str
    """The compiled program with which a Python shim can switch users without a fork, if any."""
    umask: int
    nice: int
    ionice: str
    open_files: int | None
    cpu_percent: int | None
    group: dict[str, str] | None
    """The directories of the run's `Cgroup`."""
    oom_kills: int
    """`NodeMemory.oom_kills` before the start. A stored order can lack it."""


def read_order(directory: str) -> Order:
    """Return the launch spec in a run directory; it is empty if the file is missing or incomplete.

    An attempt that ended without a shim has only `run_id`, `attempt` and `prepared_ms`.
    """
    return cast("Order", rundir.read_json(directory, rundir.ORDER) or {})


def node_of(order: Order) -> str:
    return order["environment"].get("CRONCORD_NODE", "")


def head_bytes(order: Order) -> int:
    """Return how much of a log is written as it arrives, before the head waits for a line's end."""
    if order["on_limit"] == "kill":
        return order["log_bytes"] - line_bytes(order)
    return order["log_bytes"] - order["log_bytes"] // 2


def line_bytes(order: Order) -> int:
    """Return how far each side of a cut moves so that it does not split a line."""
    return min(_LINE_BYTES_MAX, order["log_bytes"] // 8)

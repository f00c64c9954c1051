"""Writes an attempt's directory: the script and the launch spec ("order") for its shim."""

# No pathlib on the start path: it takes longer than the file operations themselves.
# ruff: noqa: PTH101, PTH102, PTH104

import contextlib
import errno
import json
import os
import posixpath
import resource
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from croncord.node.process.cgroup_root import NO_GROUPS, CgroupRoot
from croncord.node.process.job_home import JobHome
from croncord.node.process.job_users import FALLBACK_SHELL, Account, JobUsers, can_enter, permits
from croncord.node.process.script import prepare_script
from croncord.node.process.temp_dirs import SHARED_MEMORY, usable_temp_dirs
from croncord.node.shim import rundir
from croncord.node.shim.cgroup import CPU, MEMBERS, MEMORY, PROCESSES
from croncord.node.shim.order import Order, read_order
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.log_frames import END, encode_frame
from croncord.protocol.ports import LaunchRequest, LogKey

_CRONS_DIRECTORY: Final = Path("/var/spool/cron")
_RUN_SERVICE: Final = {
    "CRONCORD_PYTHON": sys.executable,
    "CRONCORD_RUN_SERVICE": str(Path(__file__).parents[1] / "host/systemd_service.py"),
}


PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LANG = "C.UTF-8"
UNBUFFERED: Final = "PYTHONUNBUFFERED"
"""Makes Python scripts print immediately instead of buffering until they exit."""

_DRAFT_PREFIX = ".new-"
_NICE_CEILING = 20
"""The limit RLIMIT_NICE counts down from this value."""


def directory_name(key: LogKey) -> str:
    """Return the name of an attempt's directory."""
    return f"{key.run_id}.{key.attempt}"


def key_of(name: str) -> LogKey | None:
    """Parse an attempt's directory name; None for any other name."""
    run_id, _, attempt = name.rpartition(".")
    if not run_id or run_id.startswith(".") or not attempt.isdigit():
        return None
    return LogKey(run_id, int(attempt))


class _Homes(NamedTuple):
    """Temporary directories for a user who cannot access the data directory; otherwise empty."""

    script: str = ""
    files: str = ""
    """Separate from the script's directory, since chown is unsafe where the user can rename
    files."""


class Draft(NamedTuple):
    """An attempt's directory and launch spec before `write` creates them."""

    directory: str
    order: Order
    request: LaunchRequest
    account: Account
    script: bytes
    homes: _Homes = _Homes()


def draw_up(
    runs: Path,
    request: LaunchRequest,
    prepared_ms: int,
    job_home: JobHome,
    users: JobUsers,
    *,
    groups: CgroupRoot = NO_GROUPS,
) -> Draft:
    """Build the launch spec, so that a shim can be requested before it is written.

    Blocks. Raises StartRefused if this host cannot run the script, or OSError.
    """
    if request.cpu_percent is not None and not groups.holds_cpu:
        raise StartRefused(f"cannot enforce limits.cpu_percent on this node: {groups.lacking}")
    if request.run_like and not users.allows_others:
        raise StartRefused(
            "the job has `run_like`, which needs a host that allows other users; "
            "run `croncord service --run-as root` here"
        )
    account = users.account(request.user, needs_own_user=request.needs_own_user)
    if account.is_other and not users.allows_others:
        _check_nice(request.nice, account)
    account = account._replace(home=job_home.prepare(account.home, account.uid, account.gid))
    prepared = prepare_script(request)
    name = directory_name(request.key)
    directory = f"{runs}/{name}"
    homes = _homes(runs, directory, account, request)
    script = f"{homes.script or directory}/{rundir.SCRIPT}"
    files = {it: f"{homes.files or directory}/{path}" for it, path in named_files(request).items()}
    environment = _environment(request, account) | files
    if b"CRONCORD_RUN_SERVICE" in prepared.content:
        environment |= _RUN_SERVICE
    home = environment["HOME"]
    order: Order = common_fields(request, prepared_ms) | {
        "argv": list(prepared.arguments(script)),
        "script": script,
        "script_sha256": prepared.sha256,
        "environment": environment,
        "directory": _working_directory(request.working_directory, home),
        "directory_is_wanted": bool(request.working_directory),
        "user": account.name,
        "uid": account.uid if account.is_other else None,
        "gid": account.gid,
        "groups": list(account.groups),
        "open_files": request.open_files,
        "umask": request.umask,
        "nice": request.nice,
        "ionice": request.ionice,
        "cpu_percent": request.cpu_percent,
        "files": files.get("CRONCORD_FILES"),
        "group": groups.places(name, _roles(request)),
        "oom_kills": groups.memory.oom_kills(),
    }
    if request.run_like:
        _start_like_cron(order, request.run_like, account)
    return Draft(directory, order, request, account, prepared.content, homes)


def _check_nice(nice: int, account: Account) -> None:
    """Refuse a priority that only root, who applies it, could give itself."""
    if not nice:
        return
    limit, _ = resource.getrlimit(resource.RLIMIT_NICE)
    if limit == resource.RLIM_INFINITY:
        return
    lowest = min(os.getpriority(os.PRIO_PROCESS, 0), _NICE_CEILING - limit)
    if nice < lowest:
        raise StartRefused(
            f"cannot set nice to {nice}, because {account.name} may not go below {lowest} on this "
            "node; raise the value, or run `croncord service --run-as root` here"
        )


def _start_like_cron(order: Order, kind: str, account: Account) -> None:
    order["run_like"] = kind
    order["uid"] = account.uid  # cron sets root's groups too
    order["groups"] = os.getgrouplist(account.name, account.gid)
    if kind != "cron":
        order["directory_is_wanted"] = True  # cronie runs nothing without the home directory
    elif _CRONS_DIRECTORY.is_dir():
        order["fallback_directory"] = str(_CRONS_DIRECTORY)


def common_fields(request: LaunchRequest, prepared_ms: int) -> Order:
    """Return the part of a launch spec that is the same for every executor."""
    texts = {"failure": request.fail_on_text, "warning": request.warn_on_text}
    return {
        "run_id": request.key.run_id,
        "attempt": request.key.attempt,
        "job_id": request.job_id,
        "is_local": request.is_local,
        "prepared_ms": prepared_ms,
        "timeout_seconds": request.timeout_seconds,
        "kill_grace_seconds": request.kill_grace_seconds,
        "log_bytes": request.log_bytes,
        "on_limit": request.on_limit,
        "memory_bytes": request.memory_bytes,
        "processes": request.processes,
        "not_before": request.not_before,
        "files_bytes": request.files_bytes,
        "has_secrets": request.has_secrets,
        "credentials": request.credentials,
        "external_secrets": request.external_secrets,
        "log_texts": {name: it for name, it in texts.items() if it},
    }


def write(draft: Draft) -> None:
    """Write the directory and rename it into place when complete. Blocks. Raises OSError."""
    try:
        _write_outside(draft)
        try:
            _write_directory(draft)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            _write_directory(draft)  # retry once after a transient I/O error
    except OSError:
        for home in filter(None, draft.homes):
            _remove_tree(Path(home))
        raise


def _write_outside(draft: Draft) -> None:
    homes = draft.homes
    account = draft.account
    if homes.script:
        _place_script(homes.script, account, draft.script)
        os.chown(homes.script, account.uid, account.gid)
    if homes.files:
        _allow_traversal(homes.files, account)
        _place_files(homes.files, account, draft.request)


def _write_directory(draft: Draft) -> None:
    request = draft.request
    account = draft.account
    here = _fresh(posixpath.dirname(draft.directory), request.key)
    _write(f"{here}/{rundir.ORDER}", json.dumps(draft.order).encode(), 0o600)
    if request.secrets:
        _write(f"{here}/{rundir.SECRETS}", json.dumps(dict(request.secrets)).encode(), 0o600)
    if request.masked:
        masked = {"values": request.masked, "variables": dict(request.private_environment)}
        _write(f"{here}/{rundir.MASKED}", json.dumps(masked).encode(), 0o600)
    if draft.homes.script:  # keep a copy of the executed script here too
        _write(f"{here}/{rundir.SCRIPT}", draft.script, 0o500)
    else:
        _allow_traversal(here, account)
        _place_script(here, account, draft.script)
        _place_files(here, account, request)
    os.rename(here, draft.directory)


def cgroup_path(request: LaunchRequest, order: Order) -> str:
    """Return the cgroup into which the shim may be forked; empty for none.

    The kernel kills the whole cgroup when a limit is exceeded, so with limits the shim must stay
    outside.
    """
    places = order["group"]
    return places[MEMBERS] if places and not _roles(request) else ""


def write_end(
    runs: Path, request: LaunchRequest, result: Mapping[str, Any], prepared_ms: int
) -> None:
    """Write the directory of an attempt that ended without a shim. Blocks. Raises OSError."""
    key = request.key
    directory = runs / directory_name(key)
    if not directory.exists():
        draft = Path(_fresh(runs, key))
        order = {"run_id": key.run_id, "attempt": key.attempt, "prepared_ms": prepared_ms}
        order |= {"job_id": request.job_id, "is_local": request.is_local}
        _write(draft / rundir.ORDER, json.dumps(order).encode(), 0o600)
        rundir.take(str(draft), {})
        draft.rename(directory)
    for name in (rundir.SECRETS, rundir.MASKED):
        (directory / name).unlink(missing_ok=True)
    text = json.dumps(result).encode()
    _write(directory / rundir.SPOOL, encode_frame(END, text, 0), 0o600)
    _write(directory / rundir.RESULT, text, 0o600)


def new_files_directory(runs: Path, key: LogKey, name: str) -> Path:
    """Create a staging directory for an attempt's input files. A restart removes it.

    `name` is its final name in the attempt's directory.
    """
    place = runs / f"{_DRAFT_PREFIX}{name}-{directory_name(key)}"
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir(mode=0o700)
    return place


def remove_directory(directory: Path) -> None:
    """Remove all directories of an attempt. Blocks."""
    order = read_order(str(directory))
    places = (order.get("script"), order.get("files"))
    for path in {directory, *(Path(place).parent for place in places if place)}:
        _remove_tree(path)


def _remove_tree(path: Path) -> None:
    """Remove a tree, even if the script made it unreadable or arbitrarily deep."""
    with contextlib.suppress(RecursionError):
        shutil.rmtree(path, ignore_errors=True)
    if path.exists():
        if os.geteuid():
            subprocess.run(["/bin/chmod", "-R", "u+rwX", path], check=False)  # noqa: S603
        subprocess.run(["/bin/rm", "-rf", path], check=False)  # noqa: S603


def remove_drafts(runs: Path) -> None:
    """Remove the incomplete directories left by an earlier daemon process. Blocks."""
    for draft in runs.glob(f"{_DRAFT_PREFIX}*"):
        shutil.rmtree(draft, ignore_errors=True)


def _roles(request: LaunchRequest) -> list[str]:
    """Return the limits that the cgroup must enforce."""
    wanted = {
        MEMORY: request.memory_bytes,
        PROCESSES: request.processes,
        CPU: request.cpu_percent,
    }
    return [role for role, limit in wanted.items() if limit is not None]


def _fresh(runs: str | Path, key: LogKey) -> str:
    draft = f"{runs}/{_DRAFT_PREFIX}{directory_name(key)}"
    try:
        os.mkdir(draft, 0o700)
    except FileExistsError:
        shutil.rmtree(draft)
        os.mkdir(draft, 0o700)
    return draft


def _write(path: str | Path, content: bytes, mode: int) -> None:
    descriptor = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW, mode)
    try:
        while content:
            content = content[os.write(descriptor, content) :]
    finally:
        os.close(descriptor)


def _homes(runs: Path, directory: str, account: Account, request: LaunchRequest) -> _Homes:
    if not account.is_other or can_enter(account, runs):
        return _Homes()
    places = (it for it in usable_temp_dirs(SHARED_MEMORY) if can_enter(account, it))
    place = next(places, None)
    if place is None:
        closed = (
            str(it) for it in (runs, *runs.parents) if not permits(account, it.stat(), os.X_OK)
        )
        raise StartRefused(
            f"cannot store the script where the user {account.name} can read it: the user cannot access the data directory, "
            "and no writable temporary directory has free space; "
            f"free up space in /tmp, or run: chmod o+x {shlex.join(closed)}"
        )
    prefix = f"croncord-{posixpath.basename(directory)}-"
    outside = partial(tempfile.mkdtemp, prefix=prefix, dir=place)
    return _Homes(outside(), "" if request.files_bytes is None else outside())


def _allow_traversal(directory: str, account: Account) -> None:
    if account.is_other:
        os.chmod(directory, 0o711)  # noqa: S103  what lies in it is that user's alone


def _place_script(here: str, account: Account, content: bytes) -> None:
    _write(script := f"{here}/{rundir.SCRIPT}", content, 0o500)
    if account.is_other:
        os.chown(script, account.uid, account.gid)


def named_files(request: LaunchRequest) -> dict[str, str]:
    """Return the environment variables that name files, with their relative paths."""
    if request.files_bytes is None:
        return {}
    paths = {"CRONCORD_FILES": rundir.FILES}
    if request.upstream_files:
        paths["CRONCORD_UPSTREAM_FILES"] = rundir.UPSTREAM
    if request.upstream_runs:
        paths["CRONCORD_UPSTREAM_RUNS"] = rundir.UPSTREAM_RUNS
    if request.given_files:
        for file in request.given_files.glob("*/*"):
            paths[file.parent.name] = f"{rundir.GIVEN}/{file.parent.name}/{file.name}"
    return paths


def _place_files(here: str, account: Account, request: LaunchRequest) -> None:
    if request.files_bytes is None:
        return
    os.mkdir(f"{here}/{rundir.FILES}", 0o700)
    if request.upstream_runs:
        _write(runs := f"{here}/{rundir.UPSTREAM_RUNS}", request.upstream_runs, 0o400)
        if account.is_other:
            os.chown(runs, account.uid, account.gid)
    found = {rundir.UPSTREAM: request.upstream_files, rundir.GIVEN: request.given_files}
    for name, source in found.items():
        if source:
            shutil.move(source, Path(here, name))
    if account.is_other:
        for name in (rundir.FILES, *filter(found.get, found)):
            for path in (*Path(here, name).rglob("*"), Path(here, name)):
                os.chown(path, account.uid, account.gid)


def _environment(request: LaunchRequest, account: Account) -> dict[str, str]:
    if request.run_like:
        user = {} if request.run_like == "cron" else {"USER": account.name}
        usual = {"HOME": account.home, "SHELL": FALLBACK_SHELL, "LOGNAME": account.name}
        return usual | user | _own_environment(request)
    # The run record must not claim the default if a secret replaces it.
    path = {} if "PATH" in request.secrets else {"PATH": PATH}
    return {
        **path,
        "HOME": account.home,
        "SHELL": account.shell,
        "LOGNAME": account.name,
        "USER": account.name,
        "LANG": LANG,
        **job_environment(request),
    }


def job_environment(request: LaunchRequest) -> dict[str, str]:
    """Return the variables that do not describe this host."""
    return {UNBUFFERED: os.environ.get(UNBUFFERED, "1")} | _own_environment(request)


def _own_environment(request: LaunchRequest) -> dict[str, str]:
    return {
        **request.environment,
        # These identify the run's processes, so jobs must not override them.
        "CRONCORD_RUN_ID": request.key.run_id,
        "CRONCORD_ATTEMPT": str(request.key.attempt),
    }


def _working_directory(wanted: str, home: str) -> str:
    if wanted == "~" or wanted.startswith("~/"):
        wanted = wanted[2:]
    return posixpath.join(home, wanted) if wanted else home

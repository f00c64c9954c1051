"""Messages about what a change of the service user has done to jobs."""

import asyncio
import pwd
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.config.data_files import JOB_HOME
from croncord.daemon.data_dir import DataDir
from croncord.daemon.setup.file_transfer import NodeFiles, job_home_owner
from croncord.errors import CronCordError
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import find_entries
from croncord.operations.jobs import LIST_JOBS, JobsQuery

_NAMES_SHOWN: Final = 10


def about_files(
    files: NodeFiles, previous: pwd.struct_passwd, user: pwd.struct_passwd, skipped: list[Path]
) -> Iterator[str]:
    if skipped:
        yield (
            f"warning: files with hard links elsewhere kept their owner: {len(skipped)}, "
            f"such as {str(skipped[0])!r}"
        )
    if files.has_containers and user.pw_uid != previous.pw_uid:
        yield (
            f"warning: container jobs need a runtime that {user.pw_name} can use. "
            "See /docs/reference/containers#set-up-a-container-runtime in the manual."
        )
    if warning := about_adopted_entries(previous, user):
        yield warning
    data_dir = files.data_dir
    before = _job_home(previous, data_dir)
    after = _job_home(user, data_dir)
    if before == after or not (data_dir / "runs").exists():
        return
    owner = job_home_owner(data_dir) if before == data_dir / JOB_HOME else None
    yield (
        f"Jobs that name no user now start in {after}. Their earlier files, and the SSH keys and "
        f"other settings of {previous.pw_name}, are still in {before}"
        + (f" and belong to {owner.pw_name}." if owner else ".")
    )


def about_adopted_entries(previous: pwd.struct_passwd, user: pwd.struct_passwd | None) -> str:
    """`user` is None if its account has yet to be created."""
    if previous.pw_uid != 0 or (user is not None and user.pw_uid == 0):
        return ""
    adopted = marked_entries()
    if not adopted:
        return ""
    return (
        f"warning: only root can run this host's adopted cron jobs and timers ({adopted}) as their "
        "users. Run the node as root, or run `croncord discover release --local` on this host."
    )


def marked_entries() -> int:
    """Return how many of this host's cron jobs and timers are marked as adopted."""
    return sum(it.marker is not None for it in find_entries(Machine(""))[0])


def about_missing_entries(node: str, adopted: int) -> str:
    """Say what a host lacks that replaces a node with that many adopted entries."""
    if not adopted or marked_entries():
        return ""
    return (
        f"This host has none of the adopted cron jobs and timers of {node} ({adopted}). Restore its "
        "crontabs and timer units with their CronCord markers, and the files that they use: see "
        "/docs/operate/nodes#replacing-a-failed-node in the manual."
    )


def about_former_user(node: str, former: str, user: str, *, has_service: bool) -> str:
    """Warn that a node does not run as the user of the one that it replaces, or may not."""
    before = f"ran as the user {former}" if former else "ran as an unknown user"
    warning = f"warning: the previous {node} {before}. Jobs that name no user now run as {user}."
    if not has_service:
        return warning
    likely = former or ("USER" if user == "root" else "root")
    return f"{warning} To change that: croncord service --run-as {shlex.quote(likely)}"


def _job_home(user: pwd.struct_passwd, data_dir: Path) -> Path:
    home = Path(user.pw_dir)
    return data_dir / JOB_HOME if home.resolve() == data_dir.resolve() else home


def about_jobs(data_dir: Path, user: pwd.struct_passwd) -> Iterator[str]:
    """Ask a ready member for the jobs that it can no longer run. A worker has no API."""
    if user.pw_uid == 0 or DataDir(data_dir).is_worker_dir:
        return
    try:
        names = asyncio.run(_jobs_of_others(data_dir, user.pw_name))
    except CronCordError as error:
        yield f"warning: cannot check which jobs name another user: {error.message}"
        return
    if names:
        more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
        yield (
            "warning: these jobs name another user and can no longer run on this node: "
            f"{', '.join(names[:_NAMES_SHOWN])}{more}"
        )


async def _jobs_of_others(data_dir: Path, user: str) -> list[str]:
    node = DataDir(data_dir).place().identity.name
    cursor = ""
    names: list[str] = []
    connection = find_connection(None, None, {"CRONCORD_DATA_DIR": str(data_dir)})
    client = Transport(connection)
    while True:
        page = (await client.call(LIST_JOBS, JobsQuery(node=(node,), cursor=cursor))).value
        names += [job.name for job in page.items if job.user not in ("", user)]
        if not (cursor := page.next_cursor or ""):
            return names

"""Checks a job's volumes against the node's `container_volume` setting.

The runtime looks up a path again when the container starts, with its own privileges and possibly
minutes later. A checked path therefore counts only if no other user can change where it leads.
"""

import os
import re
import stat
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from croncord.domain.jobs.container_rules import Volume, parse_volume
from croncord.node.shim.rundir import StartRefused

if TYPE_CHECKING:
    from croncord.node.process.job_users import Account


class NodeMount(NamedTuple):
    """A mount of the container in which the node itself runs."""

    inside: Path
    outside: Path
    """The path on the runtime's host."""
    is_read_only: bool
    name: str
    """Empty unless it is a volume of the runtime."""


class MountEntry(NamedTuple):
    """A line of the node's mount table."""

    root: str
    point: Path
    is_writable: bool


def host_path(mounts: Sequence[NodeMount], path: Path) -> Path:
    """Return where the runtime finds a path of the node."""
    if not mounts:
        return path
    real = _resolved(path)
    mount = _mount_of(mounts, real)
    return mount.outside / real.relative_to(mount.inside) if mount else path


def host_volume(mounts: Sequence[NodeMount], volume: Volume, data_dir: Path) -> Volume:
    """Translate a named or resolved volume for the runtime's host. Raises StartRefused."""
    if not mounts:
        return volume
    try:
        return volume._replace(source=_host_source(mounts, volume, data_dir))
    except ValueError as error:
        raise StartRefused(f"the volume {volume.source} {error}") from None


def _host_source(mounts: Sequence[NodeMount], volume: Volume, data_dir: Path) -> str:
    if volume.is_named:
        if (own := _mount_of(mounts, _resolved(data_dir))) and own.name == volume.source:
            raise ValueError("holds the node's data directory; mount another volume")
        return volume.source
    source = host_path(mounts, Path(volume.source))
    _check_data_directory(source, host_path(mounts, data_dir))
    mount = _mount_of(mounts, Path(volume.source))
    if mount and mount.is_read_only and not volume.is_read_only:
        raise ValueError("is read-only in the node's own container; add :ro")
    return str(source)


def _mount_of(mounts: Sequence[NodeMount], path: Path) -> NodeMount | None:
    above = (it for it in mounts if path.is_relative_to(it.inside))
    return max(above, key=lambda it: len(it.inside.parts), default=None)


def mount_table() -> Iterator[MountEntry]:
    for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n")[:-1]:
        root, point, options = map(_unescaped, line.split(b" ")[3:6])
        yield MountEntry(root, Path(point), options.startswith("rw"))


def _unescaped(field: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda it: bytes([int(it[1], 8)]), field))


def resolve_volume(
    text: str,
    allowed: Mapping[Path, bool],
    data_dir: Path,
    account: "Account",
    helper: "Account | None" = None,
) -> Volume:
    """Return an entry of `container.volumes` with its links resolved. Blocks. Raises StartRefused.

    `allowed` says for each path of `container_volume` whether it is read-only. `helper` runs the
    runtime, unless the daemon's user does.
    """
    runtime_uid = helper.uid if helper else os.geteuid()
    try:
        volume = parse_volume(text)
        if volume.is_named:
            return volume
        source = _resolved(Path(volume.source))
        is_read_only = _check_allowed(source, allowed, runtime_uid)
        _check_data_directory(source, _resolved(data_dir))
        if is_read_only:
            _check_read_only(source, volume)
        _check_reachable(source, account)
        _check_stable(source, runtime_uid)
    except ValueError as error:
        raise StartRefused(f"the volume {text} {error}") from None
    except OSError as error:
        raise StartRefused(
            f"the volume {text} cannot be mounted: {error.strerror}; "
            "create the path on this node, or correct container.volumes"
        ) from None
    if _resolved(source) != source:
        raise StartRefused(
            f"the volume {text} has a symbolic link that loops or has just changed; check the path"
        )
    return volume._replace(source=str(source))


def _resolved(path: Path) -> Path:
    return Path(os.path.realpath(path))


def _check_allowed(source: Path, allowed: Mapping[Path, bool], runtime_uid: int) -> bool:
    """Return whether the nearest allowed path above `source`, or any below it, is read-only."""
    real = {path: _resolved(path) for path in allowed}
    above = [path for path in allowed if source.is_relative_to(real[path])]
    if not above:
        raise ValueError(
            "is not allowed on this node; ask an admin to add the host path, with symbolic links "
            "resolved, to the node's container_volume setting"
        )
    nearest = max(above, key=lambda path: len(real[path].parts))
    _check_stable(nearest, runtime_uid)
    return allowed[nearest] or any(allowed[it] and real[it].is_relative_to(source) for it in real)


def _check_data_directory(source: Path, data_dir: Path) -> None:
    if source.is_relative_to(data_dir) or data_dir.is_relative_to(source):
        raise ValueError("would expose the node's data directory; mount another path")


def _check_read_only(source: Path, volume: Volume) -> None:
    if not volume.is_read_only:
        raise ValueError(
            "must be read-only on this node; add :ro, or ask an admin to change the node's "
            "container_volume setting"
        )
    for mount in mount_table():
        if mount.is_writable and source in mount.point.parents:
            raise ValueError(
                f"must be read-only on this node, but the file system at {mount.point} would stay "
                "writable; mount a path that contains no other file system"
            )


def _check_reachable(source: Path, account: "Account") -> None:
    """Test the permissions of the parent directories, which a mount skips, as the job's user."""
    if not account.is_other:
        return
    test = subprocess.run(  # noqa: S603
        ["/bin/sh", "-c", 'test -e "$0"', source],
        user=account.uid,
        group=account.gid,
        extra_groups=account.groups,
        env={},
        cwd="/",
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        check=False,
    )
    if test.returncode:
        raise ValueError(
            f"does not exist on this node, or the user {account.name} cannot reach it; "
            "check the path and the permissions of its parent directories"
        )


def _check_stable(path: Path, runtime_uid: int) -> None:
    """Raise ValueError if a user other than root and the runtime's can redirect the path."""
    trusted = (0, runtime_uid)
    for step in (*reversed(path.parents), path)[1:]:
        parent = step.parent.stat()
        entry = step.lstat()
        is_shared = parent.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        is_protected = parent.st_mode & stat.S_ISVTX and entry.st_uid in trusted
        if parent.st_uid not in trusted or (is_shared and not is_protected):
            raise ValueError(
                f"is not safe to mount, because another user can replace {step} with a symbolic "
                f"link; mount {step.parent} instead, or make that directory writable only for "
                "root or the runtime's user"
            )
        if stat.S_ISLNK(entry.st_mode):
            step.stat()  # raises for a loop of links
            _check_stable(step.parent / step.readlink(), runtime_uid)

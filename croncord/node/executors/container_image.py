"""Keeps an image from using the runtime's rights when the job runs as another user than root.

The runtime creates mount points and enters the working directory as root. If such a path leads
into a volume, the permissions on the host do not apply to it.

Imported by the container shim: standard library only.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH115, PTH118, PTH120

import errno
import itertools
import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from croncord.node.shim.rundir import StartRefused

_RUNTIME_ANNOTATIONS: Final = ("run.oci.", "org.systemd.")
_RUNTIME_MOUNTS: Final = (
    *("/proc", "/sys", "/dev", "/dev/shm", "/sbin/docker-init"),  # noqa: S108
    *("/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/passwd", "/etc/group"),
    *("/run/.containerenv", "/run/podman-init", "/run/secrets"),
)
_KERNEL_DIRECTORIES: Final = ("/proc", "/sys", "/dev/fd")
"""Their links are not in the image, and can lead anywhere."""
_LINKS_MAX: Final = 40


class _Lookup(NamedTuple):
    """How a path resolves in an image."""

    end: str
    directories: set[str]
    links: list[str]


def image_config(image: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `Config` of `image inspect`, which early Docker 29 can lack. Raises StartRefused."""
    if not isinstance(config := image.get("Config"), dict):
        raise StartRefused(
            "the runtime reports no configuration for the image; remove the image from the node "
            "and pull it again, or upgrade the runtime"
        )
    return config


def check_image(image: Mapping[str, Any]) -> None:
    """Check the result of `image inspect`. Raises StartRefused."""
    for name in image.get("Annotations") or ():
        if name.startswith(_RUNTIME_ANNOTATIONS):
            raise StartRefused(
                f"the image has the annotation {name[:128]!r}, which configures the node's "
                "runtime; rebuild the image without it"
            )
    for entry in image_config(image).get("Env") or ():
        if "=" not in entry:
            raise StartRefused(
                f"the image's variable {entry[:128]!r} has no value, so the runtime could copy it "
                "from the node; rebuild the image with a value"
            )


def check_paths(
    config: Mapping[str, Any],
    link_target: Callable[[str], str],
    *,
    volumes: Sequence[str],
    own_mounts: Sequence[str],
    working_directory: str,
) -> None:
    """Refuse mount points and a working directory inside a volume. Raises StartRefused, OSError.

    `config` is the image's, and `link_target` reads its links, returning "" for any other path.
    """
    mounts = (*volumes, *own_mounts, *(config.get("Volumes") or ()), *_RUNTIME_MOUNTS)
    start = working_directory or config.get("WorkingDir") or "/"
    lookups = {it: _look_up(link_target, it) for it in (*mounts, start, *_KERNEL_DIRECTORIES)}
    closed = {lookups[it].end: it for it in (*volumes, *_KERNEL_DIRECTORIES)}
    covered = tuple(os.path.join(lookups[it].end, "") for it in mounts)
    for path in (*mounts, start):
        if entered := lookups[path].directories & closed.keys():
            outer = closed[min(entered)]
            if path in mounts:
                message = (
                    f"the mount point {path[:256]} is inside {outer}, where the runtime would create "
                    "it as root; choose other container paths in container.volumes"
                )
            else:
                message = (
                    f"the working directory {path[:256]} is inside {outer}, where the runtime "
                    f"would enter it as root; set working_directory to {outer} and use `cd` in the script"
                )
            raise StartRefused(message)
        if any(link.startswith(covered) for link in lookups[path].links):
            raise _unclear(path, "a symbolic link below a mount point")
    for path in volumes:
        if lookups[path].end in (lookups[it].end for it in _KERNEL_DIRECTORIES):
            raise StartRefused(
                f"the runtime needs {path} for itself; choose another path in container.volumes"
            )


def _look_up(link_target: Callable[[str], str], path: str) -> _Lookup:
    here = "/"
    directories = set()
    links: list[str] = []
    names = _names(path)
    while names:
        name = names.pop(0)
        directories.add(here)
        step = os.path.dirname(here) if name == ".." else os.path.join(here, name)
        if target := link_target(step):
            links.append(step)
            if len(links) > _LINKS_MAX:
                raise _unclear(path, "a loop of symbolic links")
            names[:0] = _names(target)
            step = "/" if target.startswith("/") else here
        here = step
    return _Lookup(here, directories, links)


def _names(path: str) -> list[str]:
    names = [name for name in path.split("/") if name not in ("", ".")]
    # Runtimes resolve `a/..` sometimes as text, and sometimes by following the link `a`.
    if ".." in itertools.dropwhile("..".__eq__, names) or not path.isprintable():
        raise _unclear(path, "`..` or an unprintable character")
    return names


def links_below(root: str) -> Callable[[str], str]:
    """Return the `link_target` for an image whose files are mounted at `root`."""
    return lambda path: _link_target(root + path)


def _link_target(path: str) -> str:
    try:
        return os.readlink(path)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENOENT, errno.ENOTDIR):
            return ""
        raise


def _unclear(path: str, cause: str) -> StartRefused:
    return StartRefused(
        f"cannot verify that {path[:256]!r} is outside the job's volumes, because it has {cause}; "
        "use the real path in the job or the image"
    )

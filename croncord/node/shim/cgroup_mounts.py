"""The cgroups that a process is in, one in each mounted hierarchy.

Imported by the shim: standard library only.
"""

# No pathlib: every shim loads this module, and pathlib costs memory.
# ruff: noqa: PTH123

import os
from typing import NamedTuple


class Hierarchy(NamedTuple):
    """A mounted cgroup hierarchy and this process's position in it."""

    controllers: frozenset[str]
    """Empty for v2, which lists them in a file; `name=systemd` for systemd's own hierarchy."""
    inner: str
    """This process's cgroup path, as the kernel reports it."""
    own: str
    """The directory of that cgroup."""


def hierarchies(proc: str = "/proc/self") -> list[Hierarchy]:
    """Return the mounted cgroup hierarchies and this process's position in each."""
    try:
        mounts = _lines(f"{proc}/mountinfo")
        lines = _lines(f"{proc}/cgroup")
    except OSError:  # a host without cgroups
        return []
    owns = [line.split(":", 2)[1:] for line in lines]
    found = []
    for mount in (it for it in mounts if " - cgroup" in it):
        left, _, right = mount.partition(" - ")
        root, point = left.split(" ")[3:5]
        root = root.rstrip("/")
        kind, _, options = right.split(" ")[:3]  # the source may be empty
        for names, inner in owns:
            controllers = frozenset(names.split(",")) if names else frozenset()
            if kind != ("cgroup" if names else "cgroup2") or not controllers <= {
                *options.split(",")
            }:
                continue
            # Skip cgroups outside the mounted subtree, as in a container that sees only its own.
            if ".." not in inner and f"{inner}/".startswith(f"{root}/"):
                own = os.path.normpath(point + inner.removeprefix(root))
                found.append(Hierarchy(controllers, inner, own))
    return found


def _lines(path: str) -> list[str]:
    """Return the lines of a file of paths, which may contain any bytes."""
    with open(path, "rb") as file:
        return [line for line in os.fsdecode(file.read()).split("\n") if line]

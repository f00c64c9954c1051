"""Finds where the runtime sees the files of a node that itself runs in a container.

Such a node uses the socket of a runtime outside, which looks up every mount's source on its host.

The node therefore translates paths through its own mounts. At startup, it checks with the helper
image that the runtime sees the data directory, and the daemon log and `doctor` report a failure.
"""

import re
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from croncord.node.executors.container_helper import helper_arguments
from croncord.node.executors.container_options import ContainerSettings, mount_option
from croncord.node.executors.container_runtime import Runtime, RuntimeFailure
from croncord.node.executors.container_volumes import NodeMount, host_path, mount_table
from croncord.node.shim.rundir import StartRefused

_RUNTIME_FILES: Final = frozenset(map(Path, ("/etc/hostname", "/etc/hosts", "/etc/resolv.conf")))
"""Runtimes mount these files into a container, from a directory with the container's ID."""
_CONTAINER_ID: Final = re.compile(r"/([0-9a-f]{64})/")


def may_be_separated(settings: ContainerSettings) -> bool:
    """Return whether the node runs in a container and the runtime may be outside of it."""
    return settings.is_remote and any(it.point in _RUNTIME_FILES for it in mount_table())


def with_node_mounts(settings: ContainerSettings, runtime: Runtime) -> ContainerSettings:
    """Add the mounts of the node's container. Blocks. Raises RuntimeFailure, StartRefused."""
    roots = (it.root for it in mount_table() if it.point in _RUNTIME_FILES)
    for container_id in sorted({it for root in roots for it in _CONTAINER_ID.findall(root)}):
        if container := runtime.inspect("container", container_id):
            settings = settings._replace(node_mounts=tuple(_mounts(container)))
    _check_data_directory(settings, runtime)
    return settings


def mount_fault(settings: ContainerSettings, call_seconds: float) -> str:
    """Return why the runtime cannot mount the node's files; empty if it can. Blocks."""
    try:
        if may_be_separated(settings):
            with_node_mounts(settings, settings.client(call_seconds))
    except (RuntimeFailure, StartRefused) as error:
        return str(error)
    return ""


def _mounts(container: Mapping[str, Any]) -> Iterator[NodeMount]:
    subpaths = {
        it.get("Target"): (it.get("VolumeOptions") or {}).get("Subpath", "")
        for it in (container.get("HostConfig") or {}).get("Mounts") or ()
    }
    for it in container.get("Mounts") or ():
        if it.get("Type") in ("bind", "volume"):
            yield NodeMount(
                inside=Path(it["Destination"]).resolve(),
                outside=Path(it["Source"], subpaths.get(it["Destination"], "")),
                is_read_only=not it["RW"],
                name=it.get("Name", ""),
            )


def _check_data_directory(settings: ContainerSettings, runtime: Runtime) -> None:
    """Create a container that mounts a new file. Other errors prove nothing: the runs report them."""
    try:
        with tempfile.NamedTemporaryFile(dir=settings.data_dir, prefix=".mount-test-") as file:
            source = host_path(settings.node_mounts, Path(file.name))
            options = (f"--label={settings.owner_label}", mount_option(settings, source, "/test"))
            runtime.remove(runtime.call("create", *helper_arguments(runtime, options)).strip())
    except OSError as error:
        raise StartRefused(f"cannot write to the data directory: {error.strerror}") from error
    except RuntimeFailure as error:
        if source.name in str(error):
            raise StartRefused(
                f"this node runs in a container, and {settings.runtime} cannot see its data "
                f"directory; mount a volume of that runtime at {settings.data_dir}, or a "
                "directory of the runtime's host at the same path"
            ) from error

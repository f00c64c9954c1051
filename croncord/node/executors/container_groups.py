"""Verifies that an image has not added groups of the host to the job's user.

Podman and Docker look up each supplementary group as a name in the image's /etc/group first, even
if it is a number. Before version 1.3, runc does so for the primary group too. The line `1000:x:0:`
then turns group 1000 into group 0, with its access to volumes.

Imported by the container shim: standard library only.
"""

import re
from collections.abc import Collection

from croncord.node.executors.container_runtime import Runtime
from croncord.node.shim.rundir import StartRefused


def check_process_groups(pid: int, allowed: Collection[int]) -> None:
    """Check the process that waits after `podman init`. Raises StartRefused, OSError."""
    with open(f"/proc/{pid}/status", "rb") as status:  # noqa: PTH123  no pathlib in a shim
        lines = [line for line in status if line.startswith((b"Gid:", b"Groups:"))]
    if foreign := {int(group) for line in lines for group in line.split()[1:]} - set(allowed):
        raise StartRefused(
            f"the container would run with group {min(foreign)}, which the job's user does not "
            "have on this node; remove numeric group names from the image's /etc/group, and check "
            "that the runtime does not remap user IDs"
        )


def check_runc_version(docker: Runtime) -> None:
    """Docker cannot pause before the command, so require a safe runc. Raises StartRefused."""
    template = "{{range .Server.Components}}{{.Name}} {{.Version}};{{end}}"
    found = re.search(r"runc\D*(\d+)\.(\d+)", docker.call("version", f"--format={template}"))
    if found and (int(found[1]), int(found[2])) < (1, 3):
        raise StartRefused(
            f"Docker on this node uses runc {found[1]}.{found[2]}, which lets an image add any "
            "group to the job's user. To combine `user` with volumes or the host network, "
            "upgrade runc to 1.3 or later, or use podman"
        )

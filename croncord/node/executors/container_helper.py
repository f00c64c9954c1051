"""The helper image, which holds only a copy of the node's own `chown`.

A node that is not root cannot read or delete the files that other users of a container create. The
job's image is no place to run `chown`: it may lack the program, and its author chooses what it does.

The node imports the image again if it was deleted.

Imported by the container shim: standard library only.
"""

import os
import re
import stat
import subprocess
import tarfile
from collections.abc import Iterable, Sequence
from typing import Final

from croncord.node.executors.container_runtime import Runtime, RuntimeFailure
from croncord.storage.memory_file import create_memory_file

_IMAGE: Final = "localhost/croncord-helper:1"
_CHOWN: Final = "/bin/chown"


def helper_arguments(runtime: Runtime, options: Sequence[str], *arguments: str) -> list[str]:
    """Return what follows `create` or `run`. Imports the image if needed. Raises RuntimeFailure."""
    if runtime.find_image(_IMAGE) is None:
        with os.fdopen(create_memory_file("image"), "w+b") as file:
            try:
                with tarfile.open(fileobj=file, mode="w", dereference=True) as archive:
                    for path in (_CHOWN, *_libraries(_CHOWN)):
                        archive.add(path)
            except OSError as error:
                raise RuntimeFailure(f"cannot build the image {_IMAGE}: {error}") from error
            file.seek(0)
            runtime.call("import", "-", _IMAGE, stdin=file)
    isolation = ("--pull=never", "--network=none", "--log-driver=none", "--user=0:0")
    return [*isolation, *options, "--", _IMAGE, _CHOWN, *arguments]


def has_foreign_files(paths: Iterable[str]) -> bool:
    """Return whether another user owns a file in these trees, or could hide one there."""
    waiting = list(paths)
    try:
        while waiting:
            status = os.lstat(path := waiting.pop())
            if status.st_uid != os.geteuid():
                return True
            if stat.S_ISDIR(status.st_mode):
                waiting += (f"{path}/{name}" for name in os.listdir(path))  # noqa: PTH208  no pathlib in a shim
    except OSError:
        return True
    return False


def _libraries(program: str) -> set[str]:
    """Return the dynamic loader and the shared libraries; none for a static program."""
    listed = subprocess.run(  # noqa: S603
        ["/usr/bin/ldd", program], env={}, capture_output=True, text=True, check=False
    )
    return set(re.findall(r"(/\S+) \(0x", listed.stdout))

"""Identifies the process that runs a node, so that copies of a disk cannot act as one node.

The data directory's lock file admits one process at a time. Its device and inode, together with the
kernel's boot id, therefore name at most one live process. A restart keeps the value. A reboot changes
it, and so does any copy of the directory or the disk.

A refused member exits. A refused worker keeps trying, and takes over if the other process stops. If a
copy has taken over the name, the original is refused when it returns.
"""

import hashlib
import logging
import time
from collections.abc import Callable
from pathlib import Path

from croncord.config.data_files import AUTONOMOUS_REFUSED, AUTONOMOUS_STORE, JOINING
from croncord.node.shim.kill import boot_id
from croncord.node.shim.spawn import boottime
from croncord.storage.private_file import write_private

log = logging.getLogger(__name__)


def instance_id(data_dir: Path) -> str:
    """Return the id of the process that holds the lock of this data directory."""
    lock = (data_dir / "lock").stat()
    place = f"{boot_id()}\n{lock.st_dev}\n{lock.st_ino}"
    return hashlib.blake2b(place.encode(), digest_size=8).hexdigest()


def instance_timer(data_dir: Path) -> Callable[[], float]:
    """Return a function for the seconds since the boot, or since the directory was copied here."""
    copied_seconds = max(0.0, time.time() - (data_dir / "lock").stat().st_ctime)
    began = max(0.0, boottime() - copied_seconds)
    return lambda: boottime() - began


class DuplicateMark:
    """Whether the cluster last refused this node as a copy, or has yet to see it after a join.

    With autonomous jobs, it is stored.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / AUTONOMOUS_REFUSED
        self.is_set = self._path.exists()
        self.is_for_join = self.is_set and self._path.read_bytes() == JOINING

    def update(self, is_refused: bool) -> None:  # noqa: FBT001  a callback
        self.is_set = is_refused
        self.is_for_join = False
        try:
            if not is_refused:
                self._path.unlink(missing_ok=True)
            elif self._path.with_name(AUTONOMOUS_STORE).exists() and not self._path.exists():
                write_private(self._path, b"")
        except OSError as error:
            log.warning("cannot record whether the cluster accepts this node: %s", error)

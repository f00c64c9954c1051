"""Identifies the process that runs a node, so that copies of a disk cannot act as one node.

The data directory's lock file admits one process at a time. Its device and inode, together with the
kernel's boot id, therefore name at most one live process. A restart keeps the value. A reboot changes
it, and so does any copy of the directory or the disk.
"""

import hashlib
from pathlib import Path

from croncord.node.shim.kill import boot_id


def instance_id(data_dir: Path) -> str:
    """Return the id of the process that holds the lock of this data directory."""
    lock = (data_dir / "lock").stat()
    place = f"{boot_id()}\n{lock.st_dev}\n{lock.st_ino}"
    return hashlib.blake2b(place.encode(), digest_size=8).hexdigest()

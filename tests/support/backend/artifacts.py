"""Files as a script leaves them, and how a node keeps them."""

import json
import tempfile
from pathlib import Path

from croncord.node.process.artifacts import keep_files
from croncord.node.shim import rundir
from croncord.node.shim.kill import boot_id

MEGABYTE = 1024 * 1024


def run_directory(parent, files, *, bytes_max=MEGABYTE, uid=None):
    """Make the directory of an attempt whose script left these files, given by name."""
    parent = Path(parent)
    left = parent / rundir.FILES
    left.mkdir(parents=True)
    for name, content in files.items():
        place = left / name
        place.parent.mkdir(parents=True, exist_ok=True)
        place.write_bytes(content)
    order = {"files": str(left), "files_bytes": bytes_max, "uid": uid, "prepared_ms": 0}
    (parent / rundir.ORDER).write_text(json.dumps(order))
    (parent / rundir.META).write_text(json.dumps({"boot": boot_id()}))
    return parent


async def keep(logs, key, directory):
    """Keep the files of an attempt by the order in its directory."""
    return await keep_files(logs, key, directory, rundir.read_json(str(directory), rundir.ORDER))


async def leave(logs, key, files, **limits):
    """Keep files of an attempt; returns what its result says of them."""
    with tempfile.TemporaryDirectory() as directory:
        kept = await keep(logs, key, run_directory(Path(directory) / "1", files, **limits))
    return kept.files

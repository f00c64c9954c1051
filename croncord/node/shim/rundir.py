"""Layout of an attempt's run directory, and the lock that decides whether it starts.

Each file, with its writer:

- `order` (daemon): the launch spec, as JSON. See `Order`.
- `script` (daemon): the exact bytes to run.
- `secrets` (daemon): secret variables, as JSON, with mode 0600. The shim deletes it on reading,
  before the script starts.
- `masked` (daemon): secrets that are only masked, and variables that contain them, as JSON. Also
  deleted on reading.
- `meta` (shim): the shim's PID, start tick and boot ID, as JSON. See `take`.
- `control` (shim): Unix socket on which the daemon receives updates and requests a kill.
- `main` (shim): PID, start tick and start time of the script's first process, as JSON.
- `spool` (shim): log frames, followed by an end frame.
- `result` (shim): the end frame's JSON payload. Its space is reserved at the start.
- `outputs` (shim): JSON, written before the result if needed. See `OutputRecorder`.
- `trouble` (shim): the shim's own error messages, normally empty.
- `files` (script): artifacts. Placed elsewhere if the script's user cannot access this directory.
- `upstream` (daemon): artifacts of upstream runs, next to `files`.
- `upstream.json` (daemon): the upstream runs, for the script to read, next to `files`.
- `given` (daemon): input files, in one directory per parameter.
- `contents` (daemon): the packed artifacts.
- `packed` (daemon): the artifact count, as JSON. Written when `contents` is complete.
- `stopped` (daemon): exists if the node has terminated the script in order to shut down, and
  has the run's `detail`, as JSON.
- `sigterm` (shim): the sender of a SIGTERM that the shim has received, as JSON.
- `container` (container driver): its latest report, as JSON.
- `runtime` (container driver): the working directory of the runtime, which belongs to its user.
- `conclusion` (daemon): the final result of one of the `EndedAttempts`, as JSON.
- `dropped` (daemon): exists if the log and artifacts of such an attempt were dropped.

A script can replace these files if its shim has the same user. The daemon, which may be root after an
upgrade, therefore uses `open_file` and `create_file`.

The shim imports this module, so it uses only the standard library.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH104, PTH108, PTH118, PTH123

import errno
import json
import os
import stat
from typing import Any, Final


class StartRefused(Exception):
    """The script cannot be started on this host. The message is shown to the user.

    The runner catches this exception and ends the run as `start_failed`.
    """


class NotAFile(OSError):
    """A link, a FIFO or the like has taken the place of a regular file."""


ORDER: Final = "order"
SCRIPT: Final = "script"
SECRETS: Final = "secrets"
MASKED: Final = "masked"
META: Final = "meta"
CONTROL: Final = "control"
MAIN: Final = "main"
SPOOL: Final = "spool"
RESULT: Final = "result"
OUTPUTS: Final = "outputs"
ERRORS_FILE: Final = "trouble"
FILES: Final = "files"
UPSTREAM: Final = "upstream"
UPSTREAM_RUNS: Final = "upstream.json"
GIVEN: Final = "given"
CONTENTS: Final = "contents"
PACKED: Final = "packed"
STOPPED: Final = "stopped"
SIGTERM: Final = "sigterm"
CONTAINER: Final = "container"
RUNTIME: Final = "runtime"
CONCLUSION: Final = "conclusion"
DROPPED: Final = "dropped"

RESULT_BYTES: Final = 16 * 1024
"""Space reserved for the result, so that it can be written even if the disk fills up."""


def take(directory: str, meta: dict[str, Any]) -> bool:
    """Create the `meta` file atomically, and return False if it already exists.

    The shim calls this before it starts anything. A restarted daemon also calls it for each
    directory without `meta`, which prevents a late shim from starting the script.
    """
    draft = _write_draft(directory, META, meta)
    try:
        os.link(draft, os.path.join(directory, META))
    except FileExistsError:
        return False
    finally:
        os.unlink(draft)
    return True


def open_file(path: str, flags: int) -> int:
    """Open a regular file. Never follows a link or blocks. Raises NotAFile, OSError."""
    try:
        descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    except OSError as error:
        if error.errno not in (errno.ELOOP, errno.ENXIO, errno.EISDIR):
            raise
    else:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return descriptor
        os.close(descriptor)
    raise NotAFile(errno.EINVAL, "not a regular file", path)


def create_file(path: str) -> int:
    """Open a new file for writing, in place of whatever has its name. Raises OSError."""
    flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
    try:
        return os.open(path, flags, 0o600)
    except FileExistsError:
        os.unlink(path)
        return os.open(path, flags, 0o600)


def read_json(directory: str, name: str) -> dict[str, Any] | None:
    """Return the file's JSON object, or None if the file is missing or incomplete."""
    try:
        descriptor = open_file(os.path.join(directory, name), os.O_RDONLY)
    except (FileNotFoundError, NotAFile):
        return None
    try:
        return read_object(descriptor)
    finally:
        os.close(descriptor)


def read_object(descriptor: int) -> dict[str, Any] | None:
    """Like `read_json`, for an open file."""
    try:
        found = json.loads(os.pread(descriptor, os.fstat(descriptor).st_size, 0).rstrip(b"\0"))
    except ValueError:
        return None
    return found if isinstance(found, dict) else None


def take_secrets(directory: str) -> tuple[dict[str, str], list[str]]:
    """Return the secret variables and all values to mask, and remove them from the disk."""
    secrets = _take_json(directory, SECRETS)
    masked = _take_json(directory, MASKED)
    return masked.get("variables", {}) | secrets, [*secrets.values(), *masked.get("values", ())]


def _take_json(directory: str, name: str) -> dict[str, Any]:
    path = os.path.join(directory, name)
    try:
        with open(path, "rb") as file:
            os.unlink(path)
            return dict(json.loads(file.read()))
    except FileNotFoundError:
        return {}


def write_json(directory: str, name: str, content: dict[str, Any]) -> None:
    """Write the file atomically."""
    os.rename(_write_draft(directory, name, content), os.path.join(directory, name))


def _write_draft(directory: str, name: str, content: dict[str, Any]) -> str:
    # Avoid file objects: each shim gets its own copy of any interpreter memory that it touches.
    draft = os.path.join(directory, f".{name}.{os.getpid()}")
    descriptor = create_file(draft)
    try:
        os.write(descriptor, json.dumps(content).encode())
    finally:
        os.close(descriptor)
    return draft

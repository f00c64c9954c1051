"""Interfaces (ports) through which components use each other.

The interface of the replicated state is in `croncord.state.port`, and that of single sign-on in
`croncord.domain.auth.identity_provider`. All methods are called on the event loop's thread.
"""

from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.model import Container
from croncord.domain.retention import Cutoffs
from croncord.domain.runs.record import (
    FILES_FROM,
    NO_FILES,
    Execution,
    Fault,
    LogInfo,
    Messages,
    Run,
    RunFiles,
)
from croncord.domain.runs.summary import RunSummary
from croncord.domain.totals import Total, TotalsIndex, TotalsPage
from croncord.text.credentials import Credential
from croncord.text.crontab_line import CrontabLine

# Logs and history


class LogKey(msgspec.Struct, frozen=True, order=True):
    """Identifies the log of one attempt of a run."""

    run_id: str
    attempt: int

    @property
    def files(self) -> "LogKey":
        """The key of this attempt's artifacts, which are stored like a log."""
        return LogKey(self.run_id, self.attempt + FILES_FROM)

    @property
    def is_files(self) -> bool:
        return self.attempt >= FILES_FROM


class LogChunk(msgspec.Struct, frozen=True):
    """Consecutive bytes of one stream of a log.

    `offset` and `next_offset` are positions in the framed log. Resume reading at `next_offset`.
    """

    stream: Literal["stdout", "stderr", "system"]
    data: bytes
    offset: int
    next_offset: int
    milliseconds: int
    """The time at which the shim read the bytes, relative to the start of the run."""
    is_gap: bool = False
    """Whether it is the marker for missing output."""
    is_preview: bool = False
    """Whether it is a message that the next output supersedes."""

    @property
    def is_text(self) -> bool:
        """Whether it belongs to the text that every reader shows, unlike a message of the node."""
        return self.stream != "system" or self.is_gap


class LogStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of one node's copy of a log."""

    size: int
    """In framed bytes."""
    complete: bool
    """Whether this copy is closed. `info.complete` says whether it has the end frame."""
    info: LogInfo
    durable_bytes: int = 0
    """Payload bytes that would survive a crash of the node."""


class Absence(StrEnum):
    """Why a log is not available."""

    UNREACHABLE = "unreachable"
    """A node that may have it does not respond."""
    DELETED = "deleted"
    """The nodes deleted it to free disk space or because of retention."""
    LOST = "lost"
    """No node has a complete copy, and at least one of them should have."""


class LogSearchRequest(msgspec.Struct, frozen=True):
    """A request to one node to search the given logs in order."""

    keys: tuple[LogKey, ...]
    pattern: str
    """A substring to find in each line, or a regular expression if `regex` is set."""
    regex: bool
    stream: Literal["", "stdout", "stderr"]
    limit: int
    after: int = -1
    """Skip the lines of the first log up to this offset."""
    lowercase: str = ""
    """Set if `pattern` only finds this ASCII text in any case, which needs no subprocess."""
    masked: dict[str, tuple[Credential, ...]] = {}
    """By run ID, for the logs that pass a `FrameMask` before they are searched."""


class SearchHit(msgspec.Struct, frozen=True):
    """A matching log line."""

    key: LogKey
    offset: int
    """Payload bytes before the line, in the searched stream."""
    line: int
    """1-based."""
    text: str
    """The start of the line."""
    before: tuple[str, ...] = ()
    """The starts of up to two preceding lines. `after` holds the same for following lines."""
    after: tuple[str, ...] = ()


class SearchAnswer(msgspec.Struct, frozen=True):
    """One node's search results, which may be partial."""

    hits: tuple[SearchHit, ...]
    absent: tuple[LogKey, ...]
    """Searched logs that are missing or corrupt on this node."""
    searched: int
    """How many logs were searched, from the first. The rest need another request."""
    problem: str = ""
    incomplete: int = 0
    """How many of the searched logs lack a part of their output."""


class ScriptOutputs(Protocol):
    """The part of the log store that a node needs to execute scripts."""

    async def open(self, key: LogKey, *, started_at: datetime) -> int:
        """Start or resume writing a log on this node. Return its size in framed bytes."""

    async def append(self, key: LogKey, offset: int, frames: bytes) -> int:
        """Write frames at `offset`, skipping bytes already stored, and return the new size.

        The bytes are readable on return, and durable within the commit window.
        """

    async def close(self, key: LogKey) -> LogInfo:
        """Finalize the log: sync all bytes and compute the digest. Idempotent."""

    def read(
        self,
        key: LogKey,
        *,
        holders: Sequence[str] = (),
        offset: int = 0,
        stream: Literal["stdout", "stderr"] | None = None,
        follow: bool = False,
        expected_bytes: int = 0,
    ) -> AsyncIterator[LogChunk]:
        """Yield chunks from `offset` on; with `follow`, until the log is complete.

        Reads the local copy or the first of `holders` that responds, and fails over to the next
        holder at the same offset. A copy with fewer than `expected_bytes` counts as failed at its
        end. Raises NotFound if no node has the log, and StoreError if a copy is corrupt.
        """

    async def delete(self, keys: Sequence[LogKey]) -> None:
        """Delete this node's copies of the logs."""


class OutputBehind(Exception):
    """Another node now receives this log and lacks part of it. Resend it, starting with `open`."""


class RunLogs(ScriptOutputs, Protocol):
    """The log store: local writes, replication from peers and reads from any node."""

    async def append(
        self, key: LogKey, offset: int, frames: bytes, *, needs_room: bool = False
    ) -> int:
        """See `ScriptOutputs`. A node without room marks a gap; `needs_room` raises StoreError."""

    def read(
        self,
        key: LogKey,
        *,
        holders: Sequence[str] = (),
        offset: int = 0,
        stream: Literal["stdout", "stderr"] | None = None,
        follow: bool = False,
        expected_bytes: int = 0,
        masked: tuple[Credential, ...] | None = None,
    ) -> AsyncIterator[LogChunk]:
        """See `ScriptOutputs`. Unless `masked` is None, the log passes a `FrameMask` with these."""

    async def put(self, key: LogKey, frames: bytes) -> LogInfo:
        """Store a whole log. Raises StoreError if this node has no room."""

    def require_room(self) -> None:
        """Raise StoreError if this node has no room for logs."""

    async def reopen_recovered(self, key: LogKey) -> None:
        """Let the writer continue a log that was closed before its end, because its run was lost."""

    def rest(self, key: LogKey) -> None:
        """Mark the log's writer as disconnected, so that readers use another node."""

    def status(self, key: LogKey) -> LogStatus | None:
        """Return the status of the local copy; None if there is none."""

    def statuses(self, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Return `status` for each key."""

    async def check(self, key: LogKey) -> LogStatus | None:
        """Verify the whole local copy and return its status; None if it is not intact."""

    async def fence(self, key: LogKey) -> LogStatus:
        """Reject further data from the log's writer, and return the status with the digest.

        The fence is durable on return. Raises Conflict if a local process writes the log, and
        StoreError if the copy is corrupt.
        """

    async def prefix_sha256(self, key: LogKey, size: int) -> str:
        """Return the digest of the local copy's first `size` framed bytes; empty if shorter."""

    async def whole(self, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Return the frames of small, closed logs; None for a large, open or missing log."""

    async def absence(self, key: LogKey, closed: LogInfo, holders: Sequence[str]) -> Absence | None:
        """Return why no holder provides a log that this node lacks; None if one of them does."""

    def is_deleted(self, key: LogKey) -> bool:
        """Whether this node does not store the log because disk space or retention did not allow it."""

    def damaged(self, key: LogKey) -> bool:
        """Whether the local copy was found to be corrupt. If so, `status` returns None."""

    def frames(self, key: LogKey, *, offset: int = 0, follow: bool = False) -> AsyncIterator[bytes]:
        """Yield framed bytes of the local copy only, for other nodes.

        With `follow`, continue until the log is closed. Raises NotFound without a local copy, and
        Unreachable if `follow` is set and no writer feeds this copy.
        """

    async def tail_offset(self, key: LogKey, lines: int, *, holders: Sequence[str] = ()) -> int:
        """Return the framed offset at which approximately the last `lines` lines start."""

    async def search(self, order: LogSearchRequest) -> SearchAnswer:
        """Search this node's copies, for about two seconds."""


class RunFilter(msgspec.Struct, frozen=True, kw_only=True):
    """A filter for run records. Empty fields match everything."""

    job_id: str = ""
    state: str = ""
    reason: str = ""
    node: str = ""
    trigger: str = ""
    flow: str = ""
    """Match the downstream runs of this run, excluding the run itself."""
    since: datetime | None = None
    until: datetime | None = None
    job_ids: frozenset[str] | None = None
    """Match any of these jobs; None for all jobs."""
    skipped: bool = True
    """False excludes skipped runs."""
    paused: bool = True
    """False excludes runs skipped because the job was paused, unless `reason` is set."""
    idle: bool = True
    """False excludes finished runs with the reason `nothing_to_do`."""


class RunTotals(Protocol):
    """The totals of finished runs by scheduled time, including runs whose records were deleted.

    Times must be quarter-hours for exact totals of jobs with more than 1,500 runs a day.
    """

    failure_revision: int
    """Changes whenever a failed run is counted."""

    @property
    def is_counting(self) -> bool:
        """Whether totals are still being filled from the history or from other members."""

    def complete_since(self) -> datetime | None:
        """Return the time before which runs may be missing; None if any may be."""

    def revision(self, until: datetime) -> int:
        """Return a number that changes with the totals up to that time."""

    async def sum_into(
        self, totals: Sequence[Total], edges: Sequence[datetime], job_ids: Collection[str] | None
    ) -> None:
        """Add the runs of these jobs, or of all, to a total for each period between `edges`."""

    async def by_job(
        self,
        since: datetime,
        until: datetime,
        job_ids: Collection[str] | None = None,
        *,
        only_failures: bool = False,
    ) -> dict[str, Total]:
        """Return the total of each job with runs. `only_failures` skips the days without any."""

    async def index(self) -> TotalsIndex:
        """Save the totals, and return their days."""

    async def page(self, last: tuple[int, str]) -> TotalsPage:
        """Return the saved cells that follow this day and job ID. There are none at the day's end."""


class RunHistory(Protocol):
    """The run history on this node's disk: the records of all finished runs."""

    @property
    def totals(self) -> RunTotals:
        """The totals of these records, and of deleted ones."""

    cutoffs: Cutoffs

    def sync_revision(self) -> int | None:
        """Return a number that changes when missing records are copied from other members.

        None while records may be missing and not every member has been asked for them.
        """

    def revision(self, key: str = "") -> int:
        """Return the number of the last change to a job's or workflow run's records, or to any."""

    def put(self, rows: Sequence[Run]) -> None:
        """Insert or replace run records by ID. They are readable at once, durable after `flush`."""

    def get(self, run_id: str) -> Run | None:
        """Return a run record."""

    def page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return up to `limit` records with IDs below `before`, newest scheduled time first."""

    async def paced_page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return what `page` returns, without blocking the event loop for long."""

    def newest(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return summaries of a job's newest runs. Each call reads their records."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the record count and checksum of each UTC day (`YYYYMMDD`)."""

    async def flush(self) -> None:
        """Wait until all written records are on disk."""


class AuditStore(Protocol):
    """The audit log on this node's disk."""

    def put(self, entries: Sequence[AuditEntry]) -> None:
        """Write entries. Existing entries are not overwritten."""

    def page(
        self, where: AuditFilter, *, limit: int, before: str = ""
    ) -> tuple[list[AuditEntry], str]:
        """Return up to `limit` entries, newest first, and the cursor of the next page.

        The cursor is empty at the end. A page can be short even if more entries follow. Raises
        Invalid for an invalid cursor.
        """

    async def flush(self) -> None:
        """Wait until all written records are on disk."""

    def scan(self) -> AsyncIterator[AuditEntry | str]:
        """Yield all stored entries, oldest first, with an error message for each bad record."""


class AuditPages(Protocol):
    """Read access to the audit log for other nodes that fill gaps in their copies."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the entry count and checksum of each UTC day (`YYYYMMDD`)."""

    async def entries_of(self, day: str, after: str) -> tuple[list[AuditEntry], str]:
        """Return a few hundred entries of a day, oldest first, and the next cursor."""


class HistoryPages(Protocol):
    """Read access to the run history for other nodes that fill gaps in their copies."""

    @property
    def totals(self) -> RunTotals:
        """The daily totals."""

    def get(self, run_id: str) -> Run | None:
        """Return a run record."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the record count and checksum of each UTC day (`YYYYMMDD`)."""

    async def parts(self, day: str) -> dict[str, tuple[int, int]]:
        """Return the same for the parts of one day, by ID prefix. Raises Invalid."""

    async def rows_from(self, first: str, last: str) -> list[Run]:
        """Return a few hundred records with `first` <= ID < `last`, oldest first."""


# Secrets


class Vault(Protocol):
    """Encrypts values so that they can be replicated and stored."""

    @property
    def key_id(self) -> str:
        """An identifier of the current key that reveals nothing about the key."""

    def seal(self, name: str, value: str) -> bytes:
        """Encrypt a value and bind it to its name."""

    def opens(self, key_id: str) -> bool:
        """Whether values encrypted with that key can be decrypted."""

    def open(self, name: str, sealed: bytes) -> str:
        """Decrypt a value. Raises StoreError if it was encrypted with an unknown key."""

    def digests(self, data: bytes) -> Sequence[bytes]:
        """Return a keyed digest of the data for each accepted key, the current key's first."""


# Processes


class LaunchRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The launch spec of one attempt."""

    key: LogKey
    job_id: str = ""
    """Empty if the attempt does not count for its job's concurrency policy."""
    is_local: bool = False
    """Set by `LocalRunner.launch_local`."""
    script: bytes
    line: CrontabLine | None = None
    """The crontab line that the script stores. It runs in the script's place."""
    stops_at_failure: bool = True
    """Whether a script without a shebang stops at its first failed command."""
    environment: Mapping[str, str]
    secrets: Mapping[str, str] = {}
    """Additional environment variables, whose values are masked in the log."""
    external_secrets: tuple[str, ...] = ()
    """The names of the `secrets` whose values must not be stored, even encrypted."""
    masked: tuple[str, ...] = ()
    """More values to mask: the secrets in upstream outputs."""
    private_environment: Mapping[str, str] = {}
    """Variables that contain such values. Like `secrets`, they do not stay on the disk."""
    credentials: tuple[Credential, ...] = ()
    """The recognized credentials in the definition and the inputs, which are masked too."""
    working_directory: str
    user: str
    timeout_seconds: int | None
    kill_grace_seconds: int
    log_bytes: int
    on_limit: Literal["truncate", "kill"] = "truncate"
    """The action to take when the log exceeds `log_bytes`."""
    fail_on_text: tuple[str, ...] = ()
    warn_on_text: tuple[str, ...] = ()
    memory_bytes: int | None = None
    processes: int | None = None
    open_files: int | None = None
    umask: int = 0o022
    nice: int = 0
    ionice: str = "none"
    run_like: str = ""
    cpu_percent: int | None = None
    """Percent of one CPU, for the whole process tree."""
    files_bytes: int | None = None
    """Size limit for artifacts in `$CRONCORD_FILES`; None for no such directory."""
    needs_own_user: bool = False
    """See `JobRights`."""
    is_user_implied: bool = False
    """Whether the job has the default of level 7: root where allowed, but a container's own user."""
    upstream_files: Path | None = None
    given_files: Path | None = None
    """The results of `Runner.fetch_files` and `fetch_input_files`. The run takes ownership of them."""
    upstream_runs: bytes = b""
    """The content of the file `$CRONCORD_UPSTREAM_RUNS`; empty for no file."""
    not_before: float = 0.0
    """The script's start time on the host's monotonic clock. Preparation happens earlier."""
    container: Container = Container()
    trusted_tags: tuple[str, ...] = ()
    """They decide which named volumes and networks the container may use."""

    @property
    def has_secrets(self) -> bool:
        """Whether the shim has anything to mask."""
        return bool(self.secrets or self.masked or self.credentials)


Outcome = Literal[
    "exited",
    "timed_out",
    "killed",
    "limit_memory",
    "limit_processes",
    "limit_log",
    "start_failed",
    "lost",
    "runner_killed",
    "node_stopped",
]


class ProcessEnd(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a process, as reported by its shim."""

    key: LogKey
    outcome: Outcome
    started_at: datetime | None
    finished_at: datetime
    exit_code: int | None = None
    signal: int | None = None
    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    signalled_at: datetime | None = None
    survivors: tuple[int, ...] = ()
    messages: Messages = Messages()
    unmasked_outputs: Mapping[str, str] = {}
    """Plain text that must be encrypted before it leaves the node: `croncord.node.agent.encrypted_outputs`."""
    detail: str = ""
    log: LogInfo = LogInfo()
    """The finalized log; empty if the store rejected it."""
    excerpt: str = ""
    """The last lines of the log."""
    error: str = ""
    """The log line that explains an unsuccessful end."""
    has_failure_text: bool = False
    """Whether `error` is a line with one of the job's `fail_on_text`."""
    fault: Fault | None = None
    execution: Execution | None = None
    files: RunFiles = NO_FILES
    image_digest: str = ""
    """The image that the container was created from, as `sha256:...`."""
    kill_proof: Literal["tree", "runtime", "none"] = "tree"
    """What confirmed that the work has ended. `none`: the node could not confirm it."""
    is_host_shutdown: bool = False
    """Whether the host has shut down since the start, or is doing so."""


class UpstreamFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The downloaded artifacts of upstream runs."""

    directory: Path
    paths: Mapping[str, Mapping[str, str]]
    """By run ID: the path of each artifact below `directory`, by its name."""
    omitted: Mapping[str, str] = {}
    """By run ID: which of that run's artifacts were not stored."""


class SecretStores(Protocol):
    """Reads external secrets with this node's settings."""

    async def start(self, adopted: Iterable[LogKey]) -> None:
        """Keep the leases of these attempts from a previous process, and revoke its others."""

    async def read(self, reference: str, attempt: LogKey) -> str:
        """Return the current value. Raises StoreError, whose text never contains a value."""

    def release(self, attempt: LogKey) -> str:
        """Begin to revoke the attempt's leases. Describe those that had already ended."""

    async def check(self, reference: str) -> None:
        """Read the value and discard it, with its lease. Raises StoreError."""

    async def stop(self) -> None:
        """Leave the leases of attempts that were not released to the next process."""


class Runner(Protocol):
    """Starts each script under its own shim, which outlives the daemon."""

    async def start(self) -> Sequence[LogKey]:
        """Start the runner and return the attempts to adopt from a previous daemon process."""

    async def launch(self, request: LaunchRequest) -> None:
        """Start an attempt, at most once per key. Failures are reported by `wait`, not raised."""

    async def fetch_files(self, key: LogKey, before: Sequence[Run]) -> UpstreamFiles:
        """Download the artifacts of upstream runs for that attempt. Raises CronCordError, OSError."""

    async def fetch_input_files(self, key: LogKey, run: Run) -> Path:
        """Download the run's input files into one directory per parameter."""

    async def wait(self, key: LogKey) -> ProcessEnd:
        """Wait until the process has exited and its log is stored and finalized."""

    def is_alive(self, key: LogKey) -> bool:
        """Whether the script's supervising process is alive."""

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """Send SIGTERM to the process tree and return. SIGKILL follows after the grace period."""

    async def terminate(self, key: LogKey, *, grace_seconds: int) -> None:
        """Like `kill`, but because the node shuts down: the outcome is `node_stopped`."""

    async def forget(self, *keys: LogKey) -> None:
        """Delete the local data of finished attempts whose results are committed.

        Raises Conflict if an attempt has not finished, but still deletes the others.
        """

    async def stop(self) -> None:
        """Release all resources. Running processes continue."""


# Other nodes

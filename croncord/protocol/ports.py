"""The sockets in the wall: what one part needs from another, without knowing which part it is.

The port of the agreed state is in `croncord.state.port`, that of who signs people in for us in
`croncord.domain.auth.identity_provider`. Everything is called on the event loop's
thread.
"""

from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.audit.verification import Anchor, ChainReport
from croncord.domain.model import FreezeOrder
from croncord.domain.runs.record import FILES_FROM, NO_FILES, LogInfo, Messages, Run, RunFiles
from croncord.domain.runs.summary import RunSummary
from croncord.protocol.vitals import NodeReport, Vitals

# --- output ---------------------------------------------------------------------------------------


class LogKey(msgspec.Struct, frozen=True, order=True):
    """Names one output: an attempt of a run."""

    run_id: str
    attempt: int

    @property
    def files(self) -> "LogKey":
        """Names what holds the files that this attempt left: an output too, see `croncord.protocol.artifacts`."""
        return LogKey(self.run_id, self.attempt + FILES_FROM)


class LogChunk(msgspec.Struct, frozen=True):
    """A piece of output as read: bytes of one stream, in order.

    `offset` and `next_offset` are positions in the framed log; resume reading at `next_offset`.
    """

    stream: Literal["stdout", "stderr", "system"]
    data: bytes
    offset: int
    next_offset: int
    milliseconds: int
    """Since the run started, when the shim read it."""


class LogStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What one node holds of one output."""

    size: int
    """Framed bytes held."""
    complete: bool
    """Sealed: nothing will be added here. Whether the end frame is held is `info.complete`."""
    info: LogInfo
    durable_bytes: int = 0
    """Output, without frames, that a crash of the node cannot take away."""


class Absence(StrEnum):
    """Why a log is not available."""

    UNREACHABLE = "unreachable"
    """A node that may have it does not respond."""
    DELETED = "deleted"
    """The nodes deleted it to free disk space or because of retention."""
    LOST = "lost"
    """No node has a complete copy, and at least one of them should have."""


class SearchOrder(msgspec.Struct, frozen=True):
    """What one node is to look for, in which outputs, in this order."""

    keys: tuple[LogKey, ...]
    pattern: str
    """A line matches when it holds this, or, with `regex`, when this matches in it."""
    regex: bool
    stream: Literal["", "stdout", "stderr"]
    limit: int
    after: int = -1
    """Lines of the first output up to this offset are passed over."""


class SearchHit(msgspec.Struct, frozen=True):
    """A line that matches."""

    key: LogKey
    offset: int
    """Bytes of output before the line, in the stream that was searched."""
    line: int
    """Counted from 1."""
    text: str
    """Its beginning."""
    before: tuple[str, ...] = ()
    """The beginnings of up to two lines before it, and below of those after it."""
    after: tuple[str, ...] = ()


class SearchAnswer(msgspec.Struct, frozen=True):
    """How far a node came."""

    hits: tuple[SearchHit, ...]
    absent: tuple[LogKey, ...]
    """Outputs among those looked at that are not here, or not sound."""
    searched: int
    """So many outputs, from the first, were looked at: the others are to be asked for again."""
    problem: str = ""


class ScriptOutputs(Protocol):
    """What a machine that runs scripts needs of the store of outputs."""

    async def open(self, key: LogKey, *, started_at: datetime) -> int:
        """Begin or continue an output written on this node; returns the framed bytes held."""

    async def append(self, key: LogKey, offset: int, frames: bytes) -> int:
        """Add framed bytes at that offset; what is already held is dropped. Returns the new end.

        Returns once the bytes are readable; they are durable within the commit window.
        """

    async def close(self, key: LogKey) -> LogInfo:
        """Seal: all bytes durable, digest computed. Calling it again gives the same answer."""

    def read(
        self,
        key: LogKey,
        *,
        holders: Sequence[str] = (),
        offset: int = 0,
        stream: Literal["stdout", "stderr"] | None = None,
        follow: bool = False,
    ) -> AsyncIterator[LogChunk]:
        """Yield chunks from `offset` on; with `follow` until the output is complete.

        Reads this node's copy, or the first of `holders` that answers, going on with the next one
        at the same offset. Raises NotFound when nobody has it and StoreError when a copy is damaged.
        """

    async def delete(self, keys: Sequence[LogKey]) -> None:
        """Forget these outputs on this node."""


class OutputBehind(Exception):
    """Another node takes this output now, and lacks some of it: hand it over again from `open` on."""


class RunLogs(ScriptOutputs, Protocol):
    """Output of runs: written here, copied from peers, read from anywhere."""

    def rest(self, key: LogKey) -> None:
        """Who writes it is not connected at present; its readers go elsewhere."""

    def status(self, key: LogKey) -> LogStatus | None:
        """Return what this node holds, None when nothing."""

    def statuses(self, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Return what this node holds of many outputs."""

    async def check(self, key: LogKey) -> LogStatus | None:
        """Read all of this node's copy through and return what is held, None when not sound."""

    async def fence(self, key: LogKey) -> LogStatus:
        """Take nothing more from the node that writes it; returns what is held, with its digest.

        The fence is durable by then. Raises Conflict when a process of this node writes it,
        StoreError when what is held is damaged.
        """

    async def prefix_sha256(self, key: LogKey, size: int) -> str:
        """Return the digest of the first framed bytes of this node's copy, empty if it is shorter."""

    async def whole(self, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Return small sealed outputs, framed; None for what is long, not sealed or not held."""

    async def absence(self, key: LogKey, closed: LogInfo, holders: Sequence[str]) -> Absence | None:
        """Return why no holder provides a log that this node lacks; None if one of them does."""

    def is_deleted(self, key: LogKey) -> bool:
        """Whether this node does not store the log because disk space or retention did not allow it."""

    def damaged(self, key: LogKey) -> bool:
        """Whether this node holds the output and found it damaged; `status` is None then."""

    def frames(self, key: LogKey, *, offset: int = 0, follow: bool = False) -> AsyncIterator[bytes]:
        """Yield framed bytes of this node's copy only, for other nodes to read.

        With `follow` until it is sealed. Raises NotFound when nothing is held here, Unreachable
        when it is to be followed and nobody feeds it here.
        """

    async def tail_offset(self, key: LogKey, lines: int, *, holders: Sequence[str] = ()) -> int:
        """Return the framed offset from which about that many last lines follow."""

    async def search(self, order: SearchOrder) -> SearchAnswer:
        """Search this node's copies, for about two seconds."""


class RunFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Which ledger rows; empty fields match everything."""

    job_id: str = ""
    state: str = ""
    reason: str = ""
    node: str = ""
    trigger: str = ""
    flow: str = ""
    """Rows that follow from this run; it is none of them."""
    since: datetime | None = None
    until: datetime | None = None
    job_ids: frozenset[str] | None = None
    """Rows of any of these jobs; None for all."""
    skipped: bool = True
    """False: without ticks that were skipped."""
    paused: bool = True
    """False: without those skipped because their job was paused, if no reason is asked for."""


class Ledger(Protocol):
    """Every final row of the launch ledger, on this node's disk."""

    def put(self, rows: Sequence[Run]) -> None:
        """Write rows; a row of the same id is replaced. Durable within the commit window."""

    def get(self, run_id: str) -> Run | None:
        """Return a row."""

    def page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return at most `limit` rows, newest nominal time first, with ids below `before`."""

    async def paced_page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return what `page` returns, without blocking the event loop for long."""

    async def count_states(
        self, edges: Sequence[datetime], job_ids: frozenset[str] | None
    ) -> list[Counter[str]]:
        """Count these jobs' records by state, for each interval of nominal times between two edges."""

    def newest(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return the first page of a job's rows in short; cheap when it is asked for again."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the number of rows of each UTC day, `YYYYMMDD`, and their checksum."""

    async def flush(self) -> None:
        """Return when everything put so far is on disk."""


class AuditTrail(Protocol):
    """Who changed what, on this node's disk."""

    def put(self, entries: Sequence[AuditEntry]) -> None:
        """Write entries; one that is there already stays as it is."""

    def page(
        self, where: AuditFilter, *, limit: int, before: str = ""
    ) -> tuple[list[AuditEntry], str]:
        """Return at most `limit` entries, newest first, and the cursor to go on with.

        The cursor is empty at the end. A page may be short although there are more. Raises Invalid
        for a cursor that is not one.
        """

    async def flush(self) -> None:
        """Return when everything put so far is on disk."""

    def scan(self) -> AsyncIterator[AuditEntry | str]:
        """Yield all that is on disk, oldest first: an entry, or what is wrong with a record."""


class AuditPages(Protocol):
    """The audit trail as other nodes read it, to fill what they lack."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the number of entries of each UTC day, `YYYYMMDD`, and their checksum."""

    async def entries_of(self, day: str, after: str) -> tuple[list[AuditEntry], str]:
        """Return some hundred entries of a day, oldest first, and the cursor to go on with."""


class LedgerPages(Protocol):
    """The ledger as other nodes read it, to fill what they lack."""

    def get(self, run_id: str) -> Run | None:
        """Return a run record."""

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the number of rows of each UTC day, `YYYYMMDD`, and their checksum."""

    async def parts(self, day: str) -> dict[str, tuple[int, int]]:
        """Return the same for the parts of one day, by ID prefix. Raises Invalid."""

    async def rows_from(self, first: str, last: str) -> list[Run]:
        """Return some hundred rows from the id `first` to below `last`, oldest first."""


# --- secrets --------------------------------------------------------------------------------------


class Vault(Protocol):
    """Seals values so that they may be agreed on and stored."""

    @property
    def key_id(self) -> str:
        """Tells keys apart, and nothing of them."""

    def seal(self, name: str, value: str) -> bytes:
        """Return the value sealed, for that name only."""

    def opens(self, key_id: str) -> bool:
        """Whether what was sealed with that key can be opened."""

    def open(self, name: str, sealed: bytes) -> str:
        """Return the value. Raises StoreError when it was sealed under another key."""

    def digests(self, data: bytes) -> Sequence[bytes]:
        """Return a keyed digest of the data for each accepted key, the current key's first."""


# --- processes ------------------------------------------------------------------------------------


class LaunchRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What the runner needs to start one attempt."""

    key: LogKey
    script: bytes
    environment: Mapping[str, str]
    secrets: Mapping[str, str] = {}
    """More variables, whose values are masked in the output."""
    masked: tuple[str, ...] = ()
    """More values to mask: the secrets in upstream outputs."""
    private_environment: Mapping[str, str] = {}
    """Variables that contain such values. Like `secrets`, they do not stay on the disk."""
    working_directory: str
    user: str
    timeout_seconds: int | None
    kill_grace_seconds: int
    log_bytes: int
    on_limit: Literal["truncate", "kill"] = "truncate"
    """What becomes of a script that prints more than `log_bytes`."""
    memory_bytes: int | None = None
    processes: int | None = None
    open_files: int | None = None
    umask: int = 0o022
    nice: int = 0
    ionice: str = "none"
    cpu_percent: int | None = None
    """Of one processor; the whole tree together."""
    files_bytes: int | None = None
    """So much of what it leaves in `$CRONCORD_FILES` is kept; None: it has no such directory."""
    needs_own_user: bool = False
    """Whether the start is refused if `user` is root or the daemon's user."""
    upstream_files: Path | None = None
    given_files: Path | None = None
    """What `Runner.fetch_files` and `fetch_given` gave; it becomes the run's own."""
    upstream_runs: bytes = b""
    """The content of the file `$CRONCORD_UPSTREAM_RUNS`; empty for no file."""
    not_before: float = 0.0
    """When the script starts, on the machine's monotonic clock; all else is made ready before."""

    @property
    def has_secrets(self) -> bool:
        """Whether the shim has anything to mask."""
        return bool(self.secrets or self.masked)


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
]


class ProcessEnd(msgspec.Struct, frozen=True, kw_only=True):
    """How a process ended, as its shim saw it."""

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
    """Its output as it was sealed; empty when the store refused it."""
    excerpt: str = ""
    """The last lines of it."""
    files: RunFiles = NO_FILES


class UpstreamFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The downloaded artifacts of upstream runs."""

    directory: Path
    paths: Mapping[str, Mapping[str, str]]
    """By run ID: the path of each artifact below `directory`, by its name."""
    omitted: Mapping[str, str] = {}
    """By run ID: which files that run left without storing them."""


class Runner(Protocol):
    """Starts scripts, each under a shim of its own that outlives this program."""

    async def start(self) -> Sequence[LogKey]:
        """Get ready; returns the attempts of an earlier life that are to be adopted."""

    async def launch(self, request: LaunchRequest) -> None:
        """Start it. A start that fails is told by `wait`, not raised. Same key twice: one start."""

    async def fetch_files(self, key: LogKey, before: Sequence[Run]) -> UpstreamFiles:
        """Download the artifacts of upstream runs for that attempt. Raises CronCordError, OSError."""

    async def fetch_given(self, key: LogKey, run: Run) -> Path:
        """Do so with the files that its run was started with, each in a directory of its parameter."""

    async def wait(self, key: LogKey) -> ProcessEnd:
        """Return when the process has ended and its output has been handed over and sealed."""

    def is_alive(self, key: LogKey) -> bool:
        """Whether what watches over the script lives, so that it runs."""

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """TERM to the whole tree, KILL after the grace; returns when TERM was sent."""

    async def forget(self, *keys: LogKey) -> None:
        """Drop what was kept of ended attempts, once their results are agreed.

        Raises Conflict when one has not ended; the others are dropped all the same.
        """

    async def stop(self) -> None:
        """Let go of everything; running processes go on."""


# --- machines -------------------------------------------------------------------------------------


class Peers(Protocol):
    """Calls to other nodes over HTTP, authenticated with the cluster secret."""

    async def send_vitals(self, leader_http: str, vitals: Vitals) -> tuple[NodeReport, ...]:
        """Report to the leader; the answer is the leader's table of everybody."""

    async def hand_over(self, leader_http: str) -> None:
        """Ask the leader to give leadership away; returns when it no longer leads."""

    def log_stream(
        self, node_http: str, key: LogKey, *, offset: int, follow: bool
    ) -> AsyncIterator[bytes]:
        """Yield framed bytes of another node's copy from `offset` on.

        Raises NotFound when the node has nothing, Unreachable when it does not answer.
        """

    async def log_status(self, node_http: str, key: LogKey) -> LogStatus | None:
        """Ask what another node holds."""

    async def log_check(self, node_http: str, key: LogKey) -> LogStatus | None:
        """Ask what another node holds, after it has read all of it through."""

    async def log_fence(self, node_http: str, key: LogKey) -> LogStatus:
        """Have another node fence an output, as `RunLogs.fence`. Raises Conflict, Unreachable."""

    async def log_prefix_sha256(self, node_http: str, key: LogKey, size: int) -> str:
        """Ask for the digest of the first framed bytes, as `RunLogs.prefix_sha256`."""

    async def logs_held(self, node_http: str, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Ask what another node holds of many outputs. Raises Unreachable."""

    async def logs_deleted(self, node_http: str, keys: Sequence[LogKey]) -> list[bool]:
        """Ask which logs another node deleted. Raises NotFound from an older release, Unreachable."""

    async def logs_whole(self, node_http: str, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Ask for many small outputs, as `RunLogs.whole`. Raises NotFound, Unreachable."""

    async def freeze(self, node_http: str, order: FreezeOrder) -> None:
        """Have another node stand still. Raises Conflict, Unreachable."""

    async def verify_audit(self, node_http: str, anchors: Sequence[Anchor]) -> ChainReport:
        """Have another member verify its audit log. Raises NoLeader, Unreachable."""

    async def log_search(self, node_http: str, order: SearchOrder) -> SearchAnswer:
        """Have another node search its copies. Raises Unreachable."""

    async def log_tail_offset(self, node_http: str, key: LogKey, lines: int) -> int:
        """Ask another node from where that many last lines follow, as `RunLogs.tail_offset`.

        Raises NotFound when the node has nothing, Unreachable when it does not answer.
        """

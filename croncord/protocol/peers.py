"""Node-to-node calls over HTTP, declared once for the client and the server.

The client is `croncord.node.peers.client`, and the server is `croncord.web.peer_routes`.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import cached_property, partial
from typing import Any, Concatenate, Final, Generic, ParamSpec, Self, TypeVar, get_args, overload

from croncord.clock.cluster import ClockReading
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.verification import Anchor, ChainReport
from croncord.domain.node_model import FreezeOrder
from croncord.domain.runs.record import LogInfo, Run
from croncord.domain.totals import TotalsIndex, TotalsPage
from croncord.protocol import host_requests
from croncord.protocol.host_requests import HostReply, HostRequest
from croncord.protocol.peer_status import PeerStatus
from croncord.protocol.ports import LogKey, LogSearchRequest, LogStatus, SearchAnswer
from croncord.protocol.secret_checks import WORKER_SECONDS, SecretCheckRequest
from croncord.protocol.shrink import ShrinkRequest, ShrinkStatus

PREFIX: Final = "/internal/v1"
CLUSTER_HEADER: Final = "Croncord-Cluster"
"""The caller's cluster ID. It guards against mistakes; the signature authenticates the caller."""
LOG_PATH: Final = "logs/{run}/{attempt}"
READ_SECONDS: Final = 5.0
BODY_BYTES_MAX: Final = 64 * 1024
_SLOW_SECONDS: Final = 60.0
_SCAN_SECONDS: Final = 600.0
_MIB: Final = 1024 * 1024

Checksums = dict[str, tuple[int, int]]
"""The count and checksum of records, by day or by ID prefix."""
P = ParamSpec("P")
R = TypeVar("R")


@dataclass
class PeerCall(Generic[P, R]):
    """`PeerCall[[arguments], response]`: a method of `Peers` that takes the node's URL first.

    A `LogKey` argument fills `LOG_PATH`. The other arguments are the `query` parameters, or the
    body. Bodies and responses are msgpack.
    """

    method: str
    path: str
    _: KW_ONLY
    query: tuple[str, ...] = ()
    body: str = ""
    """The name of the body in error messages; empty if there is no body."""
    read_seconds: float = READ_SECONDS
    """The call fails if no data arrives for this long."""
    response_bytes_max: int = _MIB
    body_bytes_max: int = BODY_BYTES_MAX
    is_none_if_missing: bool = False

    @cached_property
    def types(self) -> tuple[tuple[type, ...], type[R]]:
        """The types of the arguments and of the response."""
        arguments, response = get_args(vars(self)["__orig_class__"])
        return arguments, response

    @overload
    def __get__(self, peers: None, owner: type) -> Self: ...
    @overload
    def __get__(
        self, peers: "Peers", owner: type
    ) -> Callable[Concatenate[str, P], Coroutine[Any, Any, R]]: ...
    def __get__(self, peers: "Peers | None", owner: type) -> object:
        return self if peers is None else partial(peers.call, self)


class Peers(ABC):
    """Calls to other nodes, authenticated with the cluster secret.

    Every call can raise Unreachable. A call that is new in this release raises NotFound on a node
    of the previous one.
    """

    clock = PeerCall[[], ClockReading]("GET", "clock")
    status = PeerCall[[], PeerStatus]("GET", "status")
    sync_table = PeerCall[[bytes], bytes](
        "POST", "node-table", body="node status report", response_bytes_max=16 * _MIB
    )
    """Send a packed `MemberReport` to the leader and return its packed `TableChanges`."""
    hand_over = PeerCall[[], None]("POST", "hand-over", read_seconds=_SLOW_SECONDS)
    """Ask the leader to transfer leadership, and wait until it has stepped down."""
    freeze = PeerCall[[FreezeOrder], None]("POST", "freeze", body="freeze request")
    check_secret = PeerCall[[SecretCheckRequest], str | None](
        "POST", "secret-check", body="secret check", read_seconds=WORKER_SECONDS + READ_SECONDS
    )
    """Return why the member or its worker cannot read a secret, or None if it can."""
    read_hosts = PeerCall[[HostRequest], list[HostReply]](
        "POST",
        "hosts",
        body="discovery request",
        read_seconds=host_requests.READ_SECONDS + READ_SECONDS,
        response_bytes_max=host_requests.NODES_MAX * host_requests.REPLY_BYTES_MAX + _MIB,
    )
    """Return the cron jobs and timers of the member or its workers, in the order of the request."""
    shrink = PeerCall[[ShrinkRequest], ShrinkStatus](
        "POST", "shrink", body="shrink request", read_seconds=_SCAN_SECONDS + _SLOW_SECONDS
    )
    sole_copies = PeerCall[[Sequence[str]], str](
        "POST", "sole-copies", body="list of members", read_seconds=_SCAN_SECONDS
    )
    """Describe the member's data that none of the named members has; empty if there is none."""

    # These call the methods of `RunLogs`, `HistoryPages` and `AuditPages` on the other node.
    log_status = PeerCall[[LogKey], LogStatus | None](
        "GET", f"{LOG_PATH}/status", is_none_if_missing=True
    )
    log_check = PeerCall[[LogKey], LogStatus | None](
        "GET", f"{LOG_PATH}/check", read_seconds=_SLOW_SECONDS, is_none_if_missing=True
    )
    log_tail_offset = PeerCall[[LogKey, int], int]("GET", f"{LOG_PATH}/tail", query=("lines",))
    log_prefix_sha256 = PeerCall[[LogKey, int], str](
        "GET", f"{LOG_PATH}/prefix", query=("size",), read_seconds=_SLOW_SECONDS
    )
    log_fence = PeerCall[[LogKey], LogStatus](
        "POST", f"{LOG_PATH}/fence", read_seconds=_SLOW_SECONDS
    )
    log_put = PeerCall[[LogKey, bytes], LogInfo](
        "POST", LOG_PATH, body="log", body_bytes_max=2 * _MIB
    )
    logs_held = PeerCall[[Sequence[LogKey]], list[LogStatus | None]](
        "POST", "logs/held", body="list of logs"
    )
    logs_deleted = PeerCall[[Sequence[LogKey]], list[bool]](
        "POST", "logs/deleted", body="list of logs"
    )
    logs_whole = PeerCall[[Sequence[LogKey]], list[bytes | None]](
        "POST", "logs/whole", body="list of logs"
    )
    log_search = PeerCall[[LogSearchRequest], SearchAnswer](
        "POST",
        "search",
        body="search request",
        read_seconds=_SLOW_SECONDS,
        response_bytes_max=8 * _MIB,
    )
    run_history_days = PeerCall[[], Checksums]("GET", "ledger/days", read_seconds=_SLOW_SECONDS)
    run_history_parts = PeerCall[[str], Checksums](
        "GET", "ledger/parts", query=("day",), read_seconds=_SLOW_SECONDS
    )
    run_history_rows = PeerCall[[str, str], list[Run]](
        "GET", "ledger/rows", query=("first", "last"), response_bytes_max=64 * _MIB
    )
    totals_index = PeerCall[[], TotalsIndex]("GET", "totals/index", read_seconds=_SLOW_SECONDS)
    totals_page = PeerCall[[tuple[int, str]], TotalsPage](
        "POST",
        "totals/page",
        body="day and job",
        read_seconds=_SLOW_SECONDS,
        response_bytes_max=256 * _MIB,
    )
    audit_days = PeerCall[[], Checksums]("GET", "audit/days", read_seconds=_SLOW_SECONDS)
    audit_entries = PeerCall[[str, str], tuple[list[AuditEntry], str]](
        "GET", "audit/entries", query=("day", "after"), response_bytes_max=64 * _MIB
    )
    audit_report = PeerCall[[Sequence[Anchor]], ChainReport](
        "POST", "audit/verify", body="verification request", read_seconds=_SCAN_SECONDS
    )

    async def verify_audit(self, node_http: str, anchors: Sequence[Anchor]) -> ChainReport:
        """Have another member verify its audit log, failing fast if it is unresponsive."""
        await self.status(node_http)
        return await self.audit_report(node_http, anchors)

    @abstractmethod
    async def call(self, call: PeerCall[..., R], node_http: str, *arguments: object) -> R | None:
        """Send one of the calls above."""

    @abstractmethod
    def log_stream(
        self, node_http: str, key: LogKey, *, offset: int, follow: bool
    ) -> AsyncIterator[bytes]:
        """Yield the framed bytes of another node's copy of a log, starting at `offset`.

        Stops at the end of the copy or, with `follow`, when the copy is finalized. Raises NotFound
        if the node has no copy, and Unreachable if the connection breaks.
        """

    @abstractmethod
    async def is_ready(self, node_http: str) -> bool:
        """Check, without authentication, that a node is caught up and has a leader."""

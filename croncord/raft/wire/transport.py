"""The pysyncobj transport: manages connections between nodes and exchanges messages.

Each pair of nodes keeps one connection. The node with the greater name opens it. The other node
also tries after a delay, because the first may not know about it yet.
"""

import errno
import logging
import os
import socket
import time
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from typing import Final

from pysyncobj.node import Node
from pysyncobj.poller import POLL_EVENT_TYPE as EVENTS
from pysyncobj.poller import createPoller
from pysyncobj.transport import Transport

from croncord.domain.divergence import unproven_check
from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.errors import DuplicateMember
from croncord.net.addresses import listen_hosts
from croncord.raft.engine.membership import Member, voter
from croncord.raft.engine.pysyncobj_base import Halted
from croncord.raft.entrylog import UNMARKED
from croncord.raft.wire.connection import Connection
from croncord.raft.wire.duplicates import DuplicateGuard, Process, decode_process
from croncord.raft.wire.handshake import Handshake, Hello
from croncord.raft.wire.messages import Message
from croncord.raft.wire.resolve import Resolver, Target, split_address
from croncord.raft.wire.stream import EitherStream, PlainStream, Stream, TlsStream
from croncord.raft.wire.unproven import UnprovenCalls
from croncord.state.port import RefusedCopy
from croncord.text.os_errors import cannot_listen, os_error_text
from croncord.tls.node_certificate import NodeTls

_log = logging.getLogger(__name__)

HANDSHAKES_MAX: Final = 32
"""Concurrent handshakes on the Raft port. Further connections are closed at once."""
RETRY_SECONDS: Final = 0.3
RETRY_SECONDS_LESSER: Final = 1.5
"""The node with the lesser name waits longer before it opens a connection."""
PING_SECONDS: Final = 1.0
SILENCE_SECONDS: Final = 4.0
"""A connection that receives nothing for this long is considered half-open."""
REPORT_SECONDS: Final = 1.0
"""How often the connected processes are reported to the peers, besides at every change."""
_QUIET_LOG_SECONDS: Final = 30.0
_HAS_RIVAL: Final = "it is not the only process that runs under this name"
_IS_FOREIGN: Final = "it belongs to a different cluster"
_IS_NOT_UPGRADED: Final = "it runs an earlier release below feature level 7"
_FOREIGN_SECONDS: Final = 10.0
"""How long a node of another cluster is reported after its last handshake."""


class _ForeignNode(Member):
    """A node of another cluster. Its messages never reach the engine."""


class WireTransport(Transport):  # type: ignore[misc]  # pysyncobj ships no types
    """Encrypted connections to the members, driven by the engine's poller."""

    def __init__(
        self,
        *,
        name: str,
        listen: str,
        secret: bytes | None,
        accepted: Sequence[bytes] = (),
        tls: NodeTls | None = None,
        instance: str = "",
    ) -> None:
        """`instance` identifies this process. Without it, copies of a node are not detected."""
        super().__init__(None, None, [])
        self.poller = createPoller("auto")
        self._name = name
        self._listen = listen
        self._secret = secret
        self._accepted = accepted
        self._tls = tls
        self._without_tls: set[str] = set()
        """Nodes to try without TLS next, during a migration to TLS."""
        self._unreached: dict[str, tuple[str, float]] = {}
        """Why there is no connection to a node, and since when."""
        self._nodes: dict[str, Node] = {}
        self._connections: dict[str, Connection] = {}
        self._handshaking: set[Connection] = set()
        self._dialling: dict[str, Connection] = {}
        self._tried_at: dict[str, float] = {}
        self._tries: Counter[str] = Counter()
        self._logged_at: dict[str, float] = {}
        self._to_flush: deque[Connection] = deque()
        self._resolver = Resolver()
        self._listener: socket.socket | None = None
        self._accept_after = 0.0
        self._ticked_at = time.monotonic()
        self.disk = ""
        """The disk ID that this node sends in its hello."""
        self.level = UNMARKED
        """The feature level of this node's log."""
        self.cluster_id = ""
        self.is_leader = False
        self._foreign_at: dict[str, float] = {}
        self._unproven = UnprovenCalls()
        self._unknown_level = 0
        self.advertised = ""
        """The address that other nodes connect to. Empty means the listen address."""
        self.addresses: Mapping[str, str] = {}
        """Current node addresses, which may differ from those in the Raft log."""
        self.hints: dict[str, str] = {}
        """Alternative node addresses, for nodes that moved after their address was committed."""
        self._refused: frozenset[str] = frozenset()
        self._hellos: dict[Connection, Hello] = {}
        self._instance = instance
        self._guard = DuplicateGuard()
        self._report_at = 0.0
        self._original: Process | None = None
        """The process that this one duplicates, once a peer has reported it."""

    # pysyncobj's interface

    @property
    def ready(self) -> bool:
        """Always true, because `bind` is called before the engine starts."""
        return True

    def waitReady(self) -> None:  # noqa: N802 - pysyncobj's Transport
        """Do nothing, because the transport is always ready."""

    def addNode(self, node: Node) -> None:  # noqa: N802 - pysyncobj's Transport
        """Keep a connection to this node from now on."""
        self._nodes[node.id] = node
        self._tried_at.pop(node.id, None)

    def dropNode(self, node: Node) -> None:  # noqa: N802 - pysyncobj's Transport
        """Close the connection to a node that was removed."""
        self._nodes.pop(node.id, None)
        self._unreached.pop(node.id, None)
        connection = self._connections.get(node.id)
        if connection is not None:
            connection.flush()
            # A joining node also drops current members temporarily, while it replays older log
            # entries.
            connection.close("it is not in this node's list of members")

    def send(self, node: Node, message: Message) -> bool:
        """Queue a message for the next `flush`."""
        connection = self._connections.get(node.id)
        if connection is None or connection.closed:
            return False
        if not connection.unsent_bytes:
            self._to_flush.append(connection)
        connection.send(message)
        return not connection.closed

    def destroy(self) -> None:
        if self._listener is not None:
            self.poller.unsubscribe(self._listener.fileno())
            self._listener.close()
        for connection in [*self._connections.values(), *self._handshaking]:
            connection.flush()
            connection.close("this node is stopping")

    # Extensions

    def refuse(self, disks: frozenset[str]) -> None:
        """Disconnect and reject these disks, and notify them of their removal."""
        self._refused = disks
        for connection, hello in list(self._hellos.items()):
            if hello.disk in disks:
                self._dismiss(connection)

    def disconnect(self, node: Node) -> None:
        """Close the connection to a node that has turned out to belong to another cluster."""
        if connection := self._connections.get(node.id):
            connection.close(_IS_FOREIGN)

    def _dismiss(self, connection: Connection) -> None:
        connection.send({"type": "gone"})
        connection.flush()
        connection.close("it was removed from the cluster")

    def bind(self) -> str:
        """Start listening and return the address with the actual port. Raises ConfigError."""
        host, port = split_address(self._listen)
        first, *others = listen_hosts(host)
        family = socket.AF_INET6 if ":" in first else socket.AF_INET
        try:
            listener = socket.create_server(
                (first, port), family=family, backlog=64, dualstack_ipv6=bool(others)
            )
        except OSError as error:
            raise cannot_listen("raft", self._listen, error) from error
        listener.setblocking(False)
        self._listener = listener
        self.poller.subscribe(listener.fileno(), self._on_accept, EVENTS.READ)
        if port == 0:
            self._listen = f"{host}:{listener.getsockname()[1]}"
        return self._listen

    def flush(self) -> None:
        """Send what was queued since the last call."""
        while self._to_flush:
            self._to_flush.popleft().flush()

    def pending(self, node: Node) -> int:
        """Return the number of unsent bytes for a node."""
        connection = self._connections.get(node.id)
        return 0 if connection is None else connection.unsent_bytes

    def is_at_rest(self) -> bool:
        """Check that all nodes are connected, and that no handshake or retry waits for a tick."""
        is_waiting = self._handshaking or self._accept_after
        return not is_waiting and self._nodes.keys() <= self._connections.keys()

    def _check_may_continue(self) -> None:
        if self._unknown_level:
            raise Halted(
                f"The cluster is at feature level {self._unknown_level}, but this release of CronCord supports "
                f"feature levels up to {LEVEL}",
                hint="Install the release that the other nodes run, and start this node again.",
            )
        if self._original is not None:
            raise DuplicateMember.of(self._name, self._original.address)

    def on_tick(self) -> None:
        """Open missing connections, close stuck ones and ping idle ones."""
        self._check_may_continue()
        now = time.monotonic()
        if self._accept_after and now > self._accept_after and self._listener is not None:
            self._accept_after = 0.0
            self.poller.subscribe(self._listener.fileno(), self._on_accept, EVENTS.READ)
        for connection in [c for c in self._handshaking if now > c.deadline]:
            silent = (
                "it is not responding"
                if connection.is_client
                else "it did not authenticate in time"
            )
            connection.close(silent)
        paused = now - self._ticked_at
        self._ticked_at = now
        for connection in list(self._connections.values()):
            if paused > PING_SECONDS:
                connection.read_at += paused  # data that arrived during the pause is still unread
            if now - connection.read_at > SILENCE_SECONDS:
                connection.close("it is not responding")
        if now >= self._report_at:
            self._report_processes()
        self.keep_alive()
        for node in list(self._nodes.values()):
            if node.id not in self._connections and node.id not in self._dialling:
                self._dial(node, now)

    def keep_alive(self) -> None:
        """Ping idle connections."""
        now = time.monotonic()
        for connection in list(self._connections.values()):
            if now - connection.wrote_at > PING_SECONDS and not connection.unsent_bytes:
                connection.send({"type": "ping"})
                connection.flush()

    def _dial(self, node: Node, now: float) -> None:
        tried_at = self._tried_at.get(node.id)
        if tried_at is None:
            wait = 0.0 if self._name > node.id else RETRY_SECONDS_LESSER
            self._tried_at[node.id] = now + wait - RETRY_SECONDS
            return
        if now - tried_at < RETRY_SECONDS:
            return
        self._tried_at[node.id] = now + (
            0.0 if self._name > node.id else RETRY_SECONDS_LESSER - RETRY_SECONDS
        )
        address = self._next_address(node)
        target = self._resolver.resolve(address)
        if target is None:
            self._note_unreached(node.id, f"it cannot be reached: cannot resolve {address}")
            return
        try:
            sock = _start_connecting(target)
        except OSError as error:
            self._log_failure(node.id, f"it cannot be reached: {os_error_text(error)}")
            return
        self._dialling[node.id] = self._wrap(
            sock, self._client_stream(sock, node.id), is_client=True
        )

    def _next_address(self, node: Node) -> str:
        """Return the next address to try, alternating between the committed one and the hint."""
        state = self.addresses.get(node.id) or node.address
        hint = self.hints.get(node.id, state)
        self._tries[node.id] += 1
        return hint if self._tries[node.id] % 2 == 0 else state

    def _client_stream(self, sock: socket.socket, name: str) -> Stream:
        tls = self._tls
        if tls is None or (not tls.required and name in self._without_tls):
            return PlainStream(sock)
        return TlsStream(sock, tls.contexts.raft_client, is_client=True)

    def _server_stream(self, sock: socket.socket) -> Stream:
        if self._tls is None:
            return PlainStream(sock)
        context = self._tls.contexts.raft_server
        if self._tls.required:
            return TlsStream(sock, context, is_client=False)
        return EitherStream(sock, context)

    def _wrap(self, sock: socket.socket, stream: Stream, *, is_client: bool) -> Connection:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        handshake = Handshake(
            name=self._name,
            address=self.advertised or self._listen,
            disk=self.disk,
            instance=self._instance,
            level=self.level if self.level >= OLDEST_LEVEL else None,
            cluster_id=self.cluster_id,
            is_leader=self.is_leader,
            secret=self._secret,
            accepted=self._accepted,
            is_client=is_client,
        )
        connection = Connection(
            sock,
            self.poller,
            handshake,
            stream=stream,
            is_client=is_client,
            on_open=self._on_open,
            on_message=self._on_message,
            on_close=self._on_close,
        )
        self._handshaking.add(connection)
        return connection

    def _on_accept(self, descriptor: int, _events: int) -> None:
        if self._listener is None:
            return
        for _ in range(8):
            try:
                sock, _address = self._listener.accept()
            except BlockingIOError:
                return
            except OSError:
                # Out of descriptors: stop accepting for a moment instead of spinning.
                self.poller.unsubscribe(descriptor)
                self._accept_after = time.monotonic() + 0.2
                return
            if len(self._handshaking) >= HANDSHAKES_MAX:
                sock.close()
                continue
            sock.setblocking(False)
            self._wrap(sock, self._server_stream(sock), is_client=False)

    def _on_open(self, connection: Connection, theirs: Hello) -> Node | None:
        """Return the authenticated node, or None to decline its connection."""
        self._handshaking.discard(connection)
        expected = next((n for n, c in self._dialling.items() if c is connection), None)
        if expected is not None:
            del self._dialling[expected]
        if name_error := self._name_error(theirs.name, expected, connection.peer_names):
            self._log_failure(expected or theirs.name, name_error)
            return None
        if theirs.is_foreign_to(self.cluster_id):
            return self._decline_foreign(connection, theirs)
        return self._admit(connection, theirs)

    def _decline_foreign(self, connection: Connection, theirs: Hello) -> Node:
        connection.node = node = _ForeignNode(theirs.name, theirs.address)
        self._foreign_at[theirs.name] = time.monotonic()
        self._log_failure(theirs.name, _IS_FOREIGN)
        self._report_foreign(node, is_leader=theirs.is_leader)
        if connection.is_client:
            self._handshaking.add(connection)  # until the server has read the proof and responded
        elif theirs.disk in self._refused:
            self._dismiss(connection)
        else:
            connection.flush()
            connection.close(_IS_FOREIGN)
        return node

    def _report_foreign(
        self, node: Node, *, is_leader: bool = False, refuses_disk: bool = False
    ) -> None:
        report = {"type": "foreign", "is_leader": is_leader, "refuses_disk": refuses_disk}
        self._onMessageReceived(node, report)

    def foreign_nodes(self) -> tuple[str, ...]:
        """Return the nodes of other clusters that were refused recently. Any thread."""
        since = time.monotonic() - _FOREIGN_SECONDS
        return tuple(sorted(name for name, at in self._foreign_at.copy().items() if at > since))

    def _admit(self, connection: Connection, theirs: Hello) -> Node | None:
        """Admit a node of this cluster, replacing its older connection."""
        if theirs.level is not None and theirs.level > LEVEL:
            self._unknown_level = theirs.level
            return None
        if self._is_not_upgraded(theirs):
            self._log_failure(theirs.name, _IS_NOT_UPGRADED)
            return None
        if theirs.disk and theirs.disk in self._refused:
            self._dismiss(connection)
            return None
        if self._is_guarded(theirs) and (rival := self._guard.rival_of(theirs, self._processes())):
            self._decline_copy(connection, theirs, rival)
            return None
        key = theirs.name
        node = self._nodes.get(key) or voter(key, theirs.address)
        older = self._connections.get(key)
        if older is not None:
            if self._keeps_older(older, connection, theirs.name):
                return None
            older.close("it reconnected")
        self._connections[key] = connection
        self._unreached.pop(key, None)
        self._foreign_at.pop(key, None)
        self._hellos[connection] = theirs
        connection.node = node
        if self._is_guarded(theirs):
            self._guard.admit(theirs, time.monotonic())
            self._report_processes()
        self._onNodeConnected(node)
        return node

    def _is_not_upgraded(self, theirs: Hello) -> bool:
        """Whether it would stop at the entry with which this node, as a leader, opens the log."""
        if self.level >= OLDEST_LEVEL or theirs.level is None or theirs.level >= OLDEST_LEVEL:
            return False
        # The only voter of 0.7.0 states no level, although its log has reached it.
        return not (theirs.is_leader and theirs.level == UNMARKED)

    def _is_guarded(self, theirs: Hello) -> bool:
        """Whether both sides identify their processes."""
        return bool(self._instance and theirs.instance and theirs.disk)

    def _guarded(self) -> list[tuple[Connection, Hello]]:
        return [(link, hello) for link, hello in self._hellos.items() if self._is_guarded(hello)]

    def _processes(self) -> list[Process]:
        return [self._guard.describe(hello, link.reads) for link, hello in self._guarded()]

    def _report_processes(self) -> None:
        """Send every peer the processes that this node is connected to."""
        now = time.monotonic()
        self._report_at = now + REPORT_SECONDS
        report = {"type": "connected", "processes": [it.encode(now) for it in self._processes()]}
        for connection, _ in self._guarded():
            self.send(connection.node, report)

    def _decline_copy(self, connection: Connection, theirs: Hello, rival: Process) -> None:
        """Close the connection. The process retries until its rival is known to be alive."""
        now = time.monotonic()
        if self._guard.is_copy(theirs, rival, now):
            origin = f"{connection.peer_host} (Raft address {theirs.address})"
            self._guard.note_refusal(theirs.name, origin, now)
            if self._is_time_to_log(f"copy of {theirs.name}"):
                _log.warning("refused a second process running as %s from %s", theirs.name, origin)
            connection.send({"type": "duplicate", "processes": [rival.encode(now)]})
        connection.flush()
        connection.close(_HAS_RIVAL)

    def _on_message(self, node: Node, message: Message) -> None:
        if isinstance(node, _ForeignNode):
            self._report_foreign(node, refuses_disk=message["type"] == "gone")
            return
        if message["type"] not in {"connected", "duplicate"}:
            self._onMessageReceived(node, message)
            return
        now = time.monotonic()
        processes = [decode_process(row, now) for row in message["processes"]]
        if message["type"] == "duplicate":
            rivals = (it for it in processes if it.is_rival_of(self.disk, self._instance))
            self._original = next(filter(self._guard.must_stop, rivals), self._original)
            return
        self._guard.receive(node.id, processes)
        for connection, hello in self._guarded():
            if self._guard.must_disconnect(self._guard.describe(hello, connection.reads)):
                connection.close(_HAS_RIVAL)

    def refused_copies(self) -> dict[str, RefusedCopy]:
        """Return the copies of members that this node has refused, by name. Any thread."""
        return self._guard.refused(time.monotonic())

    def _name_error(self, name: str, expected: str | None, proved: frozenset[str] | None) -> str:
        """Return an error message if the peer's name is not acceptable, otherwise ""."""
        if expected is not None and name != expected:
            return f"it is not at the expected address: {name} responded there instead"
        if name == self._name:
            return "it has the same name as this node"
        if proved is not None and name not in proved:
            return f"its certificate was issued for {', '.join(sorted(proved))}, not for {name}"
        return ""

    def _keeps_older(self, older: Connection, newer: Connection, their_name: str) -> bool:
        """After simultaneous dials, keep the connection opened by the greater node name."""
        opener_is_greater = newer.is_client == (self._name > their_name)
        return not opener_is_greater and time.monotonic() - older.opened_at < SILENCE_SECONDS

    def _on_close(self, connection: Connection, reason: str) -> None:
        self._handshaking.discard(connection)
        if self._hellos.pop(connection, None) is not None:
            self._report_at = 0.0
        for name, dialled in list(self._dialling.items()):
            if dialled is connection:
                del self._dialling[name]
                self._log_failure(name, reason)
                if connection.was_established:  # otherwise the address failed, not the protocol
                    self._without_tls ^= {name}
        node = connection.node
        if node is None and not connection.is_client and reason != _HAS_RIVAL:
            self._log_failure("an unidentified client", reason, "from")
            self._note_unproven(connection.unproven_host)
        if node is None:
            return
        if self._connections.get(node.id) is connection:
            del self._connections[node.id]
            self._guard.forget(node.id)
            self._log_failure(node.id, reason)
            self._onNodeDisconnected(node)

    def _note_unproven(self, host: str) -> None:
        if not host or self._nodes:
            return
        self._unproven.note(host, time.monotonic())
        if (first := self.unproven_host()) and self._is_time_to_log("unproven calls"):
            check = unproven_check(first)
            _log.warning("%s. %s", check.message, check.advice)

    def unproven_host(self) -> str:
        """Return a host that keeps failing to authenticate at this single node. Any thread."""
        return self._unproven.persistent_host(time.monotonic())

    def unreached(self) -> dict[str, tuple[str, float]]:
        """Return why there is no connection to a node, and since when (monotonic). Any thread."""
        return self._unreached.copy()

    def _note_unreached(self, name: str, reason: str) -> None:
        if name in self._nodes and name not in self._connections:
            _, since = self._unreached.get(name, ("", time.monotonic()))
            does = reason.removeprefix("it ")
            description = does if does != reason else f"is unreachable: {reason}"
            self._unreached[name] = (description, since)

    def _log_failure(self, name: str, reason: str, way: str = "to") -> None:
        """Log a connection failure, rate-limited per node."""
        self._note_unreached(name, reason)
        if self._is_time_to_log(name):
            _log.info("no Raft connection %s %s: %s", way, name, reason)

    def _is_time_to_log(self, subject: str) -> bool:
        now = time.monotonic()
        if now - self._logged_at.get(subject, -_QUIET_LOG_SECONDS) < _QUIET_LOG_SECONDS:
            return False
        self._logged_at[subject] = now
        return True


def _start_connecting(target: Target) -> socket.socket:
    """Return a socket whose connection is in progress. Raises OSError."""
    family, place = target
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.setblocking(False)
    number = sock.connect_ex(place)
    if number not in (0, errno.EINPROGRESS):
        sock.close()
        raise OSError(number, os.strerror(number))
    return sock

"""Writes the data directories with which the demo nodes start, as a restore does for one node."""

import asyncio
import secrets
import shutil
import tempfile
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from croncord import __version__
from croncord.daemon.demo.attempts import Attempts
from croncord.daemon.demo.history import ADMIN, AGE, History
from croncord.daemon.demo.shell import Shell
from croncord.daemon.demo.simulation import Simulation
from croncord.domain.auth.credentials import Link, Token
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.domain.runs.record import milliseconds
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.raft.installing import install
from croncord.service.auth.authentication import LINK_SECONDS
from croncord.service.auth.sessions import seal_link, session_of
from croncord.service.auth.users import sha256
from croncord.state.auth.sessions import PutLink
from croncord.state.auth.tokens import PutToken
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import InitCluster


class Member(NamedTuple):
    name: str
    url: str
    raft: str


class Access(NamedTuple):
    """The admin's credentials."""

    token: str
    link: str
    """The secret of a one-time sign-in link."""


def simulate(members: Sequence[Member], end: datetime) -> Simulation:
    """Return the cluster after its history up to `end`."""
    with tempfile.TemporaryDirectory() as scratch, Shell(Path(scratch)) as shell:
        cluster = Simulation(end - AGE, Attempts(shell, Path(scratch), end))
        _found(cluster, members)
        History(cluster, end).play()
    return cluster


async def create(directory: Path, members: Sequence[Member], now: datetime) -> Access:
    """Create a data directory for each member, under its name."""
    cluster = await asyncio.to_thread(simulate, members, now)
    access = _let_admin_in(cluster)
    first, *others = (directory / it.name for it in members)
    first.mkdir(mode=0o700)
    await _write_stores(first, cluster)
    for data_dir in others:
        shutil.copytree(first, data_dir)
    voters = {it.name: it.raft for it in members}
    for name, address in voters.items():
        install(
            directory / name,
            cluster.state,
            name=name,
            address=address,
            index=cluster.index,
            term=cluster.term,
            voters=voters,
        )
    return access


def _found(cluster: Simulation, members: Sequence[Member]) -> None:
    now = cluster.now
    cluster_id = secrets.token_hex(8)
    key = secrets.token_bytes(32)
    by = f"node:{members[0].name}"
    cluster.do(InitCluster(at=now, by=by, cluster_id=cluster_id, session_key=key))
    for name, url, raft in members:
        node = Node(
            name=name,
            http=url,
            raft=raft,
            version=__version__,
            level=LEVEL,
            joined_at=now,
            changed_at=now,
        )
        cluster.do(PutNode(at=now, by=f"node:{name}", node=node))


def _let_admin_in(cluster: Simulation) -> Access:
    now = cluster.now
    by = f"user:{ADMIN}"
    session = replace(session_of(cluster.state.users[ADMIN]), id=secrets.token_urlsafe(24))
    access = Access(secrets.token_urlsafe(24), seal_link(session, cluster.state.session_key))
    token = Token(
        id=secrets.token_hex(8),
        name=f"{ADMIN}-cli",
        role="admin",
        sha256=sha256(access.token),
        created_at=now,
        created_by=by,
    )
    expires_at = now + timedelta(seconds=LINK_SECONDS)
    link = Link(sha256=sha256(access.link), purpose="signin", expires_at=expires_at)
    cluster.do(PutToken(at=now, by=by, token=token))
    cluster.do(PutLink(at=now, by=by, link=link))
    return access


async def _write_stores(data_dir: Path, cluster: Simulation) -> None:
    logs = await LogStore.start(data_dir / "logs")
    await logs.local.take_whole(cluster.attempts.logs)
    await logs.stop()

    run_history = await RunHistoryStore.start(data_dir / "ledger")
    run_history.put(list(cluster.runs.values()))
    await run_history.flush()
    await run_history.totals.declare_complete(milliseconds(cluster.start))
    await run_history.totals.save()
    await run_history.stop()

    audit = await AuditLog.start(data_dir / "audit")
    audit.put(cluster.audit)
    await audit.stop()

"""Generates the data directories of a cluster that has been in use for a year.

    python benchmarks/scale/year_old_cluster.py DIRECTORY [--size tenth|full]

The full size has 10,000 jobs and about 5 million run records, and needs 7 GB for each member that is
started. The history is written once and then used in place. The replicated state is installed anew for
each start, so that no run was missed in between. The history ends when it was generated: generate it
again after a day or so.
"""

import argparse
import asyncio
import contextlib
import hashlib
import json
import secrets
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import cached_property
from itertools import islice
from pathlib import Path

from msgspec.structs import replace
from sample_history import NODES, TERM, kept_runs, sample_run, write_history
from sample_jobs import TEAMS, VERSIONS, sample_jobs

import croncord
from croncord.domain.auth.credentials import Grant, User
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.raft.installing import install
from croncord.raft.snapshotfile import SnapshotMeta, read_snapshot, write_snapshot
from croncord.service.auth.sessions import seal, session_of
from croncord.state.apply import apply
from croncord.state.image import decode_image, encode_image
from croncord.state.jobs import PutJob
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState
from croncord.state.tables.recent_runs import RECENT_KEPT

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster"))

# Found by the line above.
from harness import Fleet, FleetNode, wait_for

SIZES = {"tenth": 1000, "full": 10_000}
SEED = 1
ADMINS = tuple(f"admin-{number}" for number in range(50))
VIEWERS = tuple(f"viewer-{number}" for number in range(50))
"""Viewer N is limited to the tag of team N % 5."""
START_SECONDS = 1200

_HISTORY = ("ledger", "logs")
_INDEX = 1000


class YearOldCluster:
    """Generated data in a directory. Only one cluster at a time can use its history."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        manifest = json.loads((directory / "manifest.json").read_text())
        self.jobs = sample_jobs(manifest["jobs"], SEED)
        self.run_count: int = manifest["runs"]
        self._until: int = manifest["until"]

    @classmethod
    def generate(cls, directory: Path, job_count: int) -> "YearOldCluster":
        """Write the history unless the directory already has it."""
        manifest = directory / "manifest.json"
        if not manifest.exists():
            first = directory / NODES[0]
            first.mkdir(mode=0o700, parents=True)
            until = int(time.time()) - 60
            runs = asyncio.run(write_history(first, sample_jobs(job_count, SEED), until))
            manifest.write_text(json.dumps({"jobs": job_count, "runs": runs, "until": until}))
        return cls(directory)

    @property
    def has_copies(self) -> bool:
        """Whether all members have the history. They copy it from the first at their first start."""
        return all((self.directory / name / part).exists() for name in NODES for part in _HISTORY)

    @cached_property
    def state(self) -> ClusterState:
        """The replicated state, cached on disk for each version of the code that builds it."""
        path = self.directory / f"state-{_code_digest()}"
        if path.exists():
            state: ClusterState = read_snapshot(path, decode_image)[1][0]
            return state
        state = self._build_state()
        _write_state(path, state, {})
        return state

    def _build_state(self) -> ClusterState:
        end = datetime.fromtimestamp(self._until, UTC)
        born = end - timedelta(days=365)
        state = ClusterState()
        state.cluster_id, state.session_key = "00000000000000aa", bytes(range(32))
        state.term, state.fence = TERM, self._until
        for job in self.jobs:
            for number, spec in enumerate(job.versions()):
                at = born + timedelta(days=270) * number / VERSIONS
                command = PutJob(at=at, by="user:admin-0", job_id=job.id, spec=spec, next_due=end)
                assert apply(state, command).refusal is None
            for due, result in reversed([*islice(kept_runs(job, self._until), RECENT_KEPT)]):
                state.close_run(sample_run(job, due, result))
        for name in ADMINS:
            state.users[name] = User(name=name, role="admin", password="", created_at=born)
        for number, name in enumerate(VIEWERS):
            grants = (Grant(tags=(TEAMS[number % len(TEAMS)],)),)
            state.users[name] = replace(
                state.users[ADMINS[0]], name=name, role="viewer", grants=grants
            )
        return state

    def cookie(self, user: str) -> str:
        """Return the `Cookie` header of a session of this user."""
        state = self.state
        session = replace(session_of(state.users[user]), id=user, expires=int(time.time()) + 7200)
        suffix = hashlib.sha256(state.cluster_id.encode()).hexdigest()[:8]
        return f"croncord_{suffix}={seal(session, state.session_key)}"

    @contextlib.contextmanager
    def running(
        self,
        members: int = len(NODES),
        *,
        without_history_in: Path | None = None,
        program: tuple[str, ...] = FleetNode.PROGRAM,
    ) -> Iterator[Fleet]:
        """Start real nodes on the data, or on the same state in another directory."""
        fleet = Fleet(without_history_in or self.directory, members).running(program)
        for node in fleet.nodes:
            _clear(node)
            if without_history_in is None:
                self._copy_history(node.data_dir)
        self._install_state(fleet.nodes)
        try:
            fleet.start_nodes()
            fleet.wait_ready(START_SECONDS)
            yield fleet
        finally:
            fleet.close()

    def _copy_history(self, data_dir: Path) -> None:
        for part in _HISTORY:
            if not (data_dir / part).exists():
                partial = data_dir / f"{part}.partial"
                shutil.copytree(self.directory / NODES[0] / part, partial)
                partial.rename(data_dir / part)

    def _install_state(self, nodes: Sequence[FleetNode]) -> None:
        state, now = self.state, datetime.now(UTC).replace(microsecond=0)
        for job in self.jobs:
            last = datetime.fromtimestamp(job.last_due(int(now.timestamp())), UTC)
            next_due = last + timedelta(seconds=job.period)
            state.put_job(replace(state.jobs[job.id], decided_until=last, next_due=next_due))
        state.nodes.clear()
        for node in nodes:
            state.nodes[node.name] = Node(
                name=node.name,
                http=node.url,
                raft=node.raft,
                level=LEVEL,
                joined_at=now,
                changed_at=now,
            )
        snapshot = self.directory / "snapshot"
        _write_state(snapshot, state, {node.name: node.raft for node in nodes})
        for node in nodes:
            # `install` writes a snapshot for a single member. Only its journal is used.
            place = {"name": node.name, "address": node.raft}
            install(node.data_dir, ClusterState(), **place, index=_INDEX, term=TERM)
            shutil.copy(snapshot, node.data_dir / "raft" / "snapshot")
        snapshot.unlink()
        if len(nodes) == 1:  # it gets no secret from the fleet, and with data it creates none
            secret = nodes[0].data_dir / "cluster.secret"
            secret.touch(mode=0o600)
            secret.write_text(secrets.token_urlsafe(32))


def queue_behind_lock(node: FleetNode, count: int = 5000) -> None:
    """Start a run that holds a lock, and queue this many backfill runs that need the same lock."""
    holder = {"name": "lock-holder", "script": "sleep 3600", "locks": ["db"]}
    node.post("/api/v1/jobs", holder)
    path = f"/api/v1/runs/{node.post('/api/v1/jobs/lock-holder/run')['id']}"
    wait_for(lambda: node.get(path)["state"] == "running", what="the lock to be held")
    end = datetime.now(UTC).replace(minute=30) - timedelta(hours=1)
    for first in range(0, count, 500):
        name, size = f"queued-{first}", min(500, count - first)
        job = {"name": name, "script": "true", "schedule": "0 * * * *", "locks": ["db"]}
        node.post("/api/v1/jobs", job)
        start = end - timedelta(hours=size)
        backfill = {"since": start.isoformat(), "until": end.isoformat(), "max_parallel": 20}
        node.post(f"/api/v1/jobs/{name}/backfill", backfill)


def _clear(node: FleetNode) -> None:
    """Delete everything but the history that an earlier start left."""
    node.log.unlink(missing_ok=True)
    node.data_dir.mkdir(mode=0o700, exist_ok=True)
    for path in node.data_dir.iterdir():
        if not path.is_dir():
            path.unlink()
        elif path.name not in _HISTORY:
            shutil.rmtree(path)


def _write_state(path: Path, state: ClusterState, members: dict[str, str]) -> None:
    meta = SnapshotMeta(index=_INDEX, term=TERM, previous_term=TERM, members=members)
    write_snapshot(path, meta, encode_image(copy_state(state), []))


def _code_digest() -> str:
    package = Path(croncord.__file__).parent
    sources = [*package.glob("state/**/*.py"), *package.glob("domain/**/*.py")]
    return hashlib.sha256(b"".join(map(Path.read_bytes, sorted(sources)))).hexdigest()[:12]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("directory", type=Path, help="the data is written to DIRECTORY/SIZE")
    parser.add_argument("--size", choices=SIZES, default="tenth")
    options = parser.parse_args()
    cluster = YearOldCluster.generate(options.directory / options.size, SIZES[options.size])
    print(f"{len(cluster.state.jobs):,} jobs, {cluster.run_count:,} runs in {cluster.directory}")


if __name__ == "__main__":
    main()

"""`Backend`: the real services over a one-node cluster in memory, with run history and logs on disk.

Nothing plans or runs here: tests move runs on with `launch`, `write` and `finish`, as nodes do.
"""

import hashlib
import tempfile
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

from croncord.clock import SystemClock
from croncord.daemon.audit_writer import AuditWriter
from croncord.domain.auth.credentials import User
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo
from croncord.features.audit.service import AuditService
from croncord.features.backfills.service import BackfillService
from croncord.features.backups.service import BackupService
from croncord.features.calendars.feeds import CalendarFeeds
from croncord.features.calendars.operations import CalendarDefinition
from croncord.features.calendars.service import CalendarService
from croncord.features.drills.service import DrillService
from croncord.features.heartbeats.service import PingService
from croncord.features.imports.service import ImportService
from croncord.features.notifications import service as notifications
from croncord.features.notifications.service import NotificationService
from croncord.features.saved_views.service import SavedViewService
from croncord.features.search.service import SearchService
from croncord.features.secrets.service import SecretService
from croncord.features.sources.sync import SourceSync
from croncord.features.webhooks.service import WebhookService
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.node.vault import SecretVault
from croncord.protocol.log_frames import STDERR, STDOUT, encode_frame
from croncord.protocol.ports import LogKey
from croncord.protocol.script_syntax import SyntaxResult
from croncord.raft.invitation import Invitations
from croncord.service import Caller, Services
from croncord.service.auth.passwords import Cost, hash_password
from croncord.state.auth.tokens import PutToken
from croncord.state.auth.users import PutUser
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import InitCluster
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion, FinishRuns, RunResult
from croncord.state.runs.scheduling import Assignment, AssignRuns
from tests.support.backend.solo_replica import SoloReplica

ADMIN_TOKEN = "admin-token-of-this-node"
CLUSTER_SECRET = b"the secret of the backend's cluster"
PASSWORD = "correct horse battery"
CHEAP = Cost(n=16, r=1, p=1)
notifications.ANSWER_SECONDS = 0.0  # nobody hands notices out here

VERSION = "0.8.0"
"""Of all nodes: a cluster whose versions differ needs attention."""
ADMIN = Caller("user:ada", "admin", "127.0.0.1")
OPERATOR = Caller("user:bob", "operator", "127.0.0.1")
VIEWER = Caller("user:eve", "viewer", "127.0.0.1")


@contextmanager
def fast_directory():
    """Give a directory in memory where there is one: nothing here is about surviving a crash."""
    memory = Path("/dev/shm")  # noqa: S108  # the directory made in it is private
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as path:
        yield Path(path)


async def no_syntax_check(scripts, _language):
    return [SyntaxResult("unsupported")] * len(scripts)


class Backend:
    """The services and stores of one node, named n1, in a cluster that knows n2 too."""

    def __init__(
        self, replica, run_history, logs, clock, peers, audit, provider=None, policy=None
    ) -> None:
        self.audit = audit
        self.replica = replica
        self.run_history = run_history
        self.logs = logs
        self.clock = clock
        self.node_reports = ()
        self.offsets = {}
        self.run_ids = {}
        self.authority = ""
        self.worker_token = ""
        self.peer_answers = {}
        self.check_syntax = no_syntax_check
        self.services = Services(
            name="n1",
            replica=replica,
            clock=clock,
            run_history=run_history,
            logs=logs,
            peers=peers,
            node_reports=lambda: self.node_reports,
            admin_token_sha256=hashlib.sha256(ADMIN_TOKEN.encode()).hexdigest(),
            check_syntax=lambda *asked: self.check_syntax(*asked),  # noqa: PLW0108 - tests replace it
            invitations=Invitations(CLUSTER_SECRET, lambda: self.worker_token),
            audit=audit,
            vault=SecretVault(b"the cluster secret"),
            authority=lambda: self.authority,
            provider=provider,
            policy=policy,
            peer_answers=lambda: self.peer_answers,
        )
        self.audit_service = self.services.get(AuditService)
        self.backup = self.services.get(BackupService)
        self.drills = self.services.get(DrillService)
        self.search = self.services.get(SearchService)
        self.webhooks = self.services.get(WebhookService)
        self.pings = self.services.get(PingService)
        self.imports = self.services.get(ImportService)
        self.backfills = self.services.get(BackfillService)
        self.calendar_feeds = self.services.get(CalendarFeeds)
        self.calendars = self.services.get(CalendarService)
        self.views = self.services.get(SavedViewService)
        self.secrets = self.services.get(SecretService)
        self.notification_service = self.services.get(NotificationService)

    @classmethod
    async def open(
        cls,
        path,
        *,
        clock=None,
        replica=None,
        peers=None,
        provider=None,
        policy=None,
        nodes=("n1", "n2"),
    ):
        clock = clock or SystemClock()
        replica = replica or SoloReplica("n1")
        await replica.start()
        run_history = await RunHistoryStore.start(path / "ledger")
        (path / "logs").mkdir(mode=0o700, parents=True, exist_ok=True)
        (path / "logs" / "reserve").touch(
            mode=0o600
        )  # or each test writes a megabyte of random bytes
        logs = await LogStore.start(path / "logs", node="n1")
        replica.subscribe(lambda _index, _command, outcome: run_history.put(outcome.rows))
        audit = await AuditLog.start(path / "audit")
        backend = cls(replica, run_history, logs, clock, peers, audit, provider, policy)
        backend.path = path
        backend.services.get(SourceSync).use_cache(path / "sources")
        replica.subscribe(AuditWriter(audit, "n1", prints=False))
        now = clock.now()
        await backend.do(InitCluster(at=now, cluster_id="c1", session_key=b"k" * 32))
        for name in nodes:
            node = Node(
                name=name,
                http=f"http://{name}.example:8470",
                raft=f"{name}.example:8471",
                labels={"disk": name},
                version=VERSION,
                level=LEVEL,
                joined_at=now,
                changed_at=now,
            )
            await backend.do(PutNode(at=now, node=node))
        return backend

    async def put_calendar(self, name, fields):
        return await self.calendars.put(ADMIN, CalendarDefinition(calendar=name, body=fields))

    async def close(self):
        await self.replica.stop()
        await self.logs.stop()
        await self.run_history.stop()
        await self.audit.stop()

    async def do(self, command):
        outcome = await self.replica.propose(command)
        assert outcome.refusal is None, outcome.refusal
        return outcome.value

    # People

    async def add_user(self, name, role="operator", password=PASSWORD, **fields):
        digest = await hash_password(password, CHEAP)
        now = self.clock.now()
        user = User(name=name, role=role, password=digest, created_at=now, **fields)
        await self.do(PutUser(at=now, user=user))

    async def add_token(self, role):
        """Return the secret of a new token of that role."""
        made = await self.services.users.create_token(ADMIN, {"name": f"a {role}", "role": role})
        return made.token

    async def put_token(self, token):
        await self.do(PutToken(at=self.clock.now(), token=token))

    # Jobs and runs

    async def job(self, name="backup", **fields):
        return await self.services.jobs.create(ADMIN, {"name": name, "script": "true\n", **fields})

    async def run(self, name="backup", **fields):
        return await self.services.jobs.run(ADMIN, name, **fields)

    async def launch(self, run_id, *, node="n1", replicas=("n1",)):
        """Assign the run, claim it, and open its output."""
        at, run = self.clock.now(), self.replica.state.open_runs[run_id]
        assignment = Assignment(run_id=run_id, attempt=run.attempt, node=node, replicas=replicas)
        await self.do(AssignRuns(at=at, term=self.replica.state.term, assignments=(assignment,)))
        claims = (Claim(run_id=run_id, attempt=run.attempt),)
        assert await self.do(ClaimRuns(at=at, node=node, claims=claims)) == (run_id,)
        await self.logs.open(LogKey(run_id, run.attempt), started_at=at)

    async def write(self, run_id, data, *, stream=STDOUT, attempt=1):
        key = LogKey(run_id, attempt)
        frames = encode_frame(stream, data, 7)
        offset = self.offsets.get(key, 0)
        self.offsets[key] = await self.logs.append(key, offset, frames)

    async def finish(
        self, run_id, state="succeeded", *, attempt=1, node="n1", took=timedelta(), **fields
    ):
        """Close the log and report the end."""
        info = await self.logs.close(LogKey(run_id, attempt))
        log = LogInfo(
            bytes=info.bytes,
            lines=info.lines,
            truncated_bytes=info.truncated_bytes,
            sha256=info.sha256,
            complete=True,
        )
        at = self.clock.now()
        result = RunResult(
            run_id=run_id,
            attempt=attempt,
            state=RunState(state),
            started_at=at - took,
            finished_at=at,
            exit_code=fields.pop("exit_code", {"succeeded": 0, "failed": 1}.get(state)),
            log=fields.pop("log", log),
            **fields,
        )
        return await self.do(FinishRuns(at=at, node=node, results=(result,)))

    async def lose(self, run_id):
        """Let the leader declare the run lost."""
        run = self.replica.state.open_runs[run_id]
        conclusion = Conclusion(
            run_id=run_id, attempt=run.attempt, state=RunState.LOST, reason="node_down"
        )
        at, term = self.clock.now(), self.replica.state.term
        await self.do(ConcludeRuns(at=at, term=term, conclusions=(conclusion,)))

    async def ran(self, name="backup", *output, state="succeeded"):
        """Run a job from start to end with that output; returns the run's id."""
        run = await self.run(name)
        await self.launch(run.id)
        for data in output:
            await self.write(run.id, data)
        await self.finish(run.id, state)
        return run.id


__all__ = [
    "ADMIN",
    "ADMIN_TOKEN",
    "OPERATOR",
    "PASSWORD",
    "STDERR",
    "VIEWER",
    "Backend",
    "fast_directory",
]

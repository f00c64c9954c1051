"""A member's work for one run, with 20 and with 1,000 connected workers.

The member is a whole daemon in this process, so all its listeners and tasks count. Its workers call
their sessions directly. Work is the number of lines that run on the event loop, in which each step
of a scan counts. Each function's lowest count of several runs leaves out the periodic tasks.
"""

import asyncio
import sys
from collections import Counter
from contextlib import asynccontextmanager
from functools import reduce
from operator import and_

import msgspec
import pytest

from croncord.config.loading import load_settings
from croncord.daemon import daemon
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import JobSpec, Target
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo, run_id
from croncord.protocol.log_frames import END, STDOUT, encode_frame
from croncord.protocol.ports import LogKey
from croncord.protocol.worker import Attach, NumberedRequest, Orders, Propose, Report, StoreOutput
from croncord.service.cluster.worker_access import Peer
from croncord.service.cluster.worker_sessions import ConnectedWorker
from croncord.state.cluster.nodes import PutNode
from croncord.state.commands import encode_command
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.backend.member_and_worker import vitals
from tests.support.nodes.fleet import free_ports
from tests.support.waiting import eventually

pytestmark = [pytest.mark.guard, pytest.mark.full]

LOG = encode_frame(STDOUT, b"done\n", 0) + encode_frame(END, b"{}", 1)
RUNS = 20


class Worker:
    """It has one job, with the worker's name."""

    def __init__(self, sessions, name):
        self.sessions, self.name = sessions, name
        self.has_run = asyncio.Event()
        cluster_id = sessions.replica.state.cluster_id
        greeting = Attach(
            name=name,
            disk=name,
            cluster_id=cluster_id,
            level=LEVEL,
            session_key=bytes(32),
            salt="s",
        )
        self.connection = ConnectedWorker(sessions, greeting, self.receive, Peer(b"", "", ""))

    async def receive(self, message):
        if isinstance(message, Orders) and message.runs:
            self.has_run.set()

    async def propose(self, kind, **fields):
        command = kind(at=self.sessions.now(), **fields)
        assert (await self.sessions.replica.propose(command, timeout_seconds=60)).refusal is None

    async def ask(self, question, kind=object):
        answer = await self.connection.answer(NumberedRequest(1, question))
        assert answer.failure is None
        return msgspec.msgpack.decode(answer.value, type=kind)

    async def submit(self, kind, **fields):
        command = kind(at=self.sessions.now(), node=self.name, **fields)
        await self.ask(Propose(command=encode_command(command)))

    async def join(self):
        name, times = self.name, dict.fromkeys(("joined_at", "changed_at"), self.sessions.now())
        node = Node(name=name, disk=name, role="worker", http="", raft="", level=LEVEL, **times)
        await self.propose(PutNode, node=node)
        spec = JobSpec(name=name, script="true", target=Target(nodes=(name,)))
        await self.propose(PutJob, job_id=name, spec=spec, next_due=None)

    async def report(self):
        await self.ask(Report(vitals=msgspec.structs.replace(vitals(0, 0), name=self.name)))

    async def run_job(self):
        now = self.sessions.now()
        id_ = run_id(self.name, now, "")
        await self.propose(TriggerRun, job_id=self.name, run_id=id_)
        await self.has_run.wait()
        await self.submit(ClaimRuns, claims=(Claim(run_id=id_, attempt=1),))
        log = await self.ask(StoreOutput(key=LogKey(id_, 1), started_at=now, frames=LOG), LogInfo)
        result = RunResult(
            run_id=id_, attempt=1, state=RunState.SUCCEEDED, finished_at=now, exit_code=0, log=log
        )
        await self.submit(FinishRuns, results=(result,))
        assert self.sessions.replica.state.run(id_).state is RunState.SUCCEEDED


@asynccontextmanager
async def member(directory):
    http, raft = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = {"name": "n1", "data_dir": directory, "http": http, "raft": raft}
    started, start = [], daemon.Daemon.start

    async def noted_start(self):
        await start(self)
        started.append(self)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(daemon.Daemon, "start", noted_start)
        patch.setattr(daemon, "configure_log", lambda *_: None)
        serving = asyncio.create_task(daemon.serve(load_settings(flags, {}, None), flags=flags))
        await eventually(lambda: started)
    sessions = started[0]._workers
    try:
        await eventually(sessions.members)
        yield sessions, started[0]._dispatcher
    finally:
        started[0].over.set_result(0)
        await serving


async def lines_of(work):
    lines = Counter()

    def trace(frame, _event, _argument):
        lines[frame.f_code] += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        await work
    finally:
        sys.settrace(before)
    return lines


async def lines_per_run(directory, size):
    async with member(directory) as (sessions, dispatcher):
        workers = [Worker(sessions, f"w{number}") for number in range(size)]
        await asyncio.gather(*(it.join() for it in workers))
        serving = asyncio.gather(
            *(it.connection.run() for it in workers),
            *(it.connection.send_file_watches() for it in workers),
        )
        # Each plan checks the new nodes, until the leader finds that they have reported.
        await asyncio.gather(*(it.report() for it in workers))
        await eventually(lambda: not dispatcher._maybe_silent())
        counts = []
        for worker in workers[:RUNS]:
            for each in workers:
                await each.report()
            counts.append(await lines_of(worker.run_job()))
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)
    return reduce(and_, counts)


async def test_the_work_for_a_run_does_not_grow_with_the_fleet(tmp_path):
    small, large = [await lines_per_run(tmp_path / str(size), size) for size in (20, 1000)]
    assert large.total() < 1.2 * small.total(), (large - small).most_common(5)
    assert not [code for code, lines in (large - small).items() if lines >= 1000 - 20]

"""What each message of a worker changes and returns, and which of its rights covers that.

Each row is sent over a real connection, into a cluster where w1 and w2 have the same kinds of work.
The routes that a worker's key must not open are in `tests/cluster/test_worker_identity.py`.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import NamedTuple, get_args, get_type_hints

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL
from croncord.domain.health import HealthCheck
from croncord.domain.model import Dependency, WaitCondition
from croncord.errors import Forbidden, Unauthenticated
from croncord.protocol import worker as protocol
from croncord.protocol.log_frames import STDOUT, encode_frame
from croncord.protocol.ports import LogKey
from croncord.service.cluster.worker_permissions import own_command
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.command import Command
from croncord.state.commands import COMMAND_TYPES, encode_command
from croncord.state.delegations.reports import ReportRuns
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.kills import ReportKill, RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.waiting.commands import BeginWaits, WaitPlan
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from croncord.state.waiting.lost_files import ChangedFiles, ReportChangedFiles
from tests.support.backend.claiming_worker import ClaimingWorker, claim_of, on
from tests.support.backend.member_and_worker import DISK, ME
from tests.support.backend.peer_server import SECRET
from tests.support.backend.scripted_runner import Play
from tests.support.waiting import HANG_SECONDS, eventually

pytestmark = pytest.mark.heavy

PRIVATE = "private"
"""In the names and scripts of all that is not meant for w1."""
LINE = encode_frame(STDOUT, b"new", 0)
FILE = (5, "/in/a.csv")


class Row(NamedTuple):
    right: str
    """Why the worker may cause this."""
    changes: set[str]
    """The tables of the state that the message about its own work changes, `logs` or `vitals`."""
    message: Callable
    """Builds it from the site, the work that it is about, and the node that it names."""


def _report(site, work, node):
    """It names the version from before the delegation, which has a secret."""
    reports = (site.job_report(1, work.autonomous, work.node),)
    return {"node": node, "instance": "", "member": "", "reports": reports}


def _vitals(site, work, node):
    vitals = site.vitals(
        name=node,
        progress={work.running: 10.0},
        checks=(HealthCheck(PRIVATE, "bad", ""),),
        workers=(site.vitals(name="w2"),),
    )
    return {"vitals": vitals}


def _changed_file(site, work, node):
    fence = site.state.run(work.with_file).fence
    changed = ChangedFiles(run_id=work.with_file, fence=fence, positions=(0,))
    return {"node": node, "changes": (changed,)}


COMMANDS = {
    PutNode: Row(
        "It describes itself. Other labels wait for an admin, and a new boot starts `on_boot` jobs.",
        {"nodes"},
        lambda site, work, node: {
            "node": site.node(node, "worker", "", disk=work.disk, labels={"a": "b"})
        },
    ),
    RemoveNode: Row(
        "An ephemeral worker leaves. Its autonomous jobs return, and its secrets stay on record.",
        {"nodes", "workers", "removed", "delegations", "delegations_of_removed_nodes"},
        lambda _site, work, _node: {"name": work.node, "deregisters": True, "force": True},
    ),
    ClaimRuns: Row(
        "The leader has assigned the attempt to it.",
        {"open_runs"},
        lambda _, work, node: {"node": node, "claims": claim_of(work.pending)},
    ),
    ReconnectRuns: Row(
        "It had claimed the attempt. That takes back the failure, and gets it no secret.",
        {"open_runs", "lost", "recent", "failures", "results"},
        lambda _, work, node: {"node": node, "claims": claim_of(work.lost)},
    ),
    FinishRuns: Row(
        "It had claimed the attempt. The job's editors chose retries, alerts, pauses and dependents.",
        {"open_runs", "recent", "jobs"},
        lambda site, work, node: {"node": node, "results": (site.result(work.running),)},
    ),
    ReportKill: Row(
        "It had claimed the attempt, and a user has requested the kill.",
        {"open_runs"},
        lambda site, work, node: {
            "node": node,
            "run_id": work.running,
            "attempt": 1,
            "signalled_at": site.now,
        },
    ),
    ReportFiles: Row(
        "It may run the job, so it may draw the waiting run to itself.",
        {"open_runs"},
        lambda _, work, node: {
            "node": node,
            "findings": (Finding(run_id=work.waiting, files=(FILE,)),),
        },
    ),
    ReportChangedFiles: Row(
        "The leader has assigned the attempt to it, for files that it had reported.",
        {"open_runs"},
        _changed_file,
    ),
    ReportRuns: Row(
        "The job is delegated to it. The run gets a delegated version, whichever it names.",
        {"open_runs", "delegations"},
        _report,
    ),
}
REQUESTS = {
    protocol.Attach: Row(
        "Its key is for that name. Of the attempts that it lists, it gets only its own lost ones.",
        set(),
        lambda _, work, node: {"name": node, "disk": DISK, "in_hand": (LogKey(work.lost, 1),)},
    ),
    protocol.Propose: Row(
        "Only the commands in `COMMANDS`, each with the author and time that the member sets.",
        {"open_runs"},
        lambda site, work, node: {
            "command": encode_command(
                ClaimRuns(at=site.now, by="user:ada", node=node, claims=claim_of(work.pending))
            )
        },
    ),
    protocol.RenewKey: Row("It gets its own next key, and only when due.", set(), lambda *_: {}),
    protocol.CatchUp: Row("It gets the orders that it would get anyway.", set(), lambda *_: {}),
    protocol.Report: Row(
        "It describes itself and its runs, and nothing else.", {"vitals"}, _vitals
    ),
    protocol.OpenOutput: Row(
        "The attempt is its own, and has no result yet.",
        {"logs"},
        lambda site, work, _: {"key": LogKey(work.pending, 1), "started_at": site.now},
    ),
    protocol.AppendOutput: Row(
        "Likewise.",
        {"logs"},
        lambda _site, work, _: {"key": LogKey(work.running, 1), "offset": 0, "frames": LINE},
    ),
    protocol.CloseOutput: Row(
        "Likewise.", {"logs"}, lambda _site, work, _: {"key": LogKey(work.running, 1)}
    ),
    protocol.StoreOutput: Row(
        "Likewise.",
        {"logs"},
        lambda site, work, _: {
            "key": LogKey(work.pending, 1),
            "started_at": site.now,
            "frames": LINE,
        },
    ),
    protocol.DeleteOutput: Row(
        "Likewise.", {"logs"}, lambda _site, work, _: {"keys": (LogKey(work.running, 1),)}
    ),
    protocol.ReadOutput: Row(
        "The artifacts are an input of one of its runs.",
        set(),
        lambda _site, work, _: {"key": LogKey(work.upstream, 1).files, "holders": (), "offset": 0},
    ),
    protocol.SecretChecked: Row(
        "It answers only a question that was asked on its own connection.",
        set(),
        lambda *_: {"number": 1, "problem": "forged"},
    ),
    protocol.HostAnswered: Row(
        "Likewise. Discovery treats the content as a claim about that host.",
        set(),
        lambda *_: {"number": 1, "data": b"forged"},
    ),
}
ROWS = COMMANDS | REQUESTS
WITHOUT_SUBJECT = {protocol.RenewKey, protocol.CatchUp}


async def give_work(site, node, disk, prefix):
    """Give a node a run in each state that a message can be about."""

    async def save(name, **fields):
        await site.save(prefix, f"{prefix}-{name}", target=on(node), **fields)
        return f"{prefix}-{name}"

    async def assign(run_id):
        given = Assignment(run_id=run_id, attempt=1, node=node, replicas=("n1",))
        await site.propose(AssignRuns, term=1, assignments=(given,))

    async def wait_for_file(name):
        job = await save(name, wait_for=(WaitCondition(file=FILE[1]),))
        plan = WaitPlan(
            run_id=f"{node}{name}".ljust(24, "0"),
            business_date=site.now.date(),
            days=(None,),
            until=None,
        )
        await site.propose(TriggerRun, job_id=job, run_id=plan.run_id)
        await site.propose(BeginWaits, term=1, plans=(plan,))
        return plan.run_id

    work = SimpleNamespace(node=node, disk=disk, autonomous=f"{prefix}-autonomous")
    await site.put_secret(prefix)
    job = await save("plain", secrets=(prefix,))
    work.pending = await site.run(Play(), node=node, job=job)
    work.running, work.lost = await site.start_run(job, node), await site.start_run(job, node)
    await site.propose(RequestKill, run_id=work.running)
    await site.lose(work.lost)
    await site.logs.open(LogKey(work.running, 1), started_at=site.now)

    first = await save("first")
    second = await save("second", after=(Dependency(job=first),))
    work.upstream = await site.start_run(first, node)
    artifacts = LogKey(work.upstream, 1).files
    await site.logs.open(artifacts, started_at=site.now)
    await site.logs.append(artifacts, 0, encode_frame(STDOUT, prefix.encode(), 0))
    await site.logs.close(artifacts)
    await site.propose(FinishRuns, node=node, results=(site.result(work.upstream),))
    await assign(site.state.runs_of_job(second)[0].id)

    work.waiting, work.with_file = await wait_for_file("waiting"), await wait_for_file("found")
    findings = (Finding(run_id=work.with_file, files=(FILE,)),)
    await site.propose(ReportFiles, node=node, findings=findings)
    await assign(work.with_file)

    await site.save(PRIVATE, work.autonomous, target=on("n1"), secrets=(PRIVATE,))
    await site.delegate(prefix, work.autonomous, node)
    return work


@pytest.fixture
async def site(tmp_path):
    """w2 is connected too, and the member waits for its reply to a question."""
    it = ClaimingWorker(tmp_path, LEVEL)
    await it.open()
    it.theirs = await give_work(it, "w2", "d2", PRIVATE)
    it.mine = await give_work(it, ME, DISK, "own")
    it.question = await ask_w2(it)
    yield it
    it.question.cancel()
    await asyncio.wait([it.question])
    await it.close()


async def ask_w2(site):
    asked = []
    credentials = site.credentials()
    credentials.key, credentials.cluster_secret = None, SECRET
    link = await site.connect(credentials, on_message=asked.append, name="w2", disk="d2")
    await link.ask(protocol.Report(vitals=site.vitals(name="w2")), int)
    take_vitals(site)
    question = site.desk.connection_of("w2").ask_host(b"", is_change=False, seconds=HANG_SECONDS)
    task = asyncio.create_task(question)
    await eventually(lambda: any(isinstance(it, protocol.AskHost) for it in asked))
    return task


def take_vitals(site):
    return site.desk.added_to(lambda *_: site.vitals())(0, 0).workers


def contents(site):
    """Return the state's entries and the stored logs, by table and key."""
    found = {
        (name, key): msgspec.msgpack.encode(value)
        for name, table in site.state.tables().items()
        for key, value in table.items()
    }
    for work in (site.mine, site.theirs):
        for run_id in (work.pending, work.running, work.lost):
            status = site.logs.status(LogKey(run_id, 1))
            found["logs", f"{work.node} {run_id}"] = msgspec.msgpack.encode(status)
    return found


async def send(site, kind, work, node):
    """Send a message. Return the changed entries with their values, and what came back."""
    before, answer = contents(site), None
    fields = ROWS[kind].message(site, work, node)
    with suppress(Forbidden, Unauthenticated):
        if issubclass(kind, Command):
            answer = await site.send(kind, **fields)
        elif kind is protocol.Attach:
            await site.attach(**fields)
        else:
            answer = await site.link.ask(kind(**fields), object)
    if ME in site.state.nodes:
        await site.catch_up()
    after = contents(site) | {
        ("vitals", it.name): msgspec.msgpack.encode(it) for it in take_vitals(site)
    }
    changed = {
        key: before.get(key, b"") + after.get(key, b"")
        for key in before.keys() | after.keys()
        if before.get(key) != after.get(key)
    }
    return changed, msgspec.msgpack.encode((answer, site.received))


def make_ephemeral(site, name):
    site.state.nodes[name] = replace(site.state.nodes[name], ephemeral_seconds=60)


def assert_nothing_private(site, changed, returned):
    marks = [PRIVATE, "w2", *(it for it in vars(site.theirs).values() if len(it) == 24)]
    for key, value in changed.items():
        assert not [it for it in marks if it in key[1] or it.encode() in value], key
    assert PRIVATE.encode() not in returned
    assert not site.question.done()


@pytest.mark.parametrize("kind", ROWS, ids=lambda it: it.__name__)
async def test_a_message_about_its_own_work_changes_only_what_its_row_says(site, kind):
    if kind is RemoveNode:
        make_ephemeral(site, ME)
    recorded = site.recorded_secrets()
    changed, returned = await send(site, kind, site.mine, ME)
    assert {table for table, _ in changed} == ROWS[kind].changes
    assert_nothing_private(site, changed, returned)
    assert {name for name, _ in site.secrets()} == recorded == {"own"}


@pytest.mark.parametrize(
    "kind", [it for it in ROWS if it not in WITHOUT_SUBJECT], ids=lambda it: it.__name__
)
async def test_a_message_about_the_work_of_another_node_changes_and_returns_none_of_it(site, kind):
    if kind is RemoveNode:
        make_ephemeral(site, "w2")
    for node in (ME, "w2"):
        changed, returned = await send(site, kind, site.theirs, node)
        assert changed.keys() <= {("vitals", ME)}
        assert_nothing_private(site, changed, returned)


def test_every_request_has_a_row():
    assert set(get_args(get_type_hints(protocol.NumberedRequest)["question"])) == set(REQUESTS)


@pytest.mark.parametrize("kind", sorted(set(COMMAND_TYPES) - set(COMMANDS), key=str))
def test_a_command_without_a_row_is_forbidden(kind):
    names = [field.name for field in msgspec.structs.fields(kind)]
    with pytest.raises(Forbidden):
        own_command(kind(**dict.fromkeys(names, ME)), ME, DISK, None)

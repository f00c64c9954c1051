"""What a client with a worker's key can do on the worker endpoint: its own runs, and nothing else."""

import msgspec
import pytest

from croncord.domain.auth.credentials import Secret
from croncord.domain.health import HealthCheck
from croncord.domain.model import Dependency, JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import PARAMETER_SEAL, GivenSecret, InputFiles, Messages, RunFiles
from croncord.errors import Forbidden, Malformed, NotFound
from croncord.node.agent.encrypted_outputs import output_label, true_outputs
from croncord.node.vault import SecretVault
from croncord.protocol.ports import LogKey
from croncord.protocol.worker import (
    AppendOutput,
    CatchUp,
    CloseOutput,
    DeleteOutput,
    OpenOutput,
    Pieces,
    ReadOutput,
    Report,
    StoreOutput,
)
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.kills import ReportKill
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.secrets import PutSecret
from tests.support.backend.member_and_worker import DISK, ME, Site
from tests.support.backend.peer_server import SECRET
from tests.support.backend.scripted_runner import Play

VAULT = SecretVault(SECRET)
WRITES = {
    OpenOutput: lambda key, now: OpenOutput(key=key, started_at=now),
    AppendOutput: lambda key, _: AppendOutput(key=key, offset=0, frames=b""),
    CloseOutput: lambda key, _: CloseOutput(key=key),
    StoreOutput: lambda key, now: StoreOutput(key=key, started_at=now, frames=b""),
    DeleteOutput: lambda key, _: DeleteOutput(keys=(key,)),
}


@pytest.fixture
async def site(tmp_path):
    """A site whose worker has a key and is not running. `site.link` is a connection with that key."""
    it = Site(tmp_path)
    await it.open()
    await it.give_key()
    await it.put_node("w2", "worker", "", disk="d2")
    credentials, it.orders = it.credentials(), []
    it.session = SecretVault(credentials.session_key)
    it.link = await it.connect(credentials, on_message=it.orders.append)
    yield it
    await it.close()


async def finish(site, run_id, node=ME, **fields):
    claims = (Claim(run_id=run_id, attempt=1),)
    await site.propose(ClaimRuns, node=node, claims=claims)
    await site.propose(FinishRuns, node=node, results=(result(site, run_id, **fields),))


def result(site, run_id, **fields):
    now = site.clock.now()
    return RunResult(run_id=run_id, attempt=1, state=RunState.SUCCEEDED, finished_at=now, **fields)


async def put_job(site, name, **fields):
    spec = JobSpec(name=name, script="true", overlap="allow", **fields)
    assert not (await site.propose(PutJob, job_id=name, spec=spec, next_due=None)).refusal


async def assign_step(site, job):
    (run,) = site.replica.state.runs_of_job(job)
    assignment = Assignment(run_id=run.id, attempt=1, node=ME, replicas=("n1",))
    await site.propose(AssignRuns, term=1, assignments=(assignment,))


async def newest_orders(site):
    await site.link.ask(CatchUp(), type(None))
    return site.orders[-1]


async def test_a_worker_cannot_act_for_another_node_or_change_its_role(site):
    theirs = await site.run(Play(), node="w2")
    claims, now = (Claim(run_id=theirs, attempt=1),), site.clock.now()
    before = site.replica.state.digest()
    for kind, fields in (
        (PutNode, {"node": site.node("w2", "worker", "", disk="d2")}),
        (PutNode, {"node": site.node(ME, "voter", "", disk=DISK)}),
        (PutNode, {"node": site.node(ME, "worker", "", disk="d2")}),
        (PutNode, {"node": site.node(ME, "worker", "http://127.0.0.1:1", disk=DISK)}),
        (ClaimRuns, {"node": "w2", "claims": claims}),
        (ReconnectRuns, {"node": "w2", "claims": claims}),
        (FinishRuns, {"node": "w2", "results": (result(site, theirs),)}),
        (ReportKill, {"node": "w2", "run_id": theirs, "attempt": 1, "signalled_at": now}),
        (RemoveNode, {"name": "w2", "deregisters": True}),
        (RemoveNode, {"name": ME}),
    ):
        with pytest.raises(Forbidden):
            await site.submit(site.link, kind, **fields)
    await site.submit(site.link, ClaimRuns, node=ME, claims=claims)
    await site.submit(site.link, FinishRuns, node=ME, results=(result(site, theirs),))
    assert (await site.submit(site.link, RemoveNode, name=ME, deregisters=True)).code == "forbidden"
    assert site.replica.state.digest() == before


async def test_a_key_opens_no_connection_under_another_name(site):
    credentials = site.credentials()
    claim = credentials.claim(site.greeting())
    credentials.claim = lambda _: claim
    with pytest.raises(Forbidden, match="the key was not issued for w2"):
        await site.connect(credentials, name="w2", disk="d2")


async def test_the_member_sets_the_author_of_a_workers_command(site):
    mine = await site.run(Play())
    await site.submit(site.link, ClaimRuns, node=ME, claims=(Claim(run_id=mine, attempt=1),))
    await site.submit(site.link, FinishRuns, by="user:ada", node=ME, results=(result(site, mine),))
    assert site.replica.state.run(mine).ended_by == "node:w1"


async def test_a_status_report_says_nothing_about_others(site):
    mine, theirs = await site.run(Play()), await site.run(Play(), node="w2")
    with pytest.raises(Forbidden):
        await site.link.ask(Report(vitals=site.vitals(name="w2")), int)
    vitals = site.vitals(
        progress={mine: 10.0, theirs: 99.0},
        workers=(site.vitals(name="w2"),),
        checks=(HealthCheck("quorum", "bad", "x"),),
        applied_index=10**9,
        pressure="x" * 2_000_000,
        faults={f"secret-command:{it}": "\x1b" + "x" * 1000 for it in range(50)},
    )
    await site.link.ask(Report(vitals=vitals), int)
    (taken,) = site.desk.added_to(lambda *_: site.vitals())(0, 0).workers
    assert (taken.progress, taken.workers, taken.checks) == ({mine: 10.0}, (), ())
    assert (taken.applied_index, len(taken.pressure)) == (0, 300)
    assert list(taken.faults.values()) == ["x" * 239] * 6


@pytest.mark.parametrize("write", WRITES)
async def test_a_worker_writes_only_to_its_own_unreported_attempts(site, write):
    mine, reported = await site.run(Play()), await site.run(Play())
    theirs = await site.run(Play(), node="w2")
    await finish(site, reported)
    now = site.clock.now()
    for key in (LogKey(mine, 1), LogKey(mine, 1).files):
        await site.link.ask(OpenOutput(key=key, started_at=now), int)
        await site.link.ask(WRITES[write](key, now), object)
    others = (LogKey(theirs, 1), LogKey(reported, 1), LogKey(mine, 2), LogKey("0" * 24, 1))
    for key in (*others, *(it.files for it in others), LogKey(mine, 0).files):
        with pytest.raises(Forbidden):
            await site.link.ask(WRITES[write](key, now), object)


async def test_a_worker_reads_only_the_inputs_of_its_runs(site):
    await put_job(site, "next", after=(Dependency(job="job"),))
    upstream, unrelated = [await site.run(Play(), node="w2") for _ in range(2)]
    await finish(site, upstream, "w2")
    await assign_step(site, "next")
    given = InputFiles(run="1" * 24, names={}, files=RunFiles(), replicas=("n1",))
    await site.run(Play(), given=given)
    for key, error in {
        LogKey(upstream, 1).files: NotFound,  # allowed, and this test stored none
        LogKey(given.run, 0).files: NotFound,
        LogKey(upstream, 1): Forbidden,
        LogKey(upstream, 0).files: Forbidden,
        LogKey(unrelated, 1): Forbidden,
        LogKey(unrelated, 1).files: Forbidden,
    }.items():
        with pytest.raises(error):
            await site.link.ask(ReadOutput(key=key, holders=(), offset=0), Pieces)


async def test_orders_have_only_the_secrets_that_the_workers_runs_may_use(site):
    async def put_secret(name, *tags):
        sealed, now = VAULT.seal(name, f"value of {name}"), site.clock.now()
        secret = Secret(
            name=name, sealed=sealed, key_id=VAULT.key_id, tags=tags, updated_at=now, updated_by=""
        )
        await site.propose(PutSecret, secret=secret)

    for name in ("MINE", "MOVED", "THEIRS"):
        await put_secret(name)
    await put_job(site, "a", tags=("team-a",), secrets=("MINE", "MOVED"))
    await put_job(site, "b", secrets=("THEIRS",))
    await put_secret("MOVED", "team-b")
    typed = GivenSecret(name="PIN", sealed=VAULT.seal(PARAMETER_SEAL + "PIN", "1234"))
    await site.run(Play(), job="b", node="w2")
    await site.run(Play(), job="a", secrets=(typed,))
    orders = await newest_orders(site)
    values = {it.name: site.session.open(it.name, it.sealed) for it in orders.secrets}
    assert values == {"MINE": "value of MINE"}
    assert site.session.open(PARAMETER_SEAL + "PIN", orders.runs[0].secrets[0].sealed) == "1234"
    sent = msgspec.msgpack.encode(site.orders)
    assert not any(it.sealed in sent for it in (typed, *site.replica.state.secrets.values()))


@pytest.mark.parametrize(("sealed_for", "values"), [(None, {"url": "a:pw"}), (("team-b",), {})])
async def test_secret_outputs_pass_through_the_cluster_to_trusted_jobs_only(
    site, sealed_for, values
):
    await put_job(site, "next", tags=("team-a",), after=(Dependency(job="job"),))
    first = await site.run(Play())
    label, text = output_label(first, "url"), '{"values":{"url":"a:pw"},"secrets":["pw"]}'
    messages = Messages(
        outputs={"url": "a:***"},
        sealed_outputs={"url": site.session.seal(label, text)},
        sealed_for=sealed_for,
    )
    await site.submit(site.link, ClaimRuns, node=ME, claims=(Claim(run_id=first, attempt=1),))
    results = (result(site, first, messages=messages),)
    await site.submit(site.link, FinishRuns, node=ME, results=results)
    assert VAULT.open(label, site.replica.state.run(first).messages.sealed_outputs["url"]) == text
    await assign_step(site, "next")
    (upstream,) = (await newest_orders(site)).before
    # A compromised worker decrypts with whatever tags it likes.
    assert true_outputs(upstream, site.session, ("team-b",), may_be_masked=True).values == values


async def test_a_worker_with_a_key_must_send_a_session_key(site):
    credentials = site.credentials()
    credentials.add_to = lambda greeting: greeting
    with pytest.raises(Malformed, match="session key"):
        await site.connect(credentials)

"""What people do with runs, through the services: open rows and final ones are one ledger."""

import asyncio
from datetime import timedelta

import pytest

from croncord.domain.node_model import Node
from croncord.domain.runs.record import LogInfo
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, Unreachable
from croncord.operations.cluster import ClusterPause
from croncord.operations.nodes import NodeRef
from croncord.operations.runs import KillBody, ResolveBody, RunKill, RunResolution, RunsQuery
from croncord.protocol.ports import LogStatus
from croncord.service import log_copies
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER, Backend, fast_directory


async def test_open_and_final_runs_are_one_list_newest_first(backend):
    await backend.job()
    ended = await backend.ran()
    waiting = (await backend.run()).id
    going = (await backend.run()).id
    await backend.launch(going)
    items = (await backend.services.runs.list(VIEWER, RunsQuery())).items
    assert [item.id for item in items] == sorted([ended, waiting, going], reverse=True)
    states = {item.id: item.state for item in items}
    assert states == {ended: "succeeded", waiting: "pending", going: "running"}


async def test_pages_give_every_run_once(backend):
    await backend.job()
    made = [await backend.ran() for _ in range(3)] + [(await backend.run()).id for _ in range(4)]
    found, cursor = [], ""
    while True:
        page = await backend.services.runs.list(VIEWER, RunsQuery(limit=2, cursor=cursor))
        found += [item.id for item in page.items]
        cursor = page.next_cursor
        if not cursor:
            break
    assert found == sorted(made, reverse=True)


async def test_runs_are_found_by_what_is_known_of_them(backend):
    first = await backend.job("a")
    await backend.job("b")
    failed = await backend.ran("a", state="failed")
    good = await backend.ran("b")
    waiting = (await backend.run("b")).id

    async def found(**where):
        return {
            item.id for item in (await backend.services.runs.list(VIEWER, RunsQuery(**where))).items
        }

    assert await found(job="a") == {failed} == await found(job=first.id)
    assert await found(state="failed") == {failed}
    assert await found(state="pending") == {waiting}
    assert await found(node="n1") == {failed, good}
    assert await found(trigger="manual") == {failed, good, waiting}
    assert await found(trigger="schedule") == set()
    assert await found(job="nobody") == set()
    now = backend.clock.now()
    assert await found(since=now - timedelta(hours=1), until=now + timedelta(seconds=1)) == {
        failed,
        good,
        waiting,
    }
    assert await found(until=now - timedelta(hours=1)) == set()
    assert await found(since=now + timedelta(hours=1)) == set()


async def test_runs_of_a_deleted_job_are_found_by_its_id(backend):
    job = await backend.job()
    run_id = await backend.ran()
    await backend.services.jobs.delete(ADMIN, "backup")
    items = (await backend.services.runs.list(VIEWER, RunsQuery(job=job.id))).items
    assert [item.id for item in items] == [run_id]


@pytest.mark.parametrize(
    ("where", "field"),
    [
        ({"state": "happy"}, "state"),
        ({"reason": "because"}, "reason"),
        ({"trigger": "finger"}, "trigger"),
        ({"limit": 0}, "limit"),
        ({"cursor": "x" * 24}, "cursor"),
        ({"cursor": "../../etc/passwd"}, "cursor"),
    ],
)
async def test_a_wrong_question_about_runs_names_its_field(backend, where, field):
    with pytest.raises(Invalid) as caught:
        await backend.services.runs.list(VIEWER, RunsQuery(**where))
    assert [e.field for e in caught.value.errors] == [field]


async def test_a_run_reports_its_times_and_the_nodes_that_hold_its_log(backend):
    await backend.job()
    run_id = await backend.ran("backup", b"one\n", b"two\n")
    run = await backend.services.runs.get(VIEWER, run_id)
    assert (run.state, run.exit_code, run.node) == ("succeeded", 0, "n1")
    assert run.lateness_ms >= 0
    assert run.duration_ms == 0
    assert run.log.copies == ["n1"]
    assert (run.log.bytes, run.log.lines) == (8, 2)
    assert run.log.complete
    assert run.reason is None
    assert run.kill is None


async def test_a_running_run_reports_how_much_it_has_written_so_far(backend):
    await backend.job()
    run_id = (await backend.run()).id
    await backend.launch(run_id, replicas=("n1", "n2"))
    await backend.write(run_id, b"so far\n")
    run = await backend.services.runs.get(VIEWER, run_id)
    assert run.log.bytes == 7
    assert run.log.copies == ["n1"]
    assert run.replicas == ["n1", "n2"]


async def test_an_unknown_run_is_not_found(backend):
    for ask in (backend.services.runs.get, backend.services.runs.log):
        with pytest.raises(NotFound, match=r"run '.*' not found"):
            await ask(VIEWER, "0" * 24)


async def test_killing_what_waits_ends_it_and_what_runs_is_asked_to_end(backend):
    await backend.job()
    waiting = (await backend.run()).id
    killed = await backend.services.runs.kill(OPERATOR, RunKill(run=waiting))
    assert (killed.state, killed.reason) == ("killed", "requested")
    going = (await backend.run()).id
    await backend.launch(going)
    asked = await backend.services.runs.kill(
        OPERATOR, RunKill(run=going, body=KillBody(grace_seconds=3))
    )
    assert asked.state == "running"
    assert (asked.kill.by, asked.kill.grace_seconds) == ("user:bob", 3)
    assert asked.kill.confirmed_at is None
    assert (await backend.services.runs.kill(ADMIN, RunKill(run=going))).kill == asked.kill
    await backend.finish(going, "killed")
    done = await backend.services.runs.get(VIEWER, going)
    assert done.kill.confirmed_at is not None
    with pytest.raises(Conflict, match="already finished"):
        await backend.services.runs.kill(OPERATOR, RunKill(run=going))


async def test_a_viewer_ends_and_starts_nothing(backend):
    await backend.job()
    run_id = await backend.ran()
    for change in (
        backend.services.runs.kill(VIEWER, RunKill(run=run_id)),
        backend.services.reruns.rerun(VIEWER, run_id),
        backend.services.runs.resolve(
            VIEWER, RunResolution(run=run_id, body=ResolveBody(state="failed"))
        ),
    ):
        with pytest.raises(Forbidden):
            await change


async def test_an_impossible_grace_is_refused(backend):
    await backend.job()
    run_id = (await backend.run()).id
    with pytest.raises(Invalid, match="grace_seconds: must be an integer from 0 to 3600"):
        await backend.services.runs.kill(
            ADMIN, RunKill(run=run_id, body=KillBody(grace_seconds=3601))
        )


async def test_running_again_keeps_the_runs_own_environment(backend):
    await backend.job()
    first = await backend.run(environment={"MONTH": "10"}, node="n1")
    await backend.launch(first.id)
    await backend.finish(first.id, "failed")
    again = await backend.services.reruns.rerun(OPERATOR, first.id)
    assert again.id != first.id
    assert (again.environment, again.target) == ({"MONTH": "10"}, "n1")
    await backend.services.jobs.delete(ADMIN, "backup")
    with pytest.raises(NotFound, match="was deleted"):
        await backend.services.reruns.rerun(OPERATOR, first.id)


async def test_a_lost_run_is_resolved_by_a_user_who_knows_its_result(backend):
    await backend.job()
    run_id = (await backend.run()).id
    await backend.launch(run_id)
    await backend.lose(run_id)
    assert (await backend.services.runs.get(VIEWER, run_id)).state == "lost"
    closed = await backend.services.runs.resolve(
        OPERATOR,
        RunResolution(run=run_id, body=ResolveBody(state="succeeded", note="the file is there")),
    )
    assert closed.state == "succeeded"
    assert closed.detail == "Resolved by user:bob: the file is there"
    assert (await backend.services.runs.get(VIEWER, run_id)).state == "succeeded"
    with pytest.raises(Conflict, match="not lost"):
        await backend.services.runs.resolve(
            OPERATOR, RunResolution(run=run_id, body=ResolveBody(state="failed"))
        )


async def test_the_output_of_every_attempt_can_be_found(backend):
    await backend.job(retries={"count": 1, "delay_seconds": 0})
    run_id = (await backend.run()).id
    await backend.launch(run_id, replicas=("n1", "n2"))
    await backend.finish(run_id, "failed")
    key, holders, run = await backend.services.runs.log(VIEWER, run_id)
    assert (key.attempt, holders, run.attempt) == (2, [], 2)
    key, holders, run = await backend.services.runs.log(VIEWER, run_id, attempt=1)
    assert (key.attempt, holders) == (1, ["n1", "n2"])
    assert run.log.complete
    assert run.attempts[0].state == "failed"
    with pytest.raises(NotFound, match="the run has 2 attempts"):
        await backend.services.runs.log(VIEWER, run_id, attempt=3)


async def test_the_strip_of_a_job_holds_its_newest_runs(backend):
    job = await backend.job()
    ids = [await backend.ran() for _ in range(4)]
    waiting = (await backend.run()).id
    rows = await backend.services.runs.recent(ADMIN, [job.id, "nobody"], n=3)
    newest = sorted([*ids, waiting], reverse=True)[:3]
    assert [row["id"] for row in rows[job.id]] == newest
    assert rows["nobody"] == []


async def test_events_report_what_changed_in_order(backend):
    seen = []
    stop = backend.services.watch(seen.append)
    await backend.job()
    run_id = await backend.ran()
    await backend.services.cluster.drain(ADMIN, NodeRef(name="n2"))
    await backend.services.cluster.pause(ADMIN, ClusterPause())
    await backend.services.jobs.delete(ADMIN, "backup")
    stop()
    await backend.job("unseen")
    told = [(e["kind"], e.get("state") or e.get("change") or e.get("name")) for e in seen]
    assert told == [
        ("job", "saved"),
        ("run", "pending"),
        ("run", "pending"),
        ("run", "running"),
        ("run", "succeeded"),
        ("node", "n2"),
        ("cluster", "paused"),
        ("job", "deleted"),
    ]
    assert {e["id"] for e in seen if e["kind"] == "run"} == {run_id}
    indexes = [e["index"] for e in seen]
    assert indexes == sorted(indexes)


class SomePeers:
    """Other nodes: n2 has the output, n3 does not answer, n4 hangs, n5 has nothing."""

    async def log_status(self, node_http, _key):
        name = node_http.removeprefix("http://").partition(".")[0]
        if name == "n3":
            raise Unreachable("n3 does not answer")
        if name == "n4":
            await asyncio.Event().wait()
        if name == "n2":
            return LogStatus(size=99, complete=False, info=LogInfo(bytes=42, lines=3))
        return None


async def test_only_nodes_that_say_so_are_named_as_holders(monkeypatch):
    monkeypatch.setattr(log_copies, "COPIES_SECONDS", 0.01)
    with fast_directory() as path:
        backend = await Backend.open(path, peers=SomePeers())
        now = backend.clock.now()
        for name in ("n3", "n4", "n5"):
            http = f"http://{name}.example:8470"
            node = Node(name=name, http=http, raft="x:1", joined_at=now, changed_at=now)
            await backend.do(PutNode(at=now, node=node))
        await backend.job()
        run_id = (await backend.run()).id
        await backend.launch(run_id, replicas=("n1", "n2", "n3", "n4", "n5", "n9"))
        run = await backend.services.runs.get(VIEWER, run_id)
        assert run.log.copies == ["n1", "n2"]
        assert run.log.bytes == 42, "the longest copy tells how much there is"
        await backend.close()


async def test_the_holders_of_the_log_of_an_attempt_are_reported_after_the_next_has_begun(
    monkeypatch,
):
    monkeypatch.setattr(log_copies, "COPIES_SECONDS", 0.01)
    with fast_directory() as path:
        backend = await Backend.open(path, peers=SomePeers())
        now = backend.clock.now()
        http = "http://n2.example:8470"
        node = Node(name="n2", http=http, raft="x:1", joined_at=now, changed_at=now)
        await backend.do(PutNode(at=now, node=node))
        await backend.job(retries={"count": 1, "delay_seconds": 0})
        run_id = (await backend.run()).id
        await backend.launch(run_id, replicas=("n1", "n2"))
        await backend.finish(run_id, "failed")
        (first,) = (await backend.services.runs.get(VIEWER, run_id)).attempts
        assert first.log.sha256
        assert first.log.copies == ["n1"], "what n2 has is another output"
        await backend.close()


async def test_the_runs_of_a_deleted_job_are_found_by_its_name_and_by_its_id(backend):
    generations = []
    for _ in range(2):
        job_id = (await backend.job()).id
        generations.append((job_id, await backend.ran()))
        await backend.services.jobs.delete(ADMIN, "backup")
    runs = [run_id for _, run_id in generations]
    found = await backend.services.runs.list(VIEWER, RunsQuery(job="backup"))
    assert [item.id for item in found.items] == sorted(runs, reverse=True)
    for job_id, run_id in generations:
        items = (await backend.services.runs.list(VIEWER, RunsQuery(job=job_id))).items
        assert [item.id for item in items] == [run_id]
    page = await backend.services.runs.list(VIEWER, RunsQuery(job="backup", limit=1))
    rest = await backend.services.runs.list(
        VIEWER, RunsQuery(job="backup", limit=1, cursor=page.next_cursor)
    )
    assert [item.id for item in (*page.items, *rest.items)] == sorted(runs, reverse=True)
    await backend.job()
    assert (await backend.services.runs.list(VIEWER, RunsQuery(job="backup"))).items == []


async def test_a_living_job_hides_the_runs_of_a_deleted_one_of_its_name(backend):
    await backend.job()
    await backend.ran()
    await backend.services.jobs.delete(ADMIN, "backup")
    await backend.job()
    mine = await backend.ran()
    items = (await backend.services.runs.list(VIEWER, RunsQuery(job="backup"))).items
    assert [item.id for item in items] == [mine]


async def test_a_pending_run_says_what_it_waits_for(backend):
    await backend.job()
    run = await backend.services.runs.get(VIEWER, (await backend.run()).id)
    assert "(started manually) is waiting" in run.waits_for
    done = await backend.services.runs.get(VIEWER, await backend.ran())
    assert done.waits_for == ""

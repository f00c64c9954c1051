"""What is kept is what the rules say, on every node the same, and the rest is really gone."""

import asyncio
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from croncord.domain import model
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import LogInfo, Run, RunFiles, run_id
from croncord.errors import StoreError, Unreachable
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.history.run_sync import RunHistorySync
from croncord.logs.output.disk_budget import Budget
from croncord.logs.retention import Retention
from croncord.protocol.ports import LogKey, RunFilter
from croncord.state.cluster.retention import SetDefaultRetention
from tests.support.backend.artifacts import leave
from tests.support.builders import Cluster
from tests.support.log_samples import end, numbered, store_at, text, write
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

NOW = datetime(2026, 5, 20, 15, tzinfo=UTC)


def row(days_ago, *, job="j1", minute=0, size=100, attempt=1):
    nominal = NOW - timedelta(days=days_ago, minutes=minute)
    return Run(
        id=run_id(job, nominal),
        job_id=job,
        job=job,
        job_version=1,
        script_sha256="",
        nominal_time=nominal,
        due_at=nominal,
        trigger=Trigger.SCHEDULE,
        state=RunState.SUCCEEDED,
        node="n1",
        attempt=attempt,
        decided_at=nominal,
        log=LogInfo(bytes=size),
    )


@pytest.fixture
async def store(tmp_path):
    async with store_at(tmp_path / "logs") as opened:
        yield opened


@pytest.fixture
async def run_history(tmp_path):
    opened = await RunHistoryStore.start(tmp_path / "ledger")
    yield opened
    await opened.stop()


async def keep(store, run_history, rows, *, lines=3):
    run_history.put(rows)
    await run_history.flush()
    for run in rows:
        for number in range(1, run.attempt + 1):
            await write(store, LogKey(run.id, number), numbered(lines), end())


def retention_of(
    local, run_history, clock, default=None, overrides=dict, active_runs=tuple, **options
):
    """Only the jobs in `overrides` exist, so no other job has exempt runs."""
    cluster = Cluster()
    job = cluster.add_job("template")
    cluster.do(SetDefaultRetention(at=NOW, retention=default or model.Retention()))

    def state():
        for job_id, retention in overrides().items():
            spec = msgspec.structs.replace(job.spec, name=job_id, retention=retention)
            cluster.state.put_job(msgspec.structs.replace(job, id=job_id, spec=spec))
        cluster.state.open_runs.clear()
        cluster.state.open_runs.update({run.id: run for run in active_runs()})
        return cluster.state

    return Retention(local, run_history, clock, state, **options)


def kept(run_history, **where):
    return [run.id for run in run_history.page(RunFilter(**where), limit=1000)]


async def test_days_that_are_too_old_are_removed_with_their_records(store, run_history, tmp_path):
    old, edge, new = row(12), row(10), row(1)
    await keep(store, run_history, [old, edge, new], lines=3000)
    retention = retention_of(store.local, run_history, ManualClock(NOW), model.Retention(days=10))
    await retention.apply()
    assert kept(run_history) == [new.id, edge.id]
    assert store.status(LogKey(old.id, 1)) is None
    assert len(await text(store, LogKey(edge.id, 1))) > 100_000
    assert len(store.local.disk.days.names()) == 2
    assert len(list((tmp_path / "logs").glob("*-2026*"))) == 2


@pytest.mark.parametrize(
    ("limits", "wishes"),
    [
        (model.Retention(days=10), {}),
        (model.Retention(), {"j1": model.Retention(days=10)}),
        (model.Retention(runs=1), {}),
    ],
)
async def test_the_upstream_run_of_a_queued_step_is_retained(store, run_history, limits, wishes):
    older, upstream, new = row(13), row(12), row(1)
    await keep(store, run_history, [older, upstream, new])
    active = [msgspec.structs.replace(row(12, job="j2"), upstream=upstream.id, flow=upstream.id)]
    retention = retention_of(
        store.local,
        run_history,
        ManualClock(NOW),
        limits,
        lambda: wishes,
        active_runs=lambda: active,
    )
    await retention.apply()
    assert kept(run_history) == [new.id, upstream.id]
    assert store.status(LogKey(upstream.id, 1)) is not None
    active.clear()
    await keep(store, run_history, [row(0)])
    await retention.apply()
    assert upstream.id not in kept(run_history)


async def test_each_job_keeps_its_newest_runs_with_all_attempts(store, run_history):
    mine = [row(0, minute=n, attempt=2) for n in range(30)]
    other = [row(0, job="other", minute=n) for n in range(5)]
    await keep(store, run_history, [*mine, *other])
    not_copied = set()
    retention = retention_of(
        store.local,
        run_history,
        ManualClock(NOW),
        model.Retention(runs=7),
        stop_copying=not_copied.add,
    )
    await retention.apply()
    assert {key.run_id for key in not_copied} == {run.id for run in mine[7:]}
    assert kept(run_history, job_id="j1") == [run.id for run in mine[:7]]
    assert len(kept(run_history, job_id="other")) == 5
    for n, run in enumerate(mine):
        for number in (1, 2):
            assert (store.status(LogKey(run.id, number)) is not None) == (n < 7)
    more = [row(0, minute=-1 - n) for n in range(3)]
    await keep(store, run_history, more)
    await retention.apply()
    assert kept(run_history, job_id="j1") == [run.id for run in [*more[::-1], *mine[:4]]]


@pytest.mark.parametrize(
    ("history", "stays"),
    [
        ("ssssssssrr", "sssrr"),  # skipped ticks push out no run
        ("rrrrrrrfff", "rrrff"),  # and successes no failure
        ("frrrfrrrff", "frrf"),
        ("srsrsrsrsfmm", "srsrsrf"),
        ("rr", "rr"),
    ],
)
async def test_each_kind_of_record_has_a_limit_of_its_own(store, run_history, history, stays):
    states = {"s": "skipped", "m": "missed", "r": "succeeded", "f": "failed"}
    rows = [
        msgspec.structs.replace(row(0, minute=n), state=RunState(states[letter]))
        for n, letter in enumerate(history)
    ]
    await keep(store, run_history, rows, lines=1)
    limits = model.Retention(runs=3, failures=2)
    for _ in range(2):
        await retention_of(store.local, run_history, ManualClock(NOW), limits).apply()
    letters = {state: letter for letter, state in states.items()}
    found = run_history.page(RunFilter(), limit=1000)
    assert "".join(letters[run.state] for run in found) == stays


async def test_records_of_a_future_time_push_out_nothing(store, run_history):
    ran, to_come = [row(0, minute=n) for n in range(3)], [row(-2, minute=n) for n in range(5)]
    await keep(store, run_history, [*ran, *to_come])
    await retention_of(store.local, run_history, ManualClock(NOW), model.Retention(runs=3)).apply()
    assert len(kept(run_history)) == 8


async def test_a_loud_job_keeps_so_many_bytes_and_at_least_its_last_run(store, run_history):
    loud = [row(0, minute=n, size=400) for n in range(10)]
    huge = [row(0, job="huge", minute=n, size=5000) for n in range(2)]
    await keep(store, run_history, [*loud, *huge])
    await retention_of(
        store.local, run_history, ManualClock(NOW), model.Retention(bytes=1000)
    ).apply()
    assert kept(run_history, job_id="j1") == [run.id for run in loud[:2]]
    assert kept(run_history, job_id="huge") == [huge[0].id]


async def test_files_count_as_output_does_and_go_with_their_run(store, run_history):
    runs = [
        msgspec.structs.replace(row(0, minute=n, attempt=2), files=RunFiles(count=1, bytes=400))
        for n in range(5)
    ]
    await keep(store, run_history, runs)
    for run in runs:
        for number in (1, 2):
            await leave(store, LogKey(run.id, number), {"report": b"1"})
    await retention_of(
        store.local, run_history, ManualClock(NOW), model.Retention(bytes=1000)
    ).apply()
    assert kept(run_history) == [run.id for run in runs[:2]]
    for n, run in enumerate(runs):
        for number in (1, 2):
            assert (store.status(LogKey(run.id, number).files) is not None) == (n < 2)


async def test_a_node_without_room_gives_up_its_oldest_days_and_keeps_the_records(
    store, run_history, tmp_path
):
    rows = [row(days) for days in range(4)]
    await keep(store, run_history, rows, lines=3000)
    store.local.budget = Budget(store.local.disk, 1)
    await retention_of(store.local, run_history, ManualClock(NOW)).apply()
    assert len(store.local.disk.days.names()) == 1
    assert kept(run_history) == [run.id for run in rows]
    assert [store.local.is_given_up(LogKey(run.id, 1)) for run in rows] == [False, *[True] * 3]
    await store.stop()
    async with store_at(tmp_path / "logs") as again:
        assert again.local.is_given_up(LogKey(rows[1].id, 1))


class OtherRunHistory:
    """Another node's ledger, called directly."""

    def __init__(self, run_history):
        self._run_history = run_history
        self.pages = 0

    async def run_history_days(self, _address):
        return await self._run_history.days()

    async def run_history_parts(self, _address, day):
        return await self._run_history.parts(day)

    async def run_history_rows(self, _address, first, last):
        self.pages += 1
        return await self._run_history.rows_from(first, last)


async def test_an_empty_run_history_is_filled_from_another_node_and_then_left_alone(
    run_history, tmp_path
):
    full = await RunHistoryStore.start(tmp_path / "full")
    rows = [row(days, minute=n) for days in range(3) for n in range(400)]
    ancient = row(200)
    full.put([*rows, ancient])
    await full.flush()
    lost = msgspec.structs.replace(rows[0], state=RunState.LOST)
    run_history.put([lost])
    other = OtherRunHistory(full)
    filler = RunHistorySync(
        run_history,
        other,
        clock=ManualClock(NOW),
        addresses=lambda: {"n2": "http://n2"},
        oldest=lambda: NOW - timedelta(days=90),
    )
    assert await filler.fill()
    assert kept(run_history, state="lost") == []
    assert sorted(run.id for run in run_history.page(RunFilter(), limit=2000)) == sorted(
        run.id for run in rows
    )
    pages = other.pages
    assert await filler.fill()
    assert other.pages == pages
    await full.stop()


class Flaky(OtherRunHistory):
    """A peer that answers when it is told to."""

    def __init__(self, run_history):
        super().__init__(run_history)
        self.answers = False
        self.asked = 0

    async def run_history_days(self, address):
        self.asked += 1
        if not self.answers and address == "http://n3":
            raise Unreachable("n3 does not answer")
        return await super().run_history_days(address) if address == "http://n3" else {}


async def pass_seconds(clock, seconds):
    """Advance the clock by single seconds; the task that uses it finishes its work after each."""
    await eventually(lambda: clock._sleepers)
    for _ in range(seconds):
        await clock.advance(1)
        await eventually(lambda: clock._sleepers)


async def test_a_node_that_did_not_answer_is_asked_again_until_it_reports_what_it_has(
    run_history, tmp_path
):
    full = await RunHistoryStore.start(tmp_path / "full")
    full.put([row(0)])
    await full.flush()
    others, clock = Flaky(full), ManualClock(NOW)
    filler = RunHistorySync(
        run_history,
        others,
        clock=clock,
        addresses=lambda: {"n2": "http://n2", "n3": "http://n3"},
        oldest=lambda: NOW - timedelta(days=90),
    )
    task = asyncio.create_task(filler.run())
    await pass_seconds(clock, 20)
    assert kept(run_history) == []
    others.answers = True
    await pass_seconds(clock, 20)
    assert len(kept(run_history)) == 1
    asked = others.asked
    await pass_seconds(clock, 20)
    assert others.asked == asked
    run_history.lacks_rows.set()
    await pass_seconds(clock, 20)
    assert others.asked > asked
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    await full.stop()


async def test_deleted_records_are_gone_from_every_list(run_history):
    rows = [row(0, minute=n) for n in range(5)]
    run_history.put(rows)
    await run_history.flush()
    await run_history.delete([rows[1].id, rows[3].id])
    for _ in range(2):
        assert kept(run_history, job_id="j1", node="n1") == [rows[n].id for n in (0, 2, 4)]
        assert run_history.get(rows[1].id) is None
        await run_history.flush()


async def test_a_failing_disk_keeps_a_bounded_number_of_records_in_memory(run_history, monkeypatch):
    monkeypatch.setattr("croncord.logs.history.day_store.WAITING_MAX", 50)
    run_history._writer.failure = StoreError("full")
    rows = [row(0, minute=n) for n in range(200)]
    for run in rows:
        run_history.put([run])
    assert len(run_history._waiting) == 50
    assert run_history.lacks_rows.is_set()


def wishing(**wishes):
    return lambda: {job: model.Retention(**wish) for job, wish in wishes.items()}


async def test_a_job_keeps_as_many_runs_days_and_bytes_as_it_says(store, run_history):
    rows = [row(n, job=job, minute=n) for job in ("few", "short", "small", "j1") for n in range(6)]
    await keep(store, run_history, rows)
    wishes = wishing(few={"runs": 2}, short={"days": 3}, small={"bytes": 1024})
    big = [row(n, job="small", minute=30 + n, size=400) for n in range(6)]
    await keep(store, run_history, big)
    await retention_of(store.local, run_history, ManualClock(NOW), overrides=wishes).apply()
    counts = {job: len(kept(run_history, job_id=job)) for job in ("few", "short", "small", "j1")}
    assert counts == {"few": 2, "short": 4, "small": 4, "j1": 6}
    for run in rows:
        is_kept = run_history.get(run.id) is not None
        assert (store.status(LogKey(run.id, 1)) is not None) == is_kept


async def test_a_job_that_keeps_more_days_than_the_rest_does_so_alone(store, run_history, tmp_path):
    clock = ManualClock(NOW)
    mine = [row(days, job="archive") for days in (1, 100, 300, 500)]
    rest = [row(days) for days in (1, 80, 100, 300)]
    await keep(store, run_history, [*mine, *rest], lines=3000)
    wishes = wishing(archive={"days": 365})
    retention = retention_of(store.local, run_history, clock, overrides=wishes)
    await retention.apply()
    assert kept(run_history) == [run.id for run in (mine[0], rest[0], rest[1], mine[1], mine[2])]
    assert store.status(LogKey(rest[2].id, 1)) is None
    assert len(await text(store, LogKey(mine[2].id, 1))) > 100_000
    assert retention.oldest() < NOW - timedelta(days=300)
    clock.step(300 * 86400)
    await retention.apply()
    assert kept(run_history) == [mine[0].id]
    assert len(store.local.disk.days.names()) == 1


async def test_a_job_that_changes_its_mind_is_trimmed_with_the_next_pass(store, run_history):
    await keep(store, run_history, [row(0, minute=n) for n in range(6)])
    said = {}
    retention = retention_of(
        store.local, run_history, ManualClock(NOW), overrides=lambda: dict(said)
    )
    await retention.apply()
    said["j1"] = model.Retention(runs=1)
    await retention.apply()
    assert len(kept(run_history)) == 1


async def test_a_record_whose_log_was_committed_later_replaces_the_stored_one(
    run_history, tmp_path
):
    lost = msgspec.structs.replace(row(0), state=RunState.LOST, log=LogInfo())
    agreed = LogInfo(bytes=5, sha256="a" * 64, recovered="quorum")
    other = await RunHistoryStore.start(tmp_path / "other")
    other.put([msgspec.structs.replace(lost, log=agreed)])
    await other.flush()
    for held, taken in ((lost, agreed), (msgspec.structs.replace(lost, log=agreed), agreed)):
        run_history.put([held])
        filler = RunHistorySync(
            run_history,
            OtherRunHistory(other),
            clock=ManualClock(NOW),
            addresses=lambda: {"n2": "http://n2"},
            oldest=lambda: NOW - timedelta(days=90),
        )
        await filler.fill()
        assert run_history.get(lost.id).log == taken
    await other.stop()


async def test_one_percent_beyond_the_run_limit_is_deleted_every_ten_minutes(store, run_history):
    clock, limits = ManualClock(NOW), {"j1": model.Retention(runs=200)}
    retention = retention_of(store.local, run_history, clock, overrides=lambda: limits)
    rows = (row(0, minute=minute) for minute in range(300, 0, -1))

    async def count_after(new):
        run_history.put([next(rows) for _ in range(new)])
        await run_history.flush()
        await retention.apply()
        return len(kept(run_history))

    assert [await count_after(new) for new in (205, 1, 5)] == [200, 201, 202]
    await clock.advance(600)
    assert [await count_after(new) for new in (0, 1)] == [200, 201]
    limits["j1"] = model.Retention(runs=199)
    assert await count_after(1) == 199


def unreported(run):
    return msgspec.structs.replace(
        run,
        state=RunState.LOST,
        reason=Reason.UNREPORTED,
        finished_at=NOW,
        log=LogInfo(),
        claimed_at=None,
    )


def missed(run):
    return msgspec.structs.replace(unreported(run), state=RunState.MISSED, reason=Reason.NO_TARGET)


@pytest.mark.parametrize(
    ("state", "presumed"),
    [
        (RunState.SUCCEEDED, unreported),
        (RunState.SKIPPED, unreported),
        (RunState.LOST, unreported),
        (RunState.FAILED, missed),
    ],
)
async def test_a_report_replaces_a_presumed_record_and_never_the_reverse(
    run_history, tmp_path, state, presumed
):
    real = msgspec.structs.replace(
        row(3), state=state, trigger=Trigger.CATCH_UP, delegated_to="w1", claimed_at=NOW
    )
    stale = await RunHistoryStore.start(tmp_path / "stale")
    stale.put([presumed(row(3))])
    run_history.put([real, presumed(real)])
    await run_history.flush()
    run_history.put([presumed(real)])
    for own, other in ((run_history, stale), (stale, run_history)):
        await RunHistorySync(
            own,
            OtherRunHistory(other),
            clock=ManualClock(NOW),
            addresses=lambda: {"n2": "http://n2"},
            oldest=lambda: NOW - timedelta(days=90),
        ).fill()
        assert own.get(real.id) == real
        assert kept(own, reason="unreported") == []
        totals = await own.totals.by_job(NOW - timedelta(days=4), NOW)
        assert totals["j1"].states == {state: 1}
    await stale.stop()


async def test_unreported_records_displace_no_runs_and_do_not_outlast_them(store, run_history):
    real = [row(2, minute=it) for it in range(5)]
    failed = msgspec.structs.replace(row(3), state=RunState.FAILED)
    silent = [unreported(row(1, minute=it)) for it in range(2)]
    run_history.put([*real, failed, *silent, unreported(row(4))])
    await run_history.flush()
    await retention_of(store.local, run_history, ManualClock(NOW), model.Retention(runs=4)).apply()
    assert kept(run_history) == [it.id for it in (*silent, *real[:4], failed)]


async def test_deleting_an_unreported_record_spares_the_log_of_the_reported_run(store, run_history):
    old, new = unreported(row(3)), unreported(row(2))
    await keep(store, run_history, [old, new])
    await retention_of(store.local, run_history, ManualClock(NOW), model.Retention(runs=1)).apply()
    assert kept(run_history) == [new.id]
    assert store.status(LogKey(old.id, 1)) is not None

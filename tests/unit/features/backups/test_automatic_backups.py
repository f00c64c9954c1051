"""When a member takes backups, how it reports failures, and what a restore keeps."""

import asyncio
import shutil
from datetime import timedelta
from types import SimpleNamespace

import pytest

from croncord.__main__ import main
from croncord.cli.doctor.backups import backup_checks
from croncord.daemon.recovery.unpack import check_backup
from croncord.domain.feature_level import LEVEL
from croncord.domain.notifications.model import ClusterProblem
from croncord.features.backups import automatic
from croncord.features.backups.files import automatic_backups
from croncord.features.backups.operations import BackupOrder
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.protocol.ports import LogKey
from croncord.raft.membership import last_state
from croncord.scheduler.level_keeper import LevelKeeper
from croncord.state.notifications.cluster_problems import SetClusterProblem
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.builders import NOON
from tests.support.log_samples import end, numbered
from tests.support.manual_clock import ManualClock


def backups_of(backend):
    async def on_loop(call):
        call()

    clock = backend.clock
    return automatic.AutomaticBackups(
        backend.path / "backups",
        replica=backend.replica,
        clock=clock,
        ages=clock,
        copy=backend.backup.copy,
        in_thread=lambda call: asyncio.create_task(on_loop(call)),
        restore_steps=lambda file: f"Restore {file.path}.",
    )


class Member:
    def __init__(self, backend):
        self.backend, self.directory = backend, backend.path / "backups"
        self.backups = backups_of(backend)
        self.tasks = [asyncio.create_task(self.backups.run())]

    async def after(self, seconds):
        for step in (0, seconds):
            await self.backend.clock.advance(step)
            for _ in range(50):
                await asyncio.sleep(0)
        return automatic_backups(self.directory)

    def begin_upgrade(self):
        replica = self.backend.replica
        replica.state.level = LEVEL - 1
        keeper = LevelKeeper(
            name="n1",
            replica=replica,
            clock=self.backend.clock,
            before_rise=self.backups.before_rise,
        )
        self.tasks.append(asyncio.create_task(keeper.run()))


@pytest.fixture
async def member():
    with fast_directory() as path:
        member = Member(await Backend.open(path, clock=ManualClock(NOON)))
        await member.backend.job()
        yield member
        for task in member.tasks:
            task.cancel()
        await asyncio.wait(member.tasks)
        await member.backend.close()


def state_in(file):
    return check_backup(file.path, lambda *_: None)[0]


async def test_a_start_a_change_and_a_day_cause_a_backup_but_a_run_does_not(member):
    (first,) = await member.after(10)
    await member.backend.run()
    assert await member.after(3600) == [first]
    await member.backend.job("second")
    (fresh,) = await member.after(11)
    assert len(state_in(fresh).jobs) == 2
    newest, older = await member.after(86_400)
    assert (older, member.backups.newest_at.replace(microsecond=0)) == (fresh, newest.at)


@pytest.mark.parametrize("is_broken", [False, True])
async def test_the_feature_level_rises_and_its_backup_has_the_old_one(member, is_broken):
    if is_broken:
        member.directory.touch()
    member.begin_upgrade()
    files = await member.after(0)
    assert member.backend.replica.state.level == LEVEL
    if is_broken:
        member.directory.unlink()
        files = await member.after(60)
    assert (files[-1].kind, state_in(files[-1]).level) == (f"level-{LEVEL - 1}", LEVEL - 1)


async def test_a_hung_disk_is_a_problem_and_does_not_hold_the_feature_level(member, monkeypatch):
    monkeypatch.setattr(member.backups, "_in_thread", lambda _call: asyncio.Future())
    member.begin_upgrade()
    await member.after(automatic.HUNG_SECONDS)
    assert member.backend.replica.state.level == LEVEL
    assert "does not respond" in member.backups.problems()["backup"].detail


async def test_a_problem_lasts_from_the_second_failure_over_restarts_until_a_success(member):
    member.directory.touch()
    await member.after(10)
    assert not member.backups.problems()
    await member.after(60)
    problems, backend = member.backups.problems(), member.backend
    stored = ClusterProblem(
        key="backup", name="", summary="", detail=problems["backup"].detail, subjects=("n1",)
    )
    await backend.do(SetClusterProblem(at=NOON, term=backend.replica.state.term, problem=stored))
    assert backups_of(backend).problems() == problems
    member.directory.unlink()
    assert await member.after(60)
    assert not member.backups.problems()


async def test_a_deleted_backup_is_replaced_within_a_minute(member):
    await member.after(10)
    shutil.rmtree(member.directory)
    assert await member.after(60)
    shutil.rmtree(member.directory)
    member.directory.touch()
    await member.after(60)
    assert member.backups.newest_at is None


async def test_a_stop_backs_up_pending_changes_without_asking_the_leader(member, monkeypatch):
    before = await member.after(10)
    await member.backups.finish()
    assert await member.after(0) == before
    await member.backend.job("second")
    member.tasks[0].cancel()
    monkeypatch.setattr(member.backend.replica, "barrier", None)
    await member.backups.finish()
    assert len(state_in((await member.after(0))[0]).jobs) == 2


async def test_a_disk_that_hangs_between_backups_is_a_problem_and_allows_a_stop(
    member, monkeypatch
):
    await member.after(10)
    monkeypatch.setattr(member.backups, "_in_thread", lambda _call: asyncio.Future())
    await member.after(60)
    await member.after(automatic.HUNG_SECONDS)
    assert "does not respond" in member.backups.problems()["backup"].detail
    await member.backend.job("second")
    member.tasks[0].cancel()
    finishing = asyncio.create_task(member.backups.finish())
    await member.after(automatic.STOP_WAIT_SECONDS)
    assert finishing.done()


@pytest.mark.parametrize("end", ["job", "other node"])
async def test_an_empty_cluster_beside_own_backups_with_jobs_is_a_problem(member, end):
    (earlier,) = await member.after(10)
    state = member.backend.replica.state
    state.cluster_id = "new"
    state.jobs.clear()
    state.versions.clear()
    await member.backups.back_up()
    assert f"Restore {earlier.path}." in member.backups.problems()["empty_cluster"].detail
    if end == "job":
        await member.backend.job("second")
    else:
        earlier.path.rename(member.directory / earlier.path.name.replace("_n1_", "_n2_"))
        await member.after(60)
    assert not member.backups.problems()


@pytest.mark.parametrize(
    ("is_on", "uptime", "verdicts"),
    [(True, 600, ["warning"]), (True, 5, ["ok"]), (False, 600, ["ok"]), (None, 600, [])],
)
def test_doctor_says_that_there_is_no_backup(is_on, uptime, verdicts):
    node = SimpleNamespace(state="up", backup_at=None, keeps_backups=is_on, uptime_seconds=uptime)
    assert [it.verdict for it in backup_checks([node], NOON)] == verdicts


@pytest.mark.parametrize(("days", "verdict"), [(1, "ok"), (3, "warning")])
def test_doctor_judges_the_age_of_the_newest_backup(days, verdict):
    times = {"n1": "2001-01-01T00:00:00Z", "n2": NOON.isoformat(), "n3": None}
    nodes = [SimpleNamespace(name=name, state="up", backup_at=at) for name, at in times.items()]
    (check,) = backup_checks(nodes, NOON + timedelta(days=days))
    assert (check.verdict, check.message.endswith("old, on n2")) == (verdict, True)


@pytest.mark.parametrize(
    ("own", "message"),
    [(None, "are on unreachable members: n2"), ("2001-01-01T00:00:00Z", "old, on n1")],
)
def test_doctor_does_not_count_a_backup_on_an_unreachable_member(own, message):
    nodes = [
        SimpleNamespace(name="n1", state="up", backup_at=own),
        SimpleNamespace(name="n2", state="down", backup_at=NOON.isoformat()),
    ]
    (check,) = backup_checks(nodes, NOON)
    assert (check.verdict, check.message.endswith(message)) == ("warning", True)


@pytest.mark.full
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_restore_keeps_later_runs_and_their_logs_if_they_are_intact(is_damaged, capsys):
    with fast_directory() as path:
        backend = await Backend.open(path)
        await backend.job()
        await backups_of(backend).back_up()
        run_id = await backend.ran("backup", b"text")
        await backend.close()
        if is_damaged:
            (path / "ledger/data.mdb").write_bytes(b"x" * 20_000)
        words = ["cluster", "restore", f"{path}/backups", f"--data-dir={path}", "--replace-data"]
        assert await asyncio.to_thread(main, words) == 0
        out, err = capsys.readouterr()
        assert ("starts without the run history" in err) == is_damaged
        assert ("Check the jobs that failed after" in err) == is_damaged
        assert "not in this backup" in out
        assert "Changes made after" in err
        assert ".backup" not in err.split("Delete them")[1]
        assert automatic_backups(path / "backups")
        run_history = await RunHistoryStore.start(path / "ledger")
        logs = await LogStore.start(path / "logs")
        found = run_history.get(run_id), logs.status(LogKey(run_id, 1))
        await run_history.stop()
        await logs.stop()
        assert [it is None for it in found] == [is_damaged] * 2
        assert (last_state(path).run(run_id) is None) == is_damaged


@pytest.mark.heavy
@pytest.mark.parametrize("contents", [{}, {"ledger": True}, {"output": True}], ids=str)
async def test_a_restore_from_a_file_keeps_a_later_failure(contents):
    with fast_directory() as path:
        backend = await Backend.open(path)
        job = await backend.job()
        earlier = await backend.ran("backup", b"text")
        pieces = await backend.backup.begin(ADMIN, BackupOrder(**contents))
        (path / "file").write_bytes(b"".join([it async for it in pieces]))
        later = await backend.ran("backup", b"error", state="failed")
        await backend.close()
        words = ["cluster", "restore", f"{path}/file", f"--data-dir={path}", "--replace-data"]
        assert await asyncio.to_thread(main, words) == 0
        assert [it.run.id for it in last_state(path).failures.of_job(job.id)] == [later]
        logs = await LogStore.start(path / "logs")
        held = [logs.status(LogKey(it, 1)) is not None for it in (earlier, later)]
        await logs.stop()
        assert held == [True, True]


@pytest.mark.heavy
@pytest.mark.parametrize("has_output", [False, True])
async def test_a_restore_expects_no_logs_from_other_members(has_output, capsys):
    async def ran():
        run = await backend.run("backup")
        await backend.launch(run.id)
        await backend.logs.append(LogKey(run.id, 1), 0, numbered(3) + end())
        await backend.finish(run.id)
        return run.id

    with fast_directory() as path:
        backend = await Backend.open(path)
        await backend.job()
        runs = [await ran() for _ in range(2)]
        pieces = await backend.backup.begin(ADMIN, BackupOrder(output=has_output))
        (path / "file").write_bytes(b"".join([it async for it in pieces]))
        runs += [await ran() for _ in range(2)]
        await backend.close()
        logs, keys = await LogStore.start(path / "logs"), [LogKey(it, 1) for it in runs]
        await logs.local.delete([keys[0], keys[2]])
        if has_output:  # the backup replaces an incomplete copy
            await logs.local.begin(keys[0])
            await logs.local.close_log(keys[0])
        await logs.stop()

        words = ["cluster", "restore", f"{path}/file", f"--data-dir={path}", "--replace-data"]
        assert await asyncio.to_thread(main, words) == 0
        assert f"no logs for {1 if has_output else 2} run" in capsys.readouterr().err
        run_history = await RunHistoryStore.start(path / "ledger")
        has_replicas = [bool(run_history.get(it).replicas) for it in runs]
        await run_history.stop()
        assert has_replicas == [has_output, True, False, True]
        logs = await LogStore.start(path / "logs")
        is_whole = [bool(it and it.info.complete) for it in logs.statuses(keys)]
        await logs.stop()
        assert is_whole == has_replicas

"""What a script leaves in its directory for files is kept, whatever it is called and whoever dies."""

# Tests may wait for a disk.

import asyncio
import os
import random
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import InputFiles, Run, RunFiles
from croncord.errors import StoreError
from croncord.node.process import artifacts, launch_spec, supervision
from croncord.node.shim import rundir
from croncord.protocol.artifacts import StoredFiles
from croncord.protocol.ports import LogKey
from tests.support.backend.artifacts import MEGABYTE, keep, leave, run_directory
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

KEY = LogKey("run", 1)
NOON = datetime(2027, 1, 31, 12, tzinfo=UTC)
NAMES = [
    "report.csv",
    "with a space.txt",
    "two\nlines",
    "Bericht März – 報告.pdf",
    "-rf",
    '"quoted" & <b>',
    "%2e%2e%2F",
    "deep/er/and deeper/x",
    "n" * 255,
]


async def listed(logs, key, files):
    return await StoredFiles(logs, key, files, ()).listing()


async def contents(logs, key, files):
    stored = StoredFiles(logs, key, files, ())
    return {
        file.name: b"".join([piece async for piece in stored.contents(file, at)])
        for file, at in (await stored.listing()).places()
    }


async def kept(logs, directory, key=KEY):
    files, told, _ = await keep(logs, key, directory)
    return files, told, await contents(logs, key, files)


async def test_any_name_and_any_bytes_come_back(memory_logs, tmp_path):
    left = {name: random.Random(name).randbytes(10) for name in NAMES} | {"empty": b""}
    files, told, found = await kept(memory_logs, run_directory(tmp_path / "run", left))
    assert found == left
    assert (files.count, files.bytes, files.left_out, told) == (10, 90, 0, "")


@pytest.mark.parametrize("seed", range(20))
async def test_files_of_any_size_come_back(memory_logs, tmp_path, seed):
    rng = random.Random(seed)
    around = [0, 1, 65_534, 65_535, 65_536, 131_070, 262_172, 300_000]
    left = {str(n): rng.randbytes(rng.choice(around)) for n in range(rng.randrange(1, 8))}
    directory = run_directory(tmp_path / "run", left, bytes_max=10 * MEGABYTE)
    assert (await kept(memory_logs, directory))[2] == left


async def test_links_and_other_things_are_named_and_not_kept(memory_logs, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "secret").write_text("nobody's business")
    directory = run_directory(tmp_path / "run", {"report": b"1"})
    place = directory / "files"
    (place / "to a file").symlink_to(outside / "secret")
    (place / "to a directory").symlink_to(outside)
    (place / "to nothing").symlink_to("nowhere")
    os.mkfifo(place / "pipe")
    files, told, found = await kept(memory_logs, directory)
    assert found == {"report": b"1"}
    reasons = {each.name: each.reason for each in (await listed(memory_logs, KEY, files)).left_out}
    assert reasons == {
        "pipe": "not a regular file",
        "to a directory": "symbolic links are not stored",
        "to a file": "symbolic links are not stored",
        "to nothing": "symbolic links are not stored",
    }
    assert told.startswith("4 artifacts were not stored (")
    assert told.endswith(" and 1 more)")


async def test_what_is_beyond_a_limit_is_named_and_the_rest_is_kept(
    memory_logs, tmp_path, monkeypatch
):
    monkeypatch.setattr(artifacts, "COUNT_MAX", 3)
    left = {"a": b"12345", "b": b"123456", "c": b"12345", "d": b"", "e": b""}
    directory = run_directory(tmp_path / "run", left, bytes_max=10)
    files, told, found = await kept(memory_logs, directory)
    assert set(found) == {"a", "c", "d"}
    assert (files.count, files.bytes, files.left_out) == (3, 10, 2)
    assert '"b": total artifact size would exceed 10 bytes (limits.files_bytes)' in told
    assert '"e": exceeds the limit of 3 artifacts per run' in told


async def test_deep_directories_end_somewhere_and_are_removed_all_the_same(memory_logs, tmp_path):
    directory = run_directory(tmp_path / "run", {"/".join("d" * 31) + "/last": b"1"})
    here = os.open(directory / "files", os.O_RDONLY)
    for _ in range(1200):  # deeper than Python goes down
        os.mkdir("e", dir_fd=here)
        below = os.open("e", os.O_RDONLY, dir_fd=here)
        os.close(here)
        here = below
    os.close(here)
    files, told, found = await kept(memory_logs, directory)
    assert len(found) == 1
    assert files.left_out == 1
    assert "more than 32 directories deep" in told
    launch_spec.remove_directory(directory)
    assert not directory.exists()


async def test_names_that_are_no_utf8_are_written_down(memory_logs, tmp_path):
    directory = run_directory(tmp_path / "run", {r"\xe4": b"first"})
    (directory / "files" / os.fsdecode(b"M\xe4rz")).write_bytes(b"1")
    (directory / "files" / os.fsdecode(b"\xe4")).write_bytes(b"2")
    _, told, found = await kept(memory_logs, directory)
    assert found == {r"M\xe4rz": b"1", r"\xe4": b"first"}
    assert "another artifact has the same name" in told


async def test_of_another_users_run_only_that_users_files_are_taken(memory_logs, tmp_path):
    directory = run_directory(tmp_path / "run", {"mine": b"1"}, uid=os.getuid() + 1)
    _, told, found = await kept(memory_logs, directory)
    assert found == {}
    assert told == '1 artifact was not stored ("mine": owned by another user)'


async def test_a_storing_that_was_broken_off_continues_with_the_same_bytes(
    memory_logs, tmp_path, monkeypatch
):
    left = {"big": random.Random(1).randbytes(MEGABYTE), "small": b"before"}
    directory = run_directory(tmp_path / "run", left, bytes_max=2 * MEGABYTE)
    append, appended = memory_logs.append, []

    async def dying(key, offset, frames):
        appended.append(offset)
        if len(appended) == 3:
            raise asyncio.CancelledError
        return await append(key, offset, frames)

    monkeypatch.setattr(memory_logs, "append", dying)
    with pytest.raises(asyncio.CancelledError):
        await keep(memory_logs, KEY, directory)
    (directory / "files" / "small").write_bytes(b"after!")
    assert (await kept(memory_logs, directory))[2] == left
    assert appended[3] > 0


async def test_files_that_a_restart_of_the_machine_may_have_cut_short_are_not_kept(
    memory_logs, tmp_path, monkeypatch
):
    directory = run_directory(tmp_path / "run", {"a": b"1"})
    monkeypatch.setattr(artifacts, "boot_id", lambda: "another")
    told = (await keep(memory_logs, KEY, directory))[1]
    assert told.endswith("artifacts: the host rebooted before the artifacts were stored")
    monkeypatch.undo()
    await keep(memory_logs, KEY, directory)
    monkeypatch.setattr(artifacts, "boot_id", lambda: "another")
    assert (await kept(memory_logs, directory))[2] == {"a": b"1"}, "packed, and safe on disk"


async def test_a_store_that_refuses_them_does_not_hold_up_the_result(
    memory_logs, tmp_path, monkeypatch
):
    async def refuse(*_arguments, **_more):
        raise StoreError("the disk is full")

    monkeypatch.setattr(memory_logs, "open", refuse)
    files, told, _ = await keep(memory_logs, KEY, run_directory(tmp_path / "run", {"a": b"1"}))
    assert files == RunFiles(left_out=1)
    assert told == "could not store the run's artifacts: the disk is full"


@pytest.mark.parametrize(
    ("end", "outcome"), [("exit 3", "exited"), ("sleep 600", "timed_out")], ids=["fails", "hangs"]
)
async def test_a_run_keeps_its_files_however_it_ends(bench, end, outcome):
    report = 'echo 1 > "$CRONCORD_FILES/report"'
    if outcome == "timed_out":
        key, result = await bench.run_to_timeout(report, end, files_bytes=MEGABYTE)
    else:
        key, result = await bench.run(f"{report}; {end}", files_bytes=MEGABYTE)
    assert result.outcome == outcome
    assert await contents(bench.logs, key, result.files) == {"report": b"1\n"}


async def test_a_run_that_leaves_nothing_stores_nothing(bench):
    for script in ("true", 'rmdir "$CRONCORD_FILES"', 'mkdir "$CRONCORD_FILES/empty"'):
        key, result = await bench.run(script, files_bytes=MEGABYTE)
        assert (result.files, result.detail) == (RunFiles(), "")
        assert set(bench.logs.held) >= {key}
        assert key.files not in bench.logs.held


async def test_files_of_a_run_that_ended_without_its_daemon_are_kept(bench, tmp_path):
    flag = tmp_path / "flag"
    script = f'while [ ! -e {flag} ]; do sleep 0.01; done; echo 1 > "$CRONCORD_FILES/report"'
    key = await bench.launch(script, files_bytes=MEGABYTE)
    await bench.runner.stop()
    flag.touch()
    await eventually(lambda: not bench.processes_of(key))
    bench.runner = bench.fresh_runner()
    assert await bench.runner.start() == [key]
    result = await bench.runner.wait(key)
    assert await contents(bench.logs, key, result.files) == {"report": b"1\n"}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts scripts as somebody else")
async def test_another_user_can_leave_files_and_read_those_of_the_run_before(bench, tmp_path):
    before = tmp_path / "before"
    (before / "first" / "sub").mkdir(parents=True)
    (before / "first" / "sub" / "value").write_text("7")
    script = 'cp -r "$CRONCORD_UPSTREAM_FILES/first/sub" "$CRONCORD_FILES"; ls -ld "$PWD" >&2'
    key, result = await bench.run(
        script, files_bytes=MEGABYTE, user="nobody", upstream_files=before
    )
    assert result.exit_code == 0, bench.logs.output(key, 2)
    assert await contents(bench.logs, key, result.files) == {"sub/value": b"7"}
    await bench.runner.forget(key)
    assert list(bench.runs.iterdir()) == []


@pytest.mark.parametrize(
    ("job", "directory"),
    [("Umsätze, täglich", "Umsätze, täglich"), ("報" * 100, "id"), ("..", "id")],
)
async def test_files_of_the_run_before_lie_below_their_job(bench, job, directory):
    run = Run(
        id=KEY.run_id,
        attempt=KEY.attempt,
        job_id="id",
        job=job,
        job_version=1,
        script_sha256="",
        nominal_time=NOON,
        due_at=NOON,
        decided_at=NOON,
        trigger=Trigger.MANUAL,
        state=RunState.SUCCEEDED,
        files=await leave(bench.logs, KEY, {"a": b"1"}),
    )
    place = (await bench.runner.fetch_files(LogKey("next", 1), [run])).directory
    assert [it.relative_to(place).parts for it in place.rglob("a")] == [(directory, "a")]


@pytest.mark.parametrize("user", ["", "nobody"])
async def test_a_script_finds_the_files_that_its_run_was_given(bench, user):
    if user and os.geteuid() != 0:
        pytest.skip("only root starts scripts as somebody else")
    kept = await leave(
        bench.logs, LogKey(KEY.run_id, 0), {"REPORT/März 1.csv": b"a,b\n", "UNDECLARED/x": b""}
    )
    given = InputFiles(run=KEY.run_id, names={"REPORT": "März 1.csv"}, files=kept, replicas=())
    place = await bench.runner.fetch_input_files(KEY, SimpleNamespace(given=given))
    script = 'cat "$REPORT" && [ -z "$UNDECLARED" ] && cp "$REPORT" "$CRONCORD_FILES"'
    key, result = await bench.run(script, files_bytes=MEGABYTE, user=user, given_files=place)
    assert result.exit_code == 0, bench.logs.output(key, 2)
    assert await contents(bench.logs, key, result.files) == {"März 1.csv": b"a,b\n"}
    await bench.runner.forget(key)
    assert list(bench.runs.iterdir()) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts scripts as somebody else")
async def test_a_script_outside_the_data_directory_lies_where_its_user_alone_may_go(bench):
    bench.runs.chmod(0o700)
    key, _ = await bench.run('stat -c "%a %U" "$(dirname "$0")"', user="nobody")
    assert bench.logs.output(key) == b"700 nobody\n"
    await bench.runner.forget(key)


async def test_artifacts_survive_a_reboot_while_the_log_waits_for_the_cluster(bench, monkeypatch):
    is_connected, open_log = asyncio.Event(), bench.logs.open

    async def open_when_connected(key, **options):
        await is_connected.wait()
        return await open_log(key, **options)

    monkeypatch.setattr(bench.logs, "open", open_when_connected)
    monkeypatch.setattr(supervision, "PACK_SECONDS", 0.01)
    key = await bench.launch('echo 1 >"$CRONCORD_FILES/a"', files_bytes=MEGABYTE)
    directory = bench.runs / launch_spec.directory_name(key)
    await eventually((directory / rundir.PACKED).exists)
    monkeypatch.setattr(artifacts, "boot_id", lambda: "another")
    (directory / rundir.FILES / "a").unlink()  # those of other users are in a temporary directory
    is_connected.set()
    end = await bench.runner.wait(key)
    assert await contents(bench.logs, key, end.files) == {"a": b"1\n"}


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("seq 9 > a; ln -s a link; mkfifo pipe", None),
        (
            "seq 9 > a; seq 999 > dump.sql",
            '"dump.sql": total artifact size would exceed 1024 bytes',
        ),
        ("touch $(seq 1001)", "exceeds the limit of 1000 artifacts"),
    ],
    ids=["no-data", "size", "count"],
)
@pytest.mark.heavy
async def test_a_lost_file_is_a_fault_of_the_run(bench, script, error):
    _, end = await bench.run(f'cd "$CRONCORD_FILES"; {script}', files_bytes=1024)
    assert end.files.left_out
    if error is None:
        assert end.fault is None
    else:
        assert (end.fault.reason, error in end.fault.error) == ("artifact_not_stored", True)


async def test_a_failing_store_is_a_fault_of_the_run(memory_logs, tmp_path, monkeypatch):
    async def refuse(*_arguments, **_options):
        raise StoreError("no member has room")

    monkeypatch.setattr(memory_logs, "open", refuse)
    kept = await keep(memory_logs, KEY, run_directory(tmp_path / "run", {"a": b"1"}))
    assert kept.fault.error == "could not store the run's artifacts: no member has room"


@pytest.mark.heavy
async def test_the_error_of_a_run_with_secrets_quotes_no_file_name(bench):
    script = 'seq 999 > "$CRONCORD_FILES/$KEY"'
    _, end = await bench.run(script, files_bytes=1024, secrets={"KEY": "s3cr3t-value"})
    assert "limits.files_bytes" in end.fault.error
    assert "s3cr3t" not in end.fault.error + end.detail


async def test_the_error_of_a_run_with_the_hosts_variables_quotes_no_file_name(
    memory_logs, tmp_path
):
    directory = run_directory(tmp_path / "run", {"host-password.sql": b"rows"}, bytes_max=1)
    order = rundir.read_json(str(directory), rundir.ORDER)
    rundir.write_json(str(directory), rundir.ORDER, order | {"run_like": "cron"})
    error = (await keep(memory_logs, KEY, directory)).fault.error
    assert ("limits.files_bytes" in error, "password" in error) == (True, False)

"""The layout of `$CRONCORD_UPSTREAM_FILES`, and which omitted files count as missing."""

import os
import socket
from datetime import UTC, datetime

import msgspec

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, RunFiles
from croncord.node.process.artifacts import NAMED_MAX
from croncord.node.process.upstream_artifacts import download
from croncord.protocol.ports import LogKey
from tests.support.backend.artifacts import keep, leave, run_directory

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)


def run_on(node, files):
    return Run(
        id=node,
        job_id="id",
        job="collect",
        job_version=1,
        script_sha256="",
        nominal_time=NOON,
        due_at=NOON,
        decided_at=NOON,
        trigger=Trigger.MANUAL,
        state=RunState.SUCCEEDED,
        node=node,
        files=files,
    )


async def test_equal_names_from_several_nodes_do_not_overwrite_each_other(memory_logs, tmp_path):
    runs = []
    for node in ("n1", "n2", "n3"):
        left = dict.fromkeys((f"{node}.txt", "v1.0/dump.sql.gz", ".env"), node.encode())
        runs.append(run_on(node, await leave(memory_logs, LogKey(node, 1), left)))
    files = await download(memory_logs, runs, tmp_path)
    job = tmp_path / "collect"
    assert {str(it.relative_to(job)): it.read_text() for it in job.rglob("*") if it.is_file()} == {
        **dict.fromkeys(("n1.txt", "v1.0/dump@n1.sql.gz", ".env@n1"), "n1"),
        **dict.fromkeys(("n2.txt", "v1.0/dump@n2.sql.gz", ".env@n2"), "n2"),
        **dict.fromkeys(("n3.txt", "v1.0/dump.sql.gz", ".env"), "n3"),
    }
    assert files.paths["n1"]["v1.0/dump.sql.gz"] == "collect/v1.0/dump@n1.sql.gz"


async def test_runs_of_one_job_on_one_node_are_distinguished_by_their_ids(memory_logs, tmp_path):
    runs = []
    for run_id in ("r1", "r2", "r3"):
        run = run_on("n1", await leave(memory_logs, LogKey(run_id, 1), {"a": run_id.encode()}))
        runs.append(msgspec.structs.replace(run, id=run_id))
    await download(memory_logs, runs, tmp_path)
    found = {it.name: it.read_text() for it in (tmp_path / "collect").iterdir()}
    assert found == {"a": "r3", "a@n1": "r2", "a@r1": "r1"}


async def test_modes_times_and_empty_directories_are_restored(memory_logs, tmp_path, monkeypatch):
    directory = run_directory(tmp_path / "run", {"tool": b"", "data": b""})
    monkeypatch.chdir(directory / "files")
    (directory / "files" / "tool").chmod(0o4755)
    os.utime("data", ns=(0, 1_000_000_000_000_000_000))
    (directory / "files" / "cache" / "empty").mkdir(parents=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    stored, *_ = await keep(memory_logs, LogKey("n1", 1), directory)
    files = await download(memory_logs, [run_on("n1", stored)], tmp_path)
    job = tmp_path / "collect"
    assert (job / "tool").stat().st_mode & 0o4100 == 0o100
    assert (job / "data").stat().st_mode & 0o111 == 0
    assert (job / "data").stat().st_mtime == 1_000_000_000
    assert (job / "cache" / "empty").is_dir()
    assert (stored.left_out, files.omitted) == (1, {})


async def test_many_links_do_not_hide_an_omitted_file(memory_logs, tmp_path):
    directory = run_directory(tmp_path / "run", {"z": b"too large"}, bytes_max=1)
    for number in range(NAMED_MAX + 1):
        (directory / "files" / f"link{number}").symlink_to("z")
    stored, *_ = await keep(memory_logs, LogKey("n1", 1), directory)
    files = await download(memory_logs, [run_on("n1", stored)], tmp_path)
    assert files.omitted["n1"].startswith("artifacts were not stored (z: total artifact size")


async def test_artifacts_that_the_store_refused_count_as_missing(memory_logs, tmp_path):
    files = await download(memory_logs, [run_on("n1", RunFiles(left_out=2))], tmp_path)
    assert files.omitted == {"n1": "its artifacts could not be stored"}

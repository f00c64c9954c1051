"""From a running cluster into a file, and from the file onto an empty disk, as an operator does it."""

import asyncio
import json
import os
import shlex
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.__main__ import main
from croncord.cli.cluster import commands as cluster
from croncord.cli.parser import Parser
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.restore import join_token_commands
from croncord.daemon.recovery.unpack import check_backup
from croncord.domain.audit.entry import AuditFilter
from croncord.domain.backup_format import BODY_BYTES_MAX, MAGIC
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.totals import Total
from croncord.errors import ConfigError, Forbidden
from croncord.features.backups.operations import BackupOrder
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.secrets.operations import SecretDefinition
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.node.vault import SecretVault
from croncord.protocol.ports import LogKey, RunFilter
from croncord.raft.journal import LmdbJournal
from croncord.raft.snapshotfile import read_snapshot
from croncord.state.image import decode_image
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN, OPERATOR, Backend, fast_directory
from tests.support.backend.workers import join, send_secret
from tests.support.state.adoption_records import set_adoption
from tests.support.system.system_service import SERVICE_USER, install_service, needs_root, owners

pytestmark = pytest.mark.heavy

SECRET = "the cluster secret"
OTHER = "another cluster's secret"


@pytest.fixture
def here():
    with fast_directory() as path:
        yield path


async def taken(path, *, output=True, secret=False, worker=False, channel=False, adopted=False):
    """Take a backup of a backend with a user, two jobs, two runs that ended and one that runs."""
    (path / "office").mkdir()
    backend = await Backend.open(path / "office")
    await backend.add_user("ada", "admin")
    job = await backend.job("backup", schedule="* * * * *")
    await backend.job("report")
    if adopted:
        await backend.do(set_adoption(backend.replica.state, job.id, backend.clock.now()))
    if secret:
        await backend.secrets.put(
            ADMIN, SecretDefinition(secret="DB_PASSWORD", body={"value": "hunter22"})
        )
    if channel:
        fields = {"kind": "webhook", "url": "https://example.com/hook"}
        await backend.notification_service.put_channel(
            ADMIN, ChannelDefinition(channel="ops", body=fields)
        )
    if worker:
        await join(backend, "w1", reusable=True)
        await send_secret(backend, "w1", "API_KEY")
    done = await backend.ran("backup", b"one\n", b"two\n")
    await backend.ran("report", b"failed\n", state="failed")
    running = await backend.run("report")
    await backend.launch(running.id)
    await backend.write(running.id, b"half\n")
    order = BackupOrder(ledger=output, output=output)
    pieces = [piece async for piece in await backend.backup.begin(ADMIN, order)]
    state = backend.replica.state
    await backend.close()
    file = path / "b.backup"
    file.write_bytes(b"".join(pieces))
    return file, state, done, running.id


async def test_a_backup_can_hold_a_job_whose_versions_exceed_the_size_limit_of_a_frame(here):
    backend = await Backend.open(here)
    job = await backend.job("large")
    state = backend.replica.state
    first = state.jobs[job.id]
    spec = replace(first.spec, script="#" * (BODY_BYTES_MAX // 10))
    for version in range(2, 14):
        state.put_version(replace(first, version=version, spec=spec))
    pieces = [piece async for piece in await backend.backup.begin(ADMIN, BackupOrder())]
    await backend.close()
    (here / "b.backup").write_bytes(b"".join(pieces))
    restored, _ = check_backup(here / "b.backup", lambda _share, _doing: None)
    assert restored.versions.digest == state.versions.digest


def restore(here, file, *words, name="m1"):
    (here / "secret").write_text(SECRET)
    (here / "secret").chmod(0o600)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    raft = f"127.0.0.1:{port}"
    where = ["--data-dir", str(here / "data"), "--name", name, "--raft", raft]
    return main(["cluster", "restore", str(file), *where, *words])


def installed(here):
    meta, (state, _) = read_snapshot(here / "data" / "raft" / "snapshot", decode_image)
    state.check()
    return meta, state


@pytest.mark.parametrize("adopted", [False, True])
async def test_a_restore_warns_that_hosts_keep_their_later_adoptions(here, capsys, adopted):
    file, *_ = await taken(here, adopted=adopted)
    assert await _in_thread(restore, here, file) == 0
    assert ("croncord discover list" in capsys.readouterr().err) == adopted


async def test_jobs_users_history_and_output_are_on_the_new_disk(here, capsys):
    file, old, done, running = await taken(here)
    assert await _in_thread(restore, here, file) == 0
    said = capsys.readouterr().out
    assert "as m1, the first node of a new cluster." in said
    assert "Marked 1 running run as lost and 0 queued runs as skipped." in said
    meta, state = installed(here)
    assert meta.members.keys() == {"m1"}
    assert {job.name for job in state.jobs.values()} == {"backup", "report"}
    assert state.users["ada"].password == old.users["ada"].password
    assert state.session_key not in (b"", old.session_key)
    journal = LmdbJournal(here / "data" / "raft" / "journal")
    assert (journal.founded, journal.last_index, journal.term) == (True, meta.index, meta.term)
    journal.close()

    run_history = await RunHistoryStore.start(here / "data" / "ledger")
    logs = await LogStore.start(here / "data" / "logs")
    audit = await AuditLog.start(here / "data" / "audit")
    rows = {row.id: row for row in run_history.page(RunFilter(), limit=100)}
    assert rows[done].state == "succeeded"
    assert rows[done].replicas == ("m1",)
    assert (rows[running].state, rows[running].reason) == ("lost", "restored")
    assert rows[running].replicas == ()
    text = b"".join([chunk.data async for chunk in logs.read(LogKey(done, 1))])
    assert text == b"one\ntwo\n"
    info = logs.status(LogKey(done, 1)).info
    assert info.sha256 == rows[done].log.sha256
    actions = [entry.action for entry in audit.page(AuditFilter(), limit=50)[0]]
    assert actions[0] == "cluster.restore"
    assert "job.create" in actions
    for store in (audit, logs, run_history):
        await store.stop()


async def test_daily_totals_of_deleted_records_are_restored(here):
    (here / "office").mkdir()
    backend = await Backend.open(here / "office")
    job, now = backend.replica.state.jobs[(await backend.job()).id], backend.clock.now()
    runs = [row(job, now - timedelta(days=it), RunState.SUCCEEDED, None) for it in (100, 200)]
    backend.run_history.put(runs)
    await backend.run_history.flush()
    await backend.run_history.delete([runs[1].id])
    await backend.run_history.totals.declare_complete(0)
    pieces = [piece async for piece in await backend.backup.begin(ADMIN, BackupOrder(ledger=True))]
    await backend.close()
    (here / "b.backup").write_bytes(b"".join(pieces))
    assert await _in_thread(restore, here, here / "b.backup") == 0
    run_history = await RunHistoryStore.start(here / "data" / "ledger")
    found = await run_history.totals.by_job(now - timedelta(days=300), now - timedelta(days=1))
    assert (found[job.id].states, run_history.totals.complete_since().year) == (
        {"succeeded": 2},
        1970,
    )
    since_backup = Total()
    await run_history.totals.sum_into([since_backup], [now, now + timedelta(days=1)], [job.id])
    assert (found[job.id].has_gap, since_backup.has_gap) == (False, True)
    await run_history.stop()


async def test_without_history_the_last_run_records_remain_and_refer_to_no_logs(here):
    file, *_ = await taken(here, output=False)
    assert await _in_thread(restore, here, file) == 0
    _, state = installed(here)
    recent = [row for rows in state.recent.values() for row in rows]
    assert {row.replicas for row in recent} == {()}


async def test_only_an_admin_gets_a_backup_and_it_holds_no_usable_credential(here):
    file, *_ = await taken(here)
    assert file.read_bytes().startswith(MAGIC)
    state, _ = check_backup(file, lambda _done, _what: None)
    assert (state.session_key, len(state.links), len(state.join_tokens)) == (b"", 0, 0)
    backend = await Backend.open(here / "office")
    with pytest.raises(Forbidden):
        await backend.backup.begin(OPERATOR, BackupOrder())
    await backend.close()


async def test_a_dry_run_says_what_is_in_the_file_and_changes_nothing(here, capsys):
    file, *_ = await taken(here)
    assert await _in_thread(restore, here, file, "--dry-run") == 0
    said = capsys.readouterr().out
    assert "is intact. Nothing was changed." in said
    assert "2 run records" in said
    assert not (here / "data").exists()
    assert await _in_thread(restore, here, file, "--dry-run", "--json") == 0
    found = json.loads(capsys.readouterr().out)
    assert (found["jobs"], found["users"], found["rows"]) == (2, 1, 2)


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda data: data[:-40], "is truncated"),
        (lambda data: data[:200] + bytes([data[200] ^ 1]) + data[201:], "is corrupted"),
        (lambda _: b"#!/bin/sh\n", "is not a CronCord backup"),
    ],
    ids=["cut short", "damaged", "something else"],
)
async def test_a_file_that_is_not_whole_is_refused_and_nothing_is_changed(
    here, capsys, spoil, words
):
    file, *_ = await taken(here)
    file.write_bytes(spoil(file.read_bytes()))
    assert await _in_thread(restore, here, file) == 1
    assert words in capsys.readouterr().err
    assert not (here / "data").exists()


async def test_a_disk_that_a_node_has_run_on_is_refused(here, capsys):
    file, *_ = await taken(here)
    assert await _in_thread(restore, here, file) == 0
    before = (here / "data" / "raft" / "snapshot").read_bytes()
    assert await _in_thread(restore, here, file) == 6
    assert "is not empty: it contains raft, ledger, logs, audit" in capsys.readouterr().err
    assert (here / "data" / "raft" / "snapshot").read_bytes() == before


async def test_an_interrupted_restore_starts_over_and_no_node_starts_before_it_ends(here):
    file, *_ = await taken(here)
    (here / "data" / "ledger").mkdir(parents=True)
    (here / "data" / "restoring").touch()
    with pytest.raises(ConfigError, match="a restore was interrupted"):
        DataDir(here / "data").check_not_removed()
    assert await _in_thread(restore, here, file) == 0
    assert not (here / "data" / "restoring").exists()


async def test_secrets_need_the_old_clusters_secret_and_the_refusal_says_so(here, capsys):
    file, *_ = await taken(here, secret=True)
    assert await _in_thread(restore, here, file) == 2
    error = capsys.readouterr().err
    assert "cannot decrypt 1 secret in the backup (DB_PASSWORD)" in error
    assert "--old-secret-file" in error
    assert not (here / "data" / "raft").exists()
    assert not (here / "data" / "cluster.secret").exists()

    secret = str(here / "secret")
    assert await _in_thread(restore, here, file, "--secret-file", secret) == 0
    _, state = installed(here)
    assert _value(state, SECRET) == "hunter22"


async def test_secrets_are_encrypted_again_when_the_new_cluster_has_another_secret(here):
    file, *_ = await taken(here, secret=True)
    other = here / "other"
    other.write_text(OTHER)
    other.chmod(0o600)
    words = ["--secret-file", str(other), "--old-secret-file", str(here / "secret")]
    assert await _in_thread(restore, here, file, *words) == 0
    _, state = installed(here)
    assert _value(state, OTHER) == "hunter22"


async def test_a_cluster_whose_secret_is_lost_is_restored_without_secrets_when_asked(here, capsys):
    file, *_ = await taken(here, secret=True)
    assert await _in_thread(restore, here, file, "--without-secrets", "--json") == 0
    assert json.loads(capsys.readouterr().out)["secrets_readable"] is False


async def test_workers_must_join_again_and_their_secrets_are_remembered(here, capsys):
    file, before, *_ = await taken(here, worker=True)
    other = here / "other"
    other.write_text(OTHER)
    other.chmod(0o600)
    words = ["--secret-file", str(other), "--old-secret-file", str(here / "secret")]
    assert await _in_thread(restore, here, file, *words) == 0
    assert "croncord cluster join-token --name w1 --role worker" in capsys.readouterr().err
    _, state = installed(here)
    assert not state.workers
    assert not state.join_tokens
    record = state.removed["disk of w1"]
    assert record.secrets == ("API_KEY",)
    assert list(record.revocations) == [before.workers["w1"].current.id]


async def test_a_channel_url_needs_the_old_secret_like_a_job_secret(here, capsys):
    file, *_ = await taken(here, channel=True)
    assert await _in_thread(restore, here, file) == 2
    assert "cannot decrypt 1 secret in the backup (channel:ops)" in capsys.readouterr().err


@pytest.mark.parametrize("options", [[], ["--new-secret"]])
async def test_the_old_secret_is_kept_unless_a_new_one_is_requested(here, options):
    file, *_ = await taken(here, secret=True)
    old = ["--old-secret-file", str(here / "secret"), "--http", "192.0.2.1:8470"]
    assert await _in_thread(restore, here, file, *old, *options) == 0
    stored = DataDir(here / "data").secret().decode()
    assert (stored == SECRET) == (not options)
    assert _value(installed(here)[1], stored) == "hunter22"


@needs_root
@pytest.mark.parametrize("was_moved_away", [False, True])
@pytest.mark.parametrize(("user", "uid"), [("", 0), ("nobody", SERVICE_USER.pw_uid)])
async def test_root_restores_private_files_for_the_user_of_the_unit(
    here, monkeypatch, capsys, was_moved_away, user, uid
):
    home = here / "root"
    home.mkdir(mode=0o700)
    file, *_ = await taken(home, secret=True)
    (home / "secret").touch(mode=0o600)
    (home / "secret").write_text(SECRET)
    data_dir = install_service(here, monkeypatch, user)
    (here / "croncord.toml").write_text(f'name = "m1"\ndata_dir = "{data_dir}"')
    if was_moved_away:
        data_dir.rmdir()
    words = ["cluster", "restore", str(file), "--old-secret-file", str(home / "secret")]
    assert await _in_thread(main, words) == 0
    assert owners(data_dir) == {uid}
    assert os.geteuid() == 0
    assert DataDir(data_dir).secret() == SECRET.encode()
    assert "start m1 as the first member:\n  croncord cluster init\n" in capsys.readouterr().err


@pytest.mark.full
@needs_root
async def test_restore_loads_no_module_while_it_acts_as_another_user(here):
    file, *_ = await taken(here)
    here.chmod(0o755)
    (here / "data").mkdir(mode=0o700)
    (here / "data/lock").touch()
    for path in (here / "data", here / "data/lock"):
        os.chown(path, 54321, 54321)
    program = (
        "import os, sys; from croncord.__main__ import main\n"
        "sys.addaudithook(lambda event, it: event == 'import' and os.geteuid() and os._exit(9))\n"
        "sys.exit(main())"
    )
    words = ["cluster", "restore", file, "--data-dir", here / "data"]
    for options in ([], ["--replace-data", "--dry-run"], ["--replace-data"]):
        await _in_thread(subprocess.check_call, [sys.executable, "-c", program, *words, *options])
    assert owners(here / "data") == {54321}


def test_join_token_commands_reproduce_roles_labels_and_reservations():
    now = datetime(2026, 1, 1, tzinfo=UTC)
    node = Node(name="", http="", raft="", role="worker", joined_at=now, changed_at=now)
    commands = join_token_commands(
        [
            replace(node, name="gpu", labels={"gpu": "a 100"}, only_for=("ml",), max_runs=2),
            replace(node, name="ci-1", ephemeral_seconds=300),
            replace(node, name="ci-2", ephemeral_seconds=300),
            replace(node, name="n2", role="auto", labels={"zone": "b"}, runs_jobs=False),
            replace(node, name="n3", role="observer", only_for=("ops",)),
        ]
    )
    assert [line.removeprefix("croncord cluster join-token ") for line in commands] == [
        '--name n2  # settings: label = ["zone=b"]; run_jobs = false',
        "--name n3 --role observer --only-for ops",
        "--reusable --ephemeral 300s --role worker",
        "--name gpu --role worker --label 'gpu=a 100' --only-for ml  # settings: max_runs = 2",
    ]
    parser = Parser()
    cluster.add_parser(parser.add_subparsers())
    for line in commands:
        parser.parse_args(shlex.split(line, comments=True)[1:])


def _value(state, cluster_secret):
    secret = state.secrets["DB_PASSWORD"]
    return SecretVault(cluster_secret.encode()).open(secret.name, secret.sealed)


async def _in_thread(function, *arguments):
    """Run a command that has a loop of its own."""
    return await asyncio.to_thread(function, *arguments)

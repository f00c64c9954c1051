"""Writes into every store while each write or flush of one file fails once; for a test that reads what it says.

usage: faulty_stores.py DIRECTORY FAULT
"""

import asyncio
import json
import os
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path

from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.node.agent.journal import FileJournal, Note
from croncord.protocol.ports import RunFilter
from croncord.raft.journal import LmdbJournal
from tests.support.log_samples import a_key, end, numbered, out, text, write
from tests.support.system.faulty_disk import ask

START = datetime(2026, 5, 1, 12, tzinfo=UTC)


def fail_once(fault, where):
    wishes = Path(os.environ["SHAKY_DISK"])
    assert not (wishes / fault).exists(), f"the fault before that of {where} has not come"
    ask(wishes, fault, where)


def row(number):
    return Run(
        id=run_id(f"j{number}", START),
        job_id=f"j{number}",
        job="backup",
        job_version=1,
        script_sha256="",
        nominal_time=START,
        due_at=START,
        trigger=Trigger.SCHEDULE,
        state=RunState.SUCCEEDED,
        decided_at=START,
    )


async def outputs(root, fault):
    """Two outputs written before a fault of the day, one amid it, one amid a fault of the index."""
    store = await LogStore.start(root)
    keys = [a_key(name) for name in ("small", "large", "new", "newest")]
    await write(store, keys[0], out("small\n"), end())
    await write(store, keys[1], numbered(20_000), end())
    fail_once(fault, "/blocks-")
    await write(store, keys[2], numbered(20_000), end())
    fail_once(fault, "/index")
    await write(store, keys[3], out("newest\n"), end())
    found = [len(await text(store, key)) for key in keys]
    failure = store.local.failure
    await store.stop()
    return found, str(failure), [path.name for path in root.glob("damaged-*")]


async def rows(root, fault):
    run_history = await RunHistoryStore.start(root)
    run_history.put([row(1)])
    await run_history.flush()
    fail_once(fault, "/ledger")
    run_history.put([row(2)])
    await run_history.flush()
    found = len(run_history.page(RunFilter(), limit=10))
    await run_history.stop()
    return found


async def entries(root, fault):
    trail = await AuditLog.start(root)
    at = [AuditEntry(index=n, at=START, by="", address="", action="", subject="") for n in (1, 2)]
    trail.put(at[:1])
    await trail.flush()
    fail_once(fault, "/audit")
    trail.put(at[1:])
    await trail.flush()
    found = len(trail.page(AuditFilter(), limit=10)[0])
    await trail.stop()
    return found


async def notes(path, fault):
    journal = FileJournal(path)
    journal.open()
    await journal.write(Note.CLAIMING, [a_key("one")])
    fail_once(fault, path.name)
    await journal.write(Note.CLAIMING, [a_key("two")])
    journal.close()
    again = FileJournal(path)
    again.open()
    again.close()
    return len(again.keys())


def consensus(root, fault):
    """Entries that are synced while the tail, then the database refuses; read back as after a crash."""
    journal = LmdbJournal(root)
    journal.add(b"one", 1, 1)
    journal.sync()
    if fault != "root":
        fail_once(fault, "/tail")
        journal.add(b"two", 2, 1)
        journal.sync()
    fail_once(fault, "/journal/data.mdb")
    journal.add(b"last", journal.last_index + 1, 1)
    journal.sync()
    journal.store_marks()  # writes the database
    crashed = root.with_name("crashed")
    shutil.copytree(root, crashed)
    found = [entry[0].decode() for entry in LmdbJournal(crashed).entries]
    journal.close()
    return found


async def main(root, fault):
    (root / "logs").mkdir()
    said = {
        "outputs": await outputs(root / "logs", fault),
        "rows": await rows(root / "ledger", fault),
        "entries": await entries(root / "audit", fault),
        "consensus": consensus(root / "journal", fault),
    }
    if fault != "root":
        said["notes"] = await notes(root / "agent.journal", fault)
    print(json.dumps(said))  # noqa: T201 - how the test hears of it


asyncio.run(main(Path(sys.argv[1]), sys.argv[2]))

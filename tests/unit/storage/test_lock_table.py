"""LMDB's lock tables need no disk space, and still protect readers in other processes."""

import asyncio
import gc
import os
import shutil
import sys
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from croncord.errors import StoreError
from croncord.logs import scrub
from croncord.logs.file_integrity import is_damaged
from croncord.logs.store import Store
from croncord.raft.journal import LmdbJournal
from tests.support.waiting import eventually

DAY = "blocks-20261218"
PAUSING_CHECK = """
import sys
from pathlib import Path
from croncord.logs import check

def read_twice(root, day):
    with check.Store(root / day, ["blocks"], read_only=True).read() as reading:
        before = list(reading.from_key("blocks", b""))
        if not (root / "paused").exists():  # a replaced day is checked twice
            (root / "paused").touch()
            (root / "resume").read_bytes()  # a FIFO, so this waits for the test
        assert list(reading.from_key("blocks", b"")) == before
    return [before[0][1][:1]]

check.check_content = read_twice
check.main(sys.argv[1:])
"""


def overwrite(path, *values):
    with closing(Store(path, ["blocks"])) as store:
        for value in values:
            with store.write() as writing:
                for key in range(50):
                    writing.put("blocks", bytes([key]), bytes([value]) * 500)


@pytest.mark.parametrize("opened", [LmdbJournal, lambda path: Store(path, ["blocks"])])
def test_no_file_is_written_through_a_memory_map(tmp_path, opened):
    """Such a write raises SIGBUS on a full copy-on-write file system."""
    (tmp_path / "lock.mdb").write_bytes(bytes(8192))  # from an earlier release
    with closing(opened(tmp_path)):
        maps = Path("/proc/self/maps").read_text().splitlines()
    assert {line.split()[1] for line in maps if f"{tmp_path}/" in line} == {"r--s"}


@pytest.mark.heavy
@pytest.mark.parametrize(("is_replaced", "value_read"), [(False, 0), (True, 9)])
async def test_writes_do_not_disturb_the_scrub(tmp_path, monkeypatch, is_replaced, value_read):
    monkeypatch.setattr(scrub, "CHECK", (sys.executable, "-c", PAUSING_CHECK))
    overwrite(tmp_path / DAY, 0)
    os.mkfifo(tmp_path / "resume")
    checking = asyncio.create_task(scrub._read_through("content", tmp_path, DAY))
    await eventually((tmp_path / "paused").exists, "the read transaction")
    if is_replaced:
        shutil.rmtree(tmp_path / DAY)
    overwrite(tmp_path / DAY, *range(1, 10))
    (tmp_path / "resume").write_bytes(b"")
    assert await checking == [bytes([value_read])]


def test_store_opens_without_a_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("croncord.storage.lock_table._LINK_PLACES", [tmp_path / "missing"])
    overwrite(tmp_path, 1)
    assert not is_damaged(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["data.mdb"]


def test_closing_a_store_closes_its_descriptors(tmp_path):
    gc.collect()
    before = psutil.Process().num_fds()
    store = Store(tmp_path, ["blocks"])
    store.close()
    assert psutil.Process().num_fds() <= before


def test_open_error_names_the_real_directory(tmp_path):
    (tmp_path / "data.mdb").write_bytes(b"x" * 8192)
    with pytest.raises(StoreError, match=f"{tmp_path}: MDB_INVALID"):
        Store(tmp_path, ["blocks"])

"""Maps grow with their files, and many of them fit into a small address space."""

import subprocess
import sys

import lmdb
import pytest

from croncord.errors import StoreError
from croncord.logs.store import Store
from croncord.storage import lmdb_env

MEBIBYTE = 1 << 20
ROOM = 16 * MEBIBYTE


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb_env, "ROOM_BYTES_MAX", ROOM)
    store = Store(tmp_path / "store", ["t"])
    yield store
    store.close()


def put(store, key, size):
    with store.write() as writing:
        writing.put("t", key, bytes(size))


def count(store):
    with store.read() as reading:
        return reading.count("t")


def test_a_file_outgrows_its_first_map_without_a_failed_write(store):
    for number in range(10):
        put(store, b"%d" % number, ROOM // 4)
    assert count(store) == 10


def test_a_reader_keeps_its_map_and_the_refused_write_succeeds_afterward(store):
    put(store, b"first", 10)
    with store.read() as reading:
        put(store, b"second", ROOM * 3 // 4)
        with pytest.raises(StoreError, match="MDB_MAP_FULL"):
            put(store, b"third", ROOM // 2)
        assert reading.get("t", b"first") == bytes(10)
    put(store, b"third", ROOM // 2)
    assert count(store) == 3


def test_a_write_that_exceeds_the_room_succeeds_when_it_is_repeated(store):
    with pytest.raises(StoreError, match="MDB_MAP_FULL"):
        put(store, b"large", ROOM + MEBIBYTE)
    put(store, b"large", ROOM + MEBIBYTE)
    assert count(store) == 1


def run_limited(address_bytes, program, *arguments):
    command = ["prlimit", f"--as={address_bytes}", sys.executable, "-c", program, *arguments]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def create_day(root, name, file_bytes=0):
    """Create a day with the map size of earlier releases, and pad its file without using the disk."""
    with lmdb.open(str(root / name), map_size=1 << 38, max_dbs=1, lib_version=0) as environment:
        table = environment.open_db(b"blocks")
        with environment.begin(write=True) as transaction:
            transaction.put(b"name", name.encode(), db=table)
    if file_bytes:
        with (root / name / "data.mdb").open("r+b") as file:
            file.truncate(file_bytes)


READ_ALL_DAYS = """
import sys
from pathlib import Path
from croncord.errors import StoreError
from croncord.logs.output.days import Days

days = Days(Path(sys.argv[1]))
for name in days.names():
    try:
        with days.existing(name) as store, store.read() as reading:
            print(reading.get("blocks", b"name").decode())
    except StoreError as error:
        print(error.hint)
"""
NAMES = [f"blocks-202601{day:02}" for day in range(1, 21)]


@pytest.mark.parametrize("address_bytes", [2 << 30, 512 << 30])
def test_the_days_of_an_earlier_release_open_in_a_small_address_space(tmp_path, address_bytes):
    for name in NAMES:
        create_day(tmp_path, name)
    assert run_limited(address_bytes, READ_ALL_DAYS, tmp_path).split() == NAMES


def test_idle_days_are_closed_to_make_room_for_another(tmp_path):
    for name in NAMES:
        create_day(tmp_path, name, file_bytes=1 << 30)
    assert run_limited(4 << 30, READ_ALL_DAYS, tmp_path).split() == NAMES


def test_a_file_that_cannot_fit_names_both_limits(tmp_path):
    create_day(tmp_path, NAMES[0], file_bytes=3 << 30)
    hint = run_limited(2 << 30, READ_ALL_DAYS, tmp_path)
    assert "ulimit -v" in hint
    assert "kernel" in hint

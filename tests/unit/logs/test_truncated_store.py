"""A file that is cut under a running program is not read: a page beyond its end would kill that."""

import os

import pytest

from croncord.logs.output.blocks import DamagedFileError
from croncord.logs.store import Store
from croncord.storage.lock_table import DATA_FILE


@pytest.fixture
def store(tmp_path):
    it = Store(tmp_path / "store", ["table"])
    yield it
    it.close()


def grow(store):
    with store.write() as writing:
        writing.put("table", b"key", bytes(1_000_000))


def test_what_the_last_write_added_is_missed_too(store):
    grow(store)
    os.truncate(store.path / DATA_FILE, 500_000)
    with pytest.raises(DamagedFileError, match=r"truncated from \d+ to 500000 bytes"), store.read():
        pass


def test_a_file_that_grows_while_its_size_is_looked_up_is_sound(store, monkeypatch):
    file_size = store._file_size

    def overtaken():
        size = file_size()
        monkeypatch.undo()
        grow(store)
        return size

    monkeypatch.setattr(store, "_file_size", overtaken)
    with store.read() as reading:
        assert len(reading.get("table", b"key")) == 1_000_000
    os.truncate(store.path / DATA_FILE, 500_000)
    with pytest.raises(DamagedFileError), store.read():
        pass

"""The file that holds a node's autonomous jobs and their unreported runs."""

import errno
import os
from contextlib import closing

import pytest

from croncord.errors import StoreError
from croncord.node.autonomous import store as store_module
from croncord.node.autonomous.store import FileStore


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(store_module, "RESERVED_BYTES", 4000)
    monkeypatch.setattr(store_module, "REWRITE_BYTES", 200)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(os, "fdatasync", lambda _: None)
    return tmp_path / "autonomous.journal"


@pytest.fixture
def store(path):
    with closing(FileStore(path)) as opened:
        assert opened.load() == {}
        yield opened


def loaded(path, content=None):
    copy = path.with_name("copy")
    copy.write_bytes(path.read_bytes() if content is None else content)
    with closing(FileStore(copy)) as opened:
        return opened.load()


def refuse(*_):
    raise OSError(errno.ENOSPC, "No space left on device")


async def test_write_is_private_and_takes_one_sync(store, path, monkeypatch):
    await store.write({"a": b"1", "b": b"2"})
    syncs = []
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, syncs.append)
    await store.write({"a": None, "c": b""})
    assert len(syncs) == 1
    assert loaded(path) == {"b": b"2", "c": b""}
    assert path.stat().st_mode & 0o777 == 0o600


async def test_deleted_definition_leaves_the_disk_and_the_last_one_takes_the_file(store, path):
    assert not path.exists()
    await store.write({"job/1": b"password", "job/2": b"other"})
    await store.write({"job/1": None})
    assert b"password" not in path.read_bytes()
    await store.write({"job/2": None})
    assert list(path.parent.iterdir()) == []
    await store.write({"job/3": b"new"})
    assert loaded(path) == {"job/3": b"new"}


async def test_file_is_compacted(store, path):
    for number in range(100):
        await store.write({"a": b"%d" % number})
    assert len(path.read_bytes().rstrip(b"\0")) < 300
    assert loaded(path) == {"a": b"99"}


async def test_torn_write_is_ignored_as_a_whole(store, path):
    await store.write({"a": b"1"})
    before = path.read_bytes().rstrip(b"\0")
    await store.write({"a": b"2", "b": b"3"})
    record = path.read_bytes().rstrip(b"\0")[len(before) :]
    for cut in range(len(record)):
        assert loaded(path, before + record[:cut] + bytes(50)) == {"a": b"1"}
    assert loaded(path, before + record) == {"a": b"2", "b": b"3"}


async def test_damage_never_yields_older_values(store, path):
    for value in (b"1", b"2", b"3"):
        await store.write({"a": value})
    whole = path.read_bytes().rstrip(b"\0")
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            assert loaded(path, damaged) == {}
            assert path.with_name("copy.damaged").read_bytes() == damaged


async def test_failed_write_has_no_effect(store, path, monkeypatch):
    await store.write({"a": b"1"})
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", refuse)
        with pytest.raises(StoreError):
            await store.write({"b": b"2"})
    assert loaded(path) == {"a": b"1"}
    await store.write({"c": b"3"})
    assert loaded(path) == {"a": b"1", "c": b"3"}


async def test_full_disk_uses_the_reserved_space(store, path, monkeypatch):
    await store.write({"a": b"1"})
    monkeypatch.setattr(os, "posix_fallocate", refuse)
    monkeypatch.setattr(store_module.AppendFile, "rewrite", refuse)
    with pytest.raises(StoreError):
        await store.write({"job/large": bytes(5000)})
    for number in range(50):
        await store.write({"a": b"%d" % number})
    assert loaded(path) == {"a": b"49"}


async def test_deleted_file_returns_unless_the_store_is_closed(store, path):
    await store.write({"a": b"1"})
    path.unlink()
    await store.write({"b": b"2"})
    assert loaded(path) == {"a": b"1", "b": b"2"}
    store.close()
    path.unlink()
    with pytest.raises(StoreError):
        await store.write({"c": b"3"})
    assert not path.exists()

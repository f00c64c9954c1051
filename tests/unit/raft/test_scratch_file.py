"""The scratch file reuses space, never overwrites what is still read, and falls back to memory."""

import errno
import os
import random
from pathlib import Path

import pytest

from croncord.raft import scratch_file
from croncord.raft.scratch_file import FREE_BYTES_MIN, ScratchFile, Slot
from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state
from tests.support.builders import Cluster


@pytest.fixture(autouse=True)
def _disk_has_space(monkeypatch):
    monkeypatch.setattr(scratch_file, "free_bytes", lambda _directory: 2 * FREE_BYTES_MIN)


def open_file_sizes(directory: Path) -> list[int]:
    links = [link for link in Path("/proc/self/fd").iterdir() if link.is_symlink()]
    return [link.stat().st_size for link in links if link.readlink().parent == directory]


def test_the_file_has_no_name_and_is_closed_with_its_last_slot(tmp_path):
    slot = ScratchFile(tmp_path).store(b"data")
    assert (slot.read(), list(tmp_path.iterdir()), open_file_sizes(tmp_path)) == (b"data", [], [4])
    del slot
    assert open_file_sizes(tmp_path) == []


def test_the_file_does_not_grow_with_the_number_of_changes(tmp_path):
    dice, file, live = random.Random(0), ScratchFile(tmp_path), {}
    for _ in range(3000):
        data = dice.randbytes(dice.randrange(1, 8000))
        live[dice.randrange(20)] = (file.store(data), data)
    assert all(slot.read() == data for slot, data in live.values())
    assert open_file_sizes(tmp_path)[0] < 2 * 21 * 8192


def test_a_snapshot_in_progress_keeps_the_versions_that_are_replaced_meanwhile(tmp_path):
    cluster = Cluster()
    for _ in range(3):
        cluster.add_job()
    frames = list(encode_image(copy_state(cluster.state), []))
    cluster.state = decode_image(frames, ScratchFile(tmp_path).store)[0]
    copy = copy_state(cluster.state)
    for number in range(30):
        cluster.add_job(description=str(number))
    assert open_file_sizes(tmp_path)
    assert list(encode_image(copy, [])) == frames


def test_bytes_stay_in_memory_while_the_disk_is_nearly_full(tmp_path, monkeypatch, caplog):
    file = ScratchFile(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(scratch_file, "free_bytes", lambda _directory: FREE_BYTES_MIN)
        assert [file.store(b"one"), file.store(b"two")] == [b"one", b"two"]
    assert caplog.text.count("keeping them in memory") == 1
    assert isinstance(file.store(b"three"), Slot)


def test_bytes_stay_in_memory_if_a_write_fails_halfway(tmp_path, monkeypatch):
    file, write = ScratchFile(tmp_path), os.pwrite
    earlier = file.store(b"earlier")

    def write_one_byte(descriptor, data, offset):
        if data != b"later":
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:1], offset)

    monkeypatch.setattr(os, "pwrite", write_one_byte)
    assert file.store(b"later") == b"later"
    assert earlier.read() == b"earlier"


def test_bytes_stay_in_memory_if_the_file_cannot_be_created(tmp_path):
    assert ScratchFile(tmp_path / "missing").store(b"data") == b"data"

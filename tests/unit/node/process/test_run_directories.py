"""The place in memory for the runs of a full disk is used only if it belongs to the daemon."""

import pytest

from croncord.node.process import run_directories
from croncord.node.process.run_directories import RunDirectories
from croncord.protocol.ports import LogKey

KEY = LogKey("run", 1)


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setattr(run_directories, "SHARED_MEMORY", str(tmp_path))
    return tmp_path


def test_a_disk_with_room_needs_no_memory(memory):
    (runs := memory / "runs").mkdir()
    assert RunDirectories(runs).instead_of_full_disk(KEY) is None
    assert list(memory.iterdir()) == [runs]


def test_the_next_daemon_finds_an_attempt_in_memory(memory):
    directories = RunDirectories(memory / "unusable")
    (place := directories.instead_of_full_disk(KEY)).mkdir()
    directories.close()
    assert RunDirectories(memory / "unusable").of(KEY) == place


def test_a_link_with_its_name_is_not_followed(memory):
    runs = memory / "unusable"
    place = RunDirectories(runs).instead_of_full_disk(KEY)
    place.mkdir()
    place.parent.symlink_to(place.parent.rename(memory / "foreign"))
    directories = RunDirectories(runs)
    assert directories.instead_of_full_disk(KEY) is None
    assert (directories.roots(), directories.of(KEY).parent) == ([runs], runs)

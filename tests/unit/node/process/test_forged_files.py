"""A root daemon and a run directory that the job user can write, as during an upgrade."""

import os
import socket

import pytest

from croncord.clock.identity import NOBODY
from croncord.node.process.recorded_process import read_process
from croncord.node.process.shim_handle import connect
from croncord.node.process.supervision import Spool
from croncord.node.shim import rundir
from croncord.node.shim.kill import look

PRIVATE = '{"private": 1}'


@pytest.fixture(params=["link", "fifo"])
def plant(request, tmp_path):
    target = tmp_path / "target"
    target.write_text(PRIVATE)

    def plant(name):
        if request.param == "link":
            (tmp_path / name).symlink_to(target)
        else:
            os.mkfifo(tmp_path / name)

    yield plant
    assert target.read_text() == PRIVATE


def test_a_replaced_file_counts_as_missing(plant, tmp_path):
    plant(rundir.RESULT)
    assert rundir.read_json(str(tmp_path), rundir.RESULT) is None


def test_a_planted_draft_is_replaced(plant, tmp_path):
    plant(f".{rundir.STOPPED}.{os.getpid()}")
    rundir.write_json(str(tmp_path), rundir.STOPPED, {"detail": "x"})
    assert rundir.read_json(str(tmp_path), rundir.STOPPED) == {"detail": "x"}


def test_a_replaced_spool_still_gets_its_end(plant, tmp_path):
    plant(rundir.SPOOL)
    spool = Spool(tmp_path)
    assert spool.read(0) == b""
    spool.complete(0, b"{}", b"")
    spool.read(0)
    spool.close()
    assert spool.result == b"{}"


async def test_a_link_to_another_socket_is_no_shim(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as other:
        other.bind("other")
        other.listen()
        (tmp_path / rundir.CONTROL).symlink_to("other")
        assert await connect(tmp_path) is None


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a file of another user")
def test_a_users_file_cannot_name_a_process_of_root(tmp_path):
    own = {"pid": os.getpid(), "started": look(os.getpid()).started}
    rundir.write_json(str(tmp_path), rundir.MAIN, own)
    assert read_process(tmp_path, rundir.MAIN) == own
    os.chown(tmp_path / rundir.MAIN, NOBODY, NOBODY)
    assert read_process(tmp_path, rundir.MAIN)["started"] is None

"""A healthy day of logs is never set aside, whatever else happens at the same time."""

import errno
import os
import shutil
import threading
from pathlib import Path

import pytest

from croncord.errors import StoreError
from croncord.logs import check
from croncord.logs import store as stores
from croncord.logs.output.blocks import DamagedFileError
from croncord.logs.output.days import BLOCKS, Days
from croncord.logs.output.keys import day_of, pack
from croncord.logs.scrub import Scrub
from tests.support.log_samples import a_key, end, numbered, store_at, text, write

KEY = a_key()
DAY = day_of(pack(KEY))
DATA = numbered(20000) + end()


@pytest.fixture
def days(tmp_path):
    opened = Days(tmp_path)
    yield opened
    opened.close()


def put(days, value=b"value"):
    with days.created(DAY) as store, store.write() as writing:
        writing.put(BLOCKS, b"key", value)


def get(days):
    with days.existing(DAY) as store:
        assert store is not None, "the day is gone"
        with store.read() as reading:
            return reading.get(BLOCKS, b"key")


def set_aside(root):
    return sorted(path.name for path in root.glob("damaged-*"))


def test_a_day_that_is_created_while_a_reader_looks_for_it_is_kept(days, tmp_path, monkeypatch):
    writer = threading.Thread(target=put, args=[days])
    is_dir = Path.is_dir

    def is_dir_then_write(path):
        """Let the writer do all that it can right after the reader has found no directory."""
        found = is_dir(path)
        if writer.ident is None:
            writer.start()
            if not days._lock.locked():
                writer.join()
        return found

    monkeypatch.setattr(Path, "is_dir", is_dir_then_write)
    with days.existing(DAY) as store:
        assert store is None
    writer.join()
    assert set_aside(tmp_path) == []
    assert get(days) == b"value"


def test_damage_that_two_readers_find_does_not_set_aside_the_replacement(days, tmp_path):
    def slow_reader():
        with days.existing(DAY):
            yield
            raise DamagedFileError("found late")

    put(days, b"old")
    slow = slow_reader()
    next(slow)
    with pytest.raises(DamagedFileError), days.existing(DAY):
        raise DamagedFileError("found first")
    shutil.copytree(tmp_path / f"damaged-{DAY}", tmp_path / DAY)
    with pytest.raises(DamagedFileError):
        next(slow)
    assert set_aside(tmp_path) == [f"damaged-{DAY}"]
    assert get(days) == b"old"


def test_a_file_that_cannot_be_examined_for_a_moment_is_not_damaged(days, tmp_path, monkeypatch):
    def no_memory(_store):
        raise OSError(errno.ENOMEM, os.strerror(errno.ENOMEM))

    put(days)
    with monkeypatch.context() as patched:
        patched.setattr(stores.Store, "_file_size", no_memory)
        with pytest.raises(StoreError, match="cannot be used"):
            get(days)
    assert set_aside(tmp_path) == []
    assert get(days) == b"value"


async def test_a_check_without_descriptors_gives_no_verdict(tmp_path, monkeypatch, capsys):
    def no_descriptors(*_arguments, **_options):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    async with store_at(tmp_path) as store:
        await write(store, KEY, end())
    (index,) = tmp_path.rglob("index")
    monkeypatch.setattr(stores, "Environment", no_descriptors)
    monkeypatch.setattr(os, "nice", lambda _: 0)
    with pytest.raises(StoreError):
        check.main(["structure", str(index)])
    assert capsys.readouterr().out == ""


@pytest.fixture(params=["os._exit(1)", "os.kill(os.getpid(), 15)", "os.kill(os.getpid(), 9)"])
def failing_checks(request, tmp_path_factory, monkeypatch):
    """End each process that checks a day before it starts, as an upgrade or a service stop can."""
    site = tmp_path_factory.mktemp("site")
    code = f"import os, sys\nif {DAY!r} in sys.orig_argv[-1]:\n    {request.param}\n"
    (site / "sitecustomize.py").write_text(code)
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.usefixtures("failing_checks")
async def test_a_check_that_fails_sets_nothing_aside_at_the_start_or_in_the_scrub(tmp_path, caplog):
    async with store_at(tmp_path) as store:
        await write(store, KEY, DATA)
        written = await text(store, KEY)
    (tmp_path / "in-use").touch()
    async with store_at(tmp_path) as store:
        await Scrub(store.local).scrub()
        assert set_aside(tmp_path) == []
        assert await text(store, KEY) == written
    assert "could not check the integrity" in caplog.text

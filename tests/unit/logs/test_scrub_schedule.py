"""A scrub pass reads a share of the stored logs, and a week of passes reads all of them."""

from collections import Counter

import pytest

from croncord.logs import scrub
from croncord.logs.scrub import SHARES, Scrub
from croncord.protocol.ports import LogKey
from tests.support.log_samples import end, numbered, store_at, write
from tests.unit.logs.test_log_retention import row

DAYS = 30


@pytest.fixture
async def local(tmp_path):
    async with store_at(tmp_path) as store:
        for days in range(DAYS):
            await write(store, LogKey(row(days).id, 1), numbered(1), end())
        yield store.local


@pytest.fixture
def checked(monkeypatch):
    """The days that were read, and "index"."""
    names = []

    async def read_through(_what, path, *day):
        names.append(path.joinpath(*day).name)
        return []

    monkeypatch.setattr(scrub, "_read_through", read_through)
    return names


@pytest.mark.heavy
async def test_a_week_of_passes_reads_every_day_of_a_large_store(local, checked, monkeypatch):
    monkeypatch.setattr(scrub, "SMALL_INDEX_LOGS", DAYS - 1)
    await Scrub(local).scrub_at_startup()
    assert checked == []
    for share in range(SHARES):
        await Scrub(local).scrub_share(share)
    assert Counter(Counter(checked).values()) == {SHARES: 2, 1: DAYS - 2 + len(["index"])}


async def test_startup_reads_the_newest_days_unless_a_file_was_set_aside(local, checked, tmp_path):
    await Scrub(local).scrub_at_startup()
    assert checked == ["index", "blocks-20260520", "blocks-20260519"]
    checked.clear()
    (tmp_path / "damaged-blocks-20260501").mkdir()
    await Scrub(local).scrub_at_startup()
    assert len(checked) == 1 + DAYS

"""Lists of runs: long series of skipped ticks take one entry, and nothing is left out."""

import asyncio
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.runs.lifecycle import RunState
from croncord.service.runs.skipped_series import shorten

STATES = {"r": RunState.SUCCEEDED, "s": RunState.SKIPPED}


def history(letters):
    """Return rows, the newest first, and how to read pages of them."""
    rows = [
        SimpleNamespace(id=f"{10**6 - n:024d}", state=STATES[letter], nominal_time=-(n // 3))
        for n, letter in enumerate(letters)
    ]

    async def page(which, most, before, since=-(10**6)):
        wanted = {"all": "rs", "skipped": "s", "others": "r"}[which]
        states = {STATES[letter] for letter in wanted}
        found = (row for row in rows if row.state in states and row.nominal_time >= since)
        return [row for row in found if not before or row.id < before][:most]

    return rows, page


@pytest.mark.parametrize(
    ("letters", "shown", "counts"),
    [
        ("rrr", "rrr", []),
        ("rsssr", "rsssr", []),
        ("rssssr", "rr", [4]),
        ("s" * 900 + "r" + "s" * 50, "r", [900, 50]),
        ("s" * 1500 + "r", "r", [1000]),
        ("", "", []),
    ],
)
def test_a_long_series_is_one_entry(letters, shown, counts):
    _, page = history(letters)
    rows, series, cursor = asyncio.run(shorten(page, limit=60, before=""))
    assert [row.state for row in rows] == [STATES[letter] for letter in shown]
    assert [len(each.ticks) for each in series] == counts
    assert [each.is_more for each in series] == [count == 1000 for count in counts]
    assert cursor is None


@pytest.mark.heavy
@given(
    letters=st.lists(st.sampled_from(["r", "s", "s" * 7]), max_size=12).map("".join),
    limit=st.integers(1, 6),
)
def test_the_pages_together_have_every_record_once(letters, limit):
    rows, page = history(letters)
    seen, cursor = [], ""
    while cursor is not None:
        shown, series, cursor = asyncio.run(shorten(page, limit=limit, before=cursor))
        behind = {each.after: each.ticks for each in series}
        seen += behind.get("", ())
        for row in shown:
            seen += (row, *behind.get(row.id, ()))
    assert seen == rows

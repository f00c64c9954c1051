"""Unified diffs."""

import difflib
import random

import pytest

from croncord.text.diff import unified_diff


def patched(before, diff):
    result, position = [], 0
    for line in list(diff)[2:]:
        if line.startswith("@@"):
            start, _, length = line.split()[1][1:].partition(",")
            index = int(start) - (length != "0")
            result += before[position:index]
            position = index
            continue
        if line[0] in " -":
            assert before[position] == line[1:]
            position += 1
        if line[0] in " +":
            result.append(line[1:])
    return result + before[position:]


def test_ordinary_edit_matches_difflib():
    before = [f"line {n}" for n in range(5000)]
    after = [*before[:10], "new", *before[10:4000], *before[4002:]]
    expected = difflib.unified_diff(before, after, "before", "after", lineterm="")
    assert list(unified_diff(before, after)) == list(expected)


def test_diff_reproduces_random_texts():
    rng = random.Random(1)
    for _ in range(500):
        before, after = (rng.choices("aab", k=rng.randrange(20)) for _ in range(2))
        assert patched(before, unified_diff(before, after)) == after


@pytest.mark.parametrize("lines", [10_000, 30_000])
def test_search_is_bounded_when_every_other_line_changes(lines, monkeypatch):
    searches, search = [], difflib.SequenceMatcher.find_longest_match
    monkeypatch.setattr(
        difflib.SequenceMatcher,
        "find_longest_match",
        lambda *args: searches.append(args) or search(*args),
    )
    before = [str(n) for n in range(lines)]
    after = [f"{n}x" if n % 2 else str(n) for n in range(lines)]
    assert patched(before, unified_diff(before, after)) == after
    assert len(searches) < 20

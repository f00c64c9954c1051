"""Lengths of time, lists and pairs as people type them."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.text.parsing import (
    normalize_duration,
    normalize_pasted_text,
    parse_list,
    parse_pair,
    parse_pairs,
    parse_seconds,
)
from tests.support.linear_cost import assert_linear

ANY_TEXT = st.text(max_size=60) | st.text("0123456789 =,\"'\n\\abhdms", max_size=60)


@pytest.mark.parametrize(
    ("text", "short", "seconds"),
    [
        ("90", "90s", 90),
        ("0", "0s", 0),
        ("5 min", "5m", 300),
        ("1h30m", "1h30m", 5400),
        ("1 Hour 30 minutes", "1h30m", 5400),
        ("2 days", "2d", 172_800),
        ("1w1d", "1w1d", 691_200),
    ],
)
def test_durations_accept_the_usual_spellings(text, short, seconds):
    assert (normalize_duration(text), parse_seconds(text)) == (short, seconds)


@pytest.mark.parametrize(
    "text", ["", "soon", "-5", "1.5h", "1h30", "30m1h", "5m5m", "m5", "5 1", "٣m", "9" * 13]
)
def test_a_duration_that_may_mean_something_else_is_refused(text):
    with pytest.raises(ValueError, match="is not a valid duration"):
        parse_seconds(text)


@pytest.mark.parametrize(
    ("text", "labels"),
    [
        ("site = koeln", {"site": "koeln"}),
        ("site=koeln, rack=b2", {"site": "koeln", "rack": "b2"}),
        ("site=koeln rack=b2", {"site": "koeln", "rack": "b2"}),
        ("site=koeln\nrack=b2\n", {"site": "koeln", "rack": "b2"}),
        ("site=New York, rack=b2", {"site": "New York", "rack": "b2"}),
        ("note=a, b", {"note": "a, b"}),
        ('"a=b"="c,d", x=1', {"a=b": "c,d", "x": "1"}),
        ('"it="x', {'"it': '"x'}),
        ("", {}),
    ],
)
def test_labels_are_read_as_lists_show_them(text, labels):
    assert parse_pairs(text) == labels


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("gpu", "'gpu' is not in KEY=VALUE format"),
        ("=x", "'=x' is not"),
        ("a=1 a=2", "'a' is specified twice"),
    ],
)
def test_what_is_no_label_is_refused(text, said):
    with pytest.raises(ValueError, match=said):
        parse_pairs(text)


@pytest.mark.parametrize(
    ("text", "pair"),
    [("A=1=2", ("A", "1=2")), ("A = 1", ("A", "1")), ("A= x", ("A", " x")), ("A=", ("A", ""))],
)
def test_a_variable_keeps_its_value(text, pair):
    assert parse_pair(text) == pair


def test_a_list_has_commas_or_line_ends_between_its_entries():
    assert parse_list("accounts,nightly\n two words ,, 'x' ") == [
        "accounts", "nightly", "two words", "x"
    ]  # fmt: skip
    assert parse_list('"with, comma", b') == ["with, comma", "b"]


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("piece", "count"), [('"\\"', 200_000), ('"\\\n', 200_000), ("a=b ", 200_000), (" ", 10**6)]
)
def test_long_nonsense_takes_no_longer_than_its_length(piece, count):
    def read(repeats):
        text = piece * repeats
        parse_list(text)
        with contextlib.suppress(ValueError):
            parse_pairs(text)
        with contextlib.suppress(ValueError):
            parse_seconds(text)

    assert_linear(read, count)


def test_signs_of_pages_and_chats_become_those_of_a_keyboard():
    assert normalize_pasted_text("30\u00a02\u202f* \uff0a mon\u2013fri\u200b") == "30 2 * * mon-fri"


@given(ANY_TEXT)
def test_any_text_is_read_or_refused(text):
    for read in (parse_seconds, parse_pairs, parse_pair):
        with contextlib.suppress(ValueError):
            read(text)
    parse_list(text)
    normalize_pasted_text(text)


@given(st.tuples(*[st.integers(0, 10**6)] * 5))
def test_every_duration_has_one_short_spelling(counts):
    text = " ".join(f"{n} {unit}" for n, unit in zip(counts, "wdhms", strict=True))
    assert parse_seconds(text) == parse_seconds(normalize_duration(text))
    assert normalize_duration(normalize_duration(text)) == normalize_duration(text)

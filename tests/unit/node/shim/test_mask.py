"""Secrets are taken out of output whatever pieces it comes in."""

import base64
import itertools
import json
import math
import subprocess
from urllib.parse import quote, quote_plus

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from croncord.node.shim.secret_masking import STARS, Mask
from croncord.text.ansi import plain_text


def masked(values, *pieces):
    mask = Mask(values)
    return b"".join([mask.feed(piece) for piece in pieces] + [mask.end()])


@pytest.mark.parametrize(
    ("values", "pieces", "out"),
    [
        (["hunter2"], [b"pass hunter2!\n"], b"pass ***!\n"),
        (["hunter2"], [b"pass hun", b"ter2!\n"], b"pass ***!\n"),
        (["hunter2"], [b"h", b"u", b"n", b"t", b"e", b"r", b"2"], b"***"),
        (["hunter2"], [b"hunter", b" and hunt", b"ing"], b"hunter and hunting"),
        (["hunter2"], [b"hunterhunter2"], b"hunter***"),
        (["hunter2"], [b"hunter2hunter2"], b"******"),
        (["abab"], [b"xababab"], b"x***ab"),
        (["abcd", "abcdef"], [b"abcd", b"ef"], b"***"),
        (["abcd", "abcdef"], [b"abcd", b"eg"], b"***eg"),
        (["abcd", "abcdef"], [b"abcd"], b"***"),
        (["xabc", "bcQQQ"], [b"xabc", b"QQQ"], b"***QQQ"),
        (["pä\udcff55"], ["pä".encode() + b"\xff55"], b"***"),
        ([], [b"hunter2"], b"hunter2"),
        (["a.c*"], [b"abcc a.c*"], b"abcc ***"),
        (["]^-\\"], [b"x]^-\\x"], b"x***x"),
    ],
)
def test_what_comes_out(values, pieces, out):
    assert masked(values, *pieces) == out


def test_lines_of_a_key_are_masked_however_it_is_printed():
    key = "-----BEGIN KEY-----\nMIIEvQIBADANBg\nkqhkiG9w0B\n-----END KEY-----\n"
    out = masked([key], b"  -----BEGIN KEY-----\r\n  MIIEvQIBADANBg\r\n  kqhkiG9w0B\r\n")
    assert b"MII" not in out
    assert b"kqh" not in out
    assert masked([key], key.encode()) == STARS


@pytest.mark.parametrize(
    "secret", ["hunter2 ", " hunter2\n", "hun  ter2", "hun'ter2", "'hunter2'", "hun'1 ter2$ hun"]
)
@pytest.mark.parametrize("script", ["echo $S", 'set -x; echo "$S"; A=$S', "set -x; echo $S"])
def test_a_secret_is_masked_as_bash_prints_it(secret, script):
    done = subprocess.run(
        ["/bin/bash", "-c", script], env={"S": secret}, capture_output=True, check=True
    )
    out = masked([secret], done.stdout + done.stderr)
    assert STARS in out
    assert b"hun" not in out
    assert b"ter2" not in out


def test_only_what_may_become_a_secret_is_held_back():
    mask = Mask(["hunter2"])
    assert mask.feed(b"Name? ") == b"Name? "
    assert mask.feed(b"hun") == b""
    assert mask.feed(b"gry\n") == b"hungry\n"


LETTERS = st.text("ab", min_size=4, max_size=7)


@given(
    values=st.lists(LETTERS, min_size=1, max_size=3),
    text=st.text("abc", max_size=60),
    cuts=st.lists(st.integers(0, 60), max_size=8),
)
@example(values=["abab", "baab"], text="ababaab", cuts=[4])
def test_pieces_make_no_difference_and_no_secret_is_left(values, text, cuts):
    data = text.encode()
    ends = [0, *sorted(min(cut, len(data)) for cut in cuts), len(data)]
    pieces = [data[a:b] for a, b in itertools.pairwise(ends)]
    whole = masked(values, data)
    assert masked(values, *pieces) == whole
    assert not any(value.encode() in whole for value in values)


def test_a_long_secret_costs_no_time_on_long_output():
    secret = "a" * 30_000 + "b"
    mask = Mask([secret])
    out = b"".join([mask.feed(b"x" * 65_000) for _ in range(50)] + [mask.end()])
    assert len(out) == 50 * 65_000
    assert masked([secret], b"a" * 10_000, secret.encode()) == b"a" * 10_000 + STARS


@pytest.mark.parametrize(
    ("printed", "out"),
    [
        (b"a hu\x1b[01;31m\x1b[Knt\x1b[m\x1b[Ker2 b", b"a ***\x1b[01;31m\x1b[K\x1b[m\x1b[K b"),
        (b"\x1b[1mhun\x1b(B\x1b[m\x0fter2", b"\x1b[1m***\x1b(B\x1b[m\x0f"),
        (b"hun\x1b]8;;http://a/\x1b\\ter2", b"***\x1b]8;;http://a/\x1b\\"),
        (b"\x1b]8;;http://a/hunter2\x07link", b"\x1b]8;;http://a/***\x07link"),
        (b"\x1b[hunter2", b"\x1b[***"),
        (b"hunter2\x1b[m-long", b"***\x1b[m"),
        (b"with\x1b[1mcode", b"***"),
        (b"hun\x1b[1mgry\x1b[", b"hun\x1b[1mgry\x1b["),
    ],
)
def test_escape_sequences_do_not_hide_a_secret(printed, out):
    values = ["hunter2", "hunter2-long", "with\x1b[1mcode"]
    for cut in range(len(printed)):
        assert masked(values, printed[:cut], printed[cut:]) == out


@pytest.mark.heavy
@given(
    values=st.lists(st.text("am", min_size=4, max_size=5), min_size=1, max_size=3),
    words=st.lists(st.sampled_from(["a", "m", "am", "\x1b[m", "\x1b]0;a\x07"]), min_size=8),
    size=st.integers(1, 9),
)
def test_no_secret_is_left_with_or_without_colors(values, words, size):
    data = "".join(words).encode()
    out = masked(values, *(data[at : at + size] for at in range(0, len(data), size)))
    assert not any(value in out.decode() or value in plain_text(out) for value in values)


def test_endless_escape_sequences_are_not_held_back():
    mask, colors = Mask(["hunter2"]), b"\x1b[m" * 2000
    assert mask.feed(b"hun" + colors) == colors
    assert mask.feed(b"ter2") == STARS


def test_colored_secret_is_found_in_an_output():
    assert Mask(["hunter2"]).find("a hun\x1b[1mter2") == ["hunter2"]


ENCODED = 'p@ss/w"ö<rd +1?>'


@pytest.mark.parametrize("user", ["", "a:", "ab:", "ada:"])
@pytest.mark.parametrize("after", ["", "\n", "more"])
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
def test_base64_of_a_secret_is_masked_at_every_alignment(user, after, encode):
    mask = Mask([ENCODED])
    printed = encode(f"{user}{ENCODED}{after}".encode())
    stored = b"".join(mask.feed(bytes([it])) for it in printed) + mask.end()
    before, _, rest = stored.partition(b"***")
    assert len(before) <= math.ceil(len(user) * 8 / 6)
    assert len(rest.rstrip(b"=")) <= math.ceil(len(after) * 8 / 6) + 1


def test_base64_in_wrapped_lines_is_masked():
    secret = "".join(map(str, range(300)))
    printed = base64.encodebytes(secret.encode())
    assert masked([secret], printed).translate(None, b"*=\n") in (b"", printed.rstrip(b"=\n")[-1:])


@pytest.mark.parametrize(
    "printed",
    [
        quote(ENCODED),
        quote(ENCODED, safe=""),
        quote_plus(ENCODED),
        "p%40ss%2fw%22%c3%b6%3crd+%2b1%3f%3e",
        json.dumps(ENCODED)[1:-1],
        json.dumps(ENCODED, ensure_ascii=False)[1:-1],
        r"p@ss\/w\"\u00f6<rd +1?>",
        r"p@ss/w\"ö\u003crd +1?\u003e",
    ],
)
def test_percent_and_json_forms_of_a_secret_are_masked(printed):
    mask = Mask([ENCODED])
    assert mask.feed(f"a {printed} b".encode()) + mask.end() == b"a *** b"


@pytest.mark.parametrize("columns", [64, 76])
@pytest.mark.parametrize("length", [12, 40, 200])
def test_base64_is_masked_wherever_its_lines_break(columns, length):
    secret = "".join(f"k{it}" for it in range(100))[:length]
    for before in range(60):
        text = base64.b64encode(b"\0" * before + secret.encode() + b"\0" * 3)
        printed = b"\n".join(text[at : at + columns] for at in range(0, len(text), columns))
        left = masked([secret], printed[:70], printed[70:]).translate(None, b"A=\n")
        assert len(left.replace(STARS, b"")) <= 2, before

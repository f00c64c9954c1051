"""The search for `fail_on_text` and `warn_on_text` in streams that arrive in pieces."""

import random
import tracemalloc

import pytest

from croncord.node.shim.log_search import LogSearch
from croncord.node.shim.secret_masking import Mask
from croncord.text.error_line import ERROR_CHARACTERS


def failure_in(pieces, *texts):
    search = LogSearch({"failure": texts}, Mask([]))
    for piece in pieces:
        search.feed(1, piece)
    return search.end().get("failure")


@pytest.mark.parametrize(
    ("log", "text", "line"),
    [
        ("ok\nPHP Fatal error: a\nFatal error: b\n", "Fatal error", "PHP Fatal error: a"),
        ("ok\nno line break after Error", "Error", "no line break after Error"),
        ("ok\r\nОшибка: диск\r\nok\r\n", "Ошибка", "Ошибка: диск"),
        ("\x1b[1;31mFatal\x1b[0m error\n", "Fatal error", "Fatal error"),
        ("10%\rError: retry\r20%\n", "Error", "Error: retry"),
        ("a.*b|[c]\n", ".*b|[c]", "a.*b|[c]"),
        ("ERRORS: 0\nan ERROR here\n", " ERROR ", "an ERROR here"),
        ("0 errors\n", "ERROR", None),
        ("aXb\n", "a.b", None),
        ("Fatal\n error\n", "Fatal error", None),
        ("\x1b]0;Error\x07title\n", "Error", None),
    ],
)
def test_result_is_the_same_wherever_the_writes_are_split(log, text, line):
    data = log.encode()
    splits = [[data[:at], data[at:]] for at in range(len(data))]
    for pieces in (*splits, [bytes([it]) for it in data]):
        assert failure_in(pieces, text) == line


def test_first_line_counts_whichever_text_it_has():
    assert failure_in([b"ok\nsecond text\nfirst text\n"], "first", "second") == "second text"


def test_streams_do_not_mix_and_each_list_has_its_line():
    search = LogSearch({"failure": ["Fatal"], "warning": ["slow"]}, Mask([]))
    for stream, data in ((1, b"Fa"), (2, b"tal, slow\n"), (1, b"ctory\nFa"), (2, b"x\n")):
        search.feed(stream, data)
    search.feed(1, b"tal!\n")
    assert search.end() == {"failure": "Fatal!", "warning": "tal, slow"}


@pytest.mark.parametrize("text", ["Fatal error", "😀" * 200])
def test_text_is_found_anywhere_in_an_endless_line(text):
    chance = random.Random(1)
    for _ in range(200):
        printed = f"{text[:3]}\x1b[0m{text[3:]}"
        data = ("é" * chance.randrange(6000) + printed + "ü" * chance.randrange(6000)).encode()
        size = chance.randrange(1, 5000)
        line = failure_in((data[at : at + size] for at in range(0, len(data), size)), text)
        assert text[:50] in line
        assert (len(line) <= ERROR_CHARACTERS, "\ufffd" in line) == (True, False)


def test_endless_line_needs_little_memory():
    piece = b"x" * 65_535
    tracemalloc.start()
    try:
        assert failure_in((piece for _ in range(300)), "Error") is None
        assert tracemalloc.get_traced_memory()[1] < 10 * len(piece)
    finally:
        tracemalloc.stop()

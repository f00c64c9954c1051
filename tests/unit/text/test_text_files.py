"""Texts as programs of all kinds save them."""

import io
import sys

import pytest

from croncord.errors import Invalid
from croncord.text.files import decode_text, read_bytes, read_text

TEXT = "name = 'Köln'\nend\n"


@pytest.mark.parametrize(
    "saved",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        b"\xfe\xff" + TEXT.encode("utf-16-be"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace("\n", "\r\n").encode("utf-16"),
    ],
)
def test_a_text_says_the_same_however_it_was_saved(saved, tmp_path, monkeypatch):
    (tmp_path / "x.txt").write_bytes(saved)
    assert read_text(tmp_path / "x.txt") == TEXT
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(saved)))
    assert read_text("-") == TEXT


@pytest.mark.parametrize(
    ("data", "message", "remedy"),
    [
        (
            b"a\nK\xf6ln\n",
            "x: line 2 is not valid UTF-8 (it looks like Windows-1252",
            "-f windows-1252",
        ),
        (
            "a\n–\n".encode("cp1252"),
            "x: line 2 is not valid UTF-8 (it looks like Win",
            "-f windows-1252",
        ),
        ("ö\r\n".encode() + b"\xf6", "x: line 2 is not valid UTF-8, although the rest", "Retype"),
        (
            "a=1\n".encode("utf-16-le"),
            "x: line 1 is not valid UTF-8 (it looks like UTF-16",
            "-f utf-16le",
        ),
        ("a\nb".encode("utf-16")[:-1], "x: line 2 is not valid UTF-16, although", "again as UTF-8"),
        (b"\x1f\x8b\x08\x00\x00\x00", "x: line 1 contains binary data", "not compressed"),
        (b"a\rb\0", "x: line 2 contains binary data", "right file"),
    ],
)
def test_what_may_mean_several_things_is_refused_with_line_cause_and_remedy(data, message, remedy):
    with pytest.raises(Invalid) as refused:
        decode_text(data, "x")
    assert refused.value.message.startswith(message)
    assert remedy in refused.value.hint


def test_a_file_that_is_missing_or_endless_is_refused_by_name(tmp_path):
    with pytest.raises(Invalid, match="none: cannot be read: No such file"):
        read_bytes(tmp_path / "none")
    with pytest.raises(Invalid, match="/dev/zero: is larger than the limit of 1,000 bytes"):
        read_text("/dev/zero", at_most=1000)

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
    ("data", "line"),
    [
        (b"a\nK\xf6ln\n", 2),
        (b"\xef\xbb\xbfa\n\xf6\n", 2),
        ("ö\r\n".encode() + b"\xf6", 2),
        ("a=1\n".encode("utf-16-le"), 1),
        ("a\nb".encode("utf-16")[:-1], 2),
        (b"\x1f\x8b\x08\x00\x00\x00", 1),
        (b"a\rb\0", 2),
    ],
)
def test_other_encodings_and_binary_data_are_rejected_with_the_line(data, line):
    with pytest.raises(Invalid) as refused:
        decode_text(data, "x")
    assert refused.value.message == f"x: line {line} is not valid UTF-8 text"
    assert refused.value.hint == "Save the file as UTF-8."


def test_a_file_that_is_missing_or_endless_is_refused_by_name(tmp_path):
    with pytest.raises(Invalid, match="none: cannot be read: No such file"):
        read_bytes(tmp_path / "none")
    with pytest.raises(Invalid, match="/dev/zero: is larger than the limit of 1,000 bytes"):
        read_text("/dev/zero", at_most=1000)

"""Normalization of a script's byte order mark and line endings."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.text.script_text import normalization_notes, normalize_script

PIECES = st.sampled_from(
    [*"a \\'\"#\n\r\ufeff", "\r\n", "<<E", "E", "#!/bin/sh", "#!/usr/bin/perl"]
)
SCRIPTS = st.lists(PIECES, max_size=20).map("".join)


@pytest.mark.parametrize(
    "script",
    [
        "#!/bin/sh\ncd /srv\r\n\r\nmake\r\n",
        "#! /usr/bin/env bash\nif true; then\r\n  ls\nfi\r\n",
        "ls\r\nls\n",
        "ls\nls\r",
        "ls\r\r\nls\r\r\n",
        "# it's a comment\nls \\\r\n  -l\r\nls\n",
        "ls\ncat <<END\r\nit's text\r\nEND\r\nls\n",
        "ls\ncat <<END\r\ntext\nEND\n",
        "ls\ncat <<-'END'\ntext\r\n\tEND\r\nls\n",
        "ls\nawk '\r\n{ print }\r\n' file\r\n",
        "#!/usr/bin/env python3\r\nprint(1)\nprint(2)\r\n",
    ],
)
def test_windows_line_endings_are_converted_also_among_others(script):
    assert normalize_script(script) == script.replace("\r", "")
    assert [*normalization_notes(script)] == ["the line endings are converted to LF"]


@pytest.mark.parametrize(
    "script",
    [
        "sed 's/\r$//' file",
        "#!/bin/sh\nsed 's/\r$//' file\n",
        "ls\nprintf 'PING\r\n' | nc localhost 6379\n",
        'ls\necho "a\r\nb"\n',
        "cat > report.csv <<END\nid,total\r\nEND\n",
        "cat <<END\nid,total\r\nEND",
        "#!/usr/bin/perl\nprint <<END;\nid\r\nEND\r\n",
    ],
)
def test_carriage_returns_that_are_data_stay(script):
    assert normalize_script(script) == script
    assert not [*normalization_notes(script)]


@pytest.mark.parametrize(
    ("script", "normalized"),
    [
        ("\ufeff#!/bin/sh\r\nsed 's/\r$//'\r\n", "#!/bin/sh\nsed 's/\r$//'\n"),
        ("ls\r\ncat <<END\nid\r\nEND\nls\r\n", "ls\ncat <<END\nid\r\nEND\nls\n"),
        ("#!/bin/sh\rls\r", "#!/bin/sh\nls\n"),
    ],
)
def test_only_line_endings_and_the_byte_order_mark_change(script, normalized):
    assert normalize_script(script) == normalized


@given(SCRIPTS)
def test_normalizing_again_changes_nothing(script):
    once = normalize_script(script)
    assert normalize_script(once) == once

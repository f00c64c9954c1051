"""What is done to a script before it runs, and which program runs it."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.model import Container
from croncord.node.process.script import prepare_script
from croncord.protocol.ports import LaunchRequest, LogKey
from croncord.text.crontab_line import CrontabLine

BASH = ("/bin/bash",)
ENV_PYTHON = ("/usr/bin/env", "python3")

TABLE = [
    # script, bytes that run, interpreter
    (b"echo hi\n", b"echo hi\n", BASH),
    (b"", b"", BASH),
    (b"#!/bin/sh\necho hi\n", b"#!/bin/sh\necho hi\n", ("/bin/sh",)),
    (b"#! /bin/sh -e  \nx", b"#! /bin/sh -e  \nx", ("/bin/sh", "-e")),
    (b"#!/usr/bin/env python3\nx", b"#!/usr/bin/env python3\nx", ENV_PYTHON),
    (b"#!/usr/bin/env -S python3 -u\n", b"#!/usr/bin/env -S python3 -u\n", None),
    (b"#!/usr/bin/awk -f\n", b"#!/usr/bin/awk -f\n", ("/usr/bin/awk", "-f")),
    (b"#!\n", b"#!\n", BASH),
    (b"# !/bin/sh\n", b"# !/bin/sh\n", BASH),
    # line ends
    (b"a\r\nb\r\n", b"a\nb\n", BASH),
    (b"a\r\nb", b"a\nb", BASH),
    (b"a\r\nb\n", b"a\nb\n", BASH),
    (b"#!/bin/sh\ra\r", b"#!/bin/sh\na\n", ("/bin/sh",)),
    (b"\xff\r\n", b"\xff\n", BASH),
    (b"#!/bin/sh\nprintf 'x\r\n'\n", b"#!/bin/sh\nprintf 'x\r\n'\n", ("/bin/sh",)),
    (b"#!/bin/bash\r\na\r\n", b"#!/bin/bash\na\n", BASH),
    (b"#!/usr/bin/env python3\r\nx\r\n", b"#!/usr/bin/env python3\nx\n", ENV_PYTHON),
    (b"#!/usr/bin/env python3\r\nx\ny\r\n", b"#!/usr/bin/env python3\nx\ny\n", ENV_PYTHON),
    (b"#!/usr/bin/env python3\nx\r\n", b"#!/usr/bin/env python3\nx\r\n", ENV_PYTHON),
    (b"#!/usr/bin/env bash\r\na\r\n", b"#!/usr/bin/env bash\na\n", ("/usr/bin/env", "bash")),
    # byte order marks
    (b"\xef\xbb\xbf#!/bin/sh\nx", b"#!/bin/sh\nx", ("/bin/sh",)),
    (b"\xef\xbb\xbfecho hi", b"echo hi", BASH),
]


def prepare(script, **fields):
    request = LaunchRequest(
        key=LogKey("run", 1),
        script=script,
        environment={},
        working_directory="",
        user="",
        timeout_seconds=None,
        kill_grace_seconds=1,
        log_bytes=1000,
        **fields,
    )
    return prepare_script(request)


@pytest.mark.parametrize(("script", "content", "command"), TABLE)
def test_a_script_is_repaired_where_it_would_break_and_finds_its_interpreter(
    script, content, command
):
    prepared = prepare(script, stops_at_failure=False)
    assert prepared.content == content
    assert prepared.command == (command or ("/usr/bin/env", "-S python3 -u"))


@given(st.binary(max_size=200))
def test_any_bytes_can_be_prepared_and_the_digest_is_of_what_runs(script):
    prepared = prepare(script)
    assert prepared.sha256 == hashlib.sha256(prepared.content).hexdigest()
    assert prepared.command
    assert all(prepared.command)


@given(st.binary(max_size=100).filter(lambda b: b"\r" not in b))
def test_a_script_with_unix_line_ends_runs_as_it_is(script):
    assert prepare(script, stops_at_failure=False).content == script.removeprefix(b"\xef\xbb\xbf")


@pytest.mark.parametrize(
    ("script", "fields", "is_changed"),
    [
        (b"a\nb\n", {}, True),
        (b"a\nb\n", {"container": Container(image="debian")}, True),
        (b"a\nb\n", {"container": Container(image="postgres", command=("psql", "-f"))}, False),
        (b"#!/bin/bash\na\nb\n", {}, False),
    ],
)
def test_only_a_script_whose_shell_we_choose_stops_at_a_failure(script, fields, is_changed):
    assert (prepare(script, **fields).content != script) == is_changed


def test_a_line_starts_as_under_cron_and_its_input_is_no_argument():
    line = CrontabLine("cd /srv && work", "", "/bin/sh")
    assert prepare(b"", line=line).arguments("file") == ("/bin/sh", "-c", line.command)
    with_input = prepare(b"", line=line._replace(stdin="password\n"))
    assert with_input.arguments("file") == ("/bin/sh", "file")

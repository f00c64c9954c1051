"""What a script's first look tells."""

import pytest

from croncord.domain.model import JobSpec
from croncord.service.jobs.script_check import log_text_warnings, script_facts


@pytest.mark.parametrize(
    ("text", "interpreter", "language"),
    [
        ("echo\n", "/bin/bash", "bash"),
        ("", "/bin/bash", "bash"),
        ("#!/bin/sh\n", "/bin/sh", "sh"),
        ("#! /bin/bash -e\n", "/bin/bash -e", "bash"),
        ("#!/usr/bin/env bash\n", "/usr/bin/env bash", "bash"),
        ("#!/usr/bin/env -S python3 -u\n", "/usr/bin/env -S python3 -u", "python"),
        ("#!/usr/bin/env -S A=1 python3.11\n", "/usr/bin/env -S A=1 python3.11", "python"),
        ("\ufeff#!/usr/bin/python3\r\nx\r\n", "/usr/bin/python3", "python"),
        ("#!/usr/bin/perl -w\n", "/usr/bin/perl -w", None),
        ("#!/usr/bin/pythonic\n", "/usr/bin/pythonic", None),
        ("#!\n", "", None),
    ],
)
def test_the_interpreter_is_found(text, interpreter, language):
    facts = script_facts(text)
    assert (facts.interpreter, facts.language) == (interpreter, language)


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        ("\ufeffecho\n", 1, "byte order mark"),
        ("a\r\nb\r\n", 1, "converted to LF"),
        ("a\nb\r\nc\n", 1, "converted to LF"),
        ("a\rb\n", 1, "carriage return"),
        ("#!\n", 1, "does not specify an interpreter"),
        ("#!bash\n", 1, "absolute path"),
        ("#!/usr/bin/env python3 -u\n", 1, "env -S"),
        ("\n\n#!/bin/sh\n", 3, "not at the very start"),
    ],
)
def test_likely_mistakes_are_reported_with_their_line(text, line, words):
    facts = script_facts(text)
    findings = facts.notes + facts.findings
    assert [found for found, _ in findings] == [line]
    assert words in findings[0][1]


@pytest.mark.parametrize(
    ("text", "lines", "ends"),
    [
        ("", 0, "lf"),
        ("a", 1, "lf"),
        ("a\nb\n", 2, "lf"),
        ("a\r\nb", 2, "crlf"),
        ("a\r\nb\n", 2, "mixed"),
    ],
)
def test_lines_are_counted(text, lines, ends):
    facts = script_facts(text)
    assert (facts.lines, facts.line_ends) == (lines, ends)


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("pg_dump shop | gzip > shop.gz\n", [1]),
        ("#!/bin/bash\nset -e\ndump |/usr/bin/zstd -o a\ndump | xz > b\n", [3]),
        ("dump \\\n  | restic backup --stdin\n", [2]),
        ("set -euo pipefail\ndump | gzip > a\n", []),
        ('dump | gzip > a; exit "${PIPESTATUS[0]}"\n', []),
        ("#!/bin/sh\ndump | gzip > a\n", [2]),
        ("#!/bin/sh\nset -o pipefail\ndump | gzip > a\n", []),
        ("#!/usr/bin/env -S bash -o pipefail\ndump | gzip > a\n", []),
        ("#!/usr/bin/python3\nflags = a | gzip\n", []),
        ("dump |\n\tgzip > a\n", [2]),
        ("dump | \\\n  gzip > a\n", [2]),
        ("dump | # all rows\n\n  # smaller\n  gzip \\\n  > a\n", [4]),
        ("dump |\n  sort > a\ngzip a\n", [2]),
        ("#!/bin/zsh\nwork | tee log\n", [2]),
        ('dump | "$FILTER"\ngzip a\n', []),
        ("test -e a.gz ||\n  gzip a\n", []),
        ("# set -o pipefail\ndump | gzip > a\n", [2]),
        ("set -e # no pipefail\ndump | gzip > a\n", [2]),
        ("cat <<END\nset -o pipefail\nEND\ndump | gzip > a\n", [4]),
        ("dump --separator \\||gzip > a\n", [1]),
        ("dump | gzip > a # check PIPESTATUS\n", [1]),
        ("echo ' # start'; set -o pipefail\ndump | gzip > a\n", []),
        ("test -e a.gz || gzip a\n", []),
        ("echo 'dump | gzip' # dump | gzip\n", []),
        ("case $1 in\n  xz | gzip) pack;;\n  a | zstd | b ) pack;;\nesac\n", []),
        ("df | grep -q full\n", []),
    ],
)
def test_a_backup_pipeline_that_hides_a_failure_is_found(text, lines):
    if not text.startswith("#!"):
        assert not script_facts(text).findings  # it stops at the failure
        text = f"#!/bin/bash\n{text}"
        lines = [it + 1 for it in lines]
    findings = script_facts(text).findings
    assert [line for line, message in findings if "set -o pipefail" in message] == lines


@pytest.mark.parametrize(("shell", "needs_bash"), [("bash", False), ("sh", True)])
def test_pipefail_is_not_advised_for_sh(shell, needs_bash):
    [(_, message)] = script_facts(f"#!/bin/{shell}\ndump | gzip > a").findings
    assert ("`#!/bin/bash`" in message) == needs_bash


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("dump | restic backup --stdin\necho done", [2]),
        ("cd /srv; dump | gpg -o out.gpg -e; echo done", [2]),
        ("work | tee -a log\nwork | logger\nwork | grep -v noise\necho done", []),
    ],
)
def test_pipe_before_other_commands_is_found_if_it_passes_data_on(text, lines):
    assert [line for line, _ in script_facts(f"#!/bin/bash\n{text}").findings] == lines


MAGENTO = 'php bin/magento cron:run 2>&1 | grep -v "Ran jobs"'


@pytest.mark.parametrize(
    ("script", "is_hidden"),
    [
        ("work >> /var/log/work.log 2>&1", True),
        ("cd /srv && work >/dev/null 2>&1", True),
        ("work &> log", True),
        ("work >> log", True),
        ("LINE='work 2>&1 | grep -v noise >> log' sh -c 'eval \"$LINE\"'; exit", True),
        ("work 2>&1 | logger -t work", True),
        ("exec >>log 2>&1\nwork", True),
        (f"{MAGENTO} >> /var/log/shop.log", True),
        (MAGENTO, False),
        ("dump > /backup/db.sql", False),
        ("work 2>>errors", False),
        ("work 2>&1 | tee -a log", False),
        ("command -v work >/dev/null 2>&1 && work", False),
        ("exec > >(tee log) 2>&1\nwork", False),
        ("#!/usr/bin/python3\nprint(2>1, a > b)", False),
    ],
)
def test_log_texts_get_a_warning_if_the_output_never_reaches_the_log(script, is_hidden):
    spec = JobSpec(name="a", script=script, fail_on_text=("Fatal",))
    assert any(log_text_warnings(spec)) == is_hidden
    assert not any(log_text_warnings(JobSpec(name="a", script=script)))

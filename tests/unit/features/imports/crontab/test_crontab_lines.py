"""Crontabs: each line keeps its meaning or is refused with the reason."""

from pathlib import Path
from textwrap import dedent

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.features.imports.crontab import (
    CRONS,
    Assignment,
    Entry,
    Refusal,
    describe,
    job_fields,
    read_crontab,
)
from tests.support.linear_cost import assert_linear


def entries(text, *, system=False):
    return [line for line in read_crontab(text, system=system) if isinstance(line, Entry)]


def refusals(text, *, system=False, cron=CRONS["debian"]):
    lines = read_crontab(text, system=system, cron=cron)
    return [(line.line, line.text, line.reason) for line in lines]


def only(text, *, system=False):
    [line] = read_crontab(text, system=system)
    return line


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("* * * * * cmd # x", "cmd # x"),
        ("  *\t*  * * *   cmd with  blanks  ", "cmd with  blanks  "),
        ("* * * * * FOO=bar cmd", "FOO=bar cmd"),
        ("@daily FOO=bar cmd", "FOO=bar cmd"),
        ("* * * * * echo 'a=b'", "echo 'a=b'"),
        ("@Hourly cmd", "cmd"),
        ("* * * * * echo 100\\%", "echo 100%"),
        ("* * * * * echo \\\\n", "echo \\n"),
        ("* * * * * echo \\n", "echo \\n"),
    ],
)
def test_the_command_is_the_rest_of_the_line(line, command):
    entry = only(line + "\n")
    assert isinstance(entry, Entry)
    assert (entry.command, entry.stdin) == (command, "")


def test_assignments_hold_for_the_lines_below_only():
    first, second, third = entries(
        dedent("""\
        * * * * * a
        FOO = one
        "BAR"='two words '
        * * * * * b
        FOO=
        PATH=$HOME/bin:/bin
        * * * * * c
        """)
    )
    assert first.environment == {}
    assert second.environment == {"FOO": "one", "BAR": "two words "}
    assert third.environment == {"FOO": "", "BAR": "two words ", "PATH": "$HOME/bin:/bin"}


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("A=b", "b"),
        ("A = b c ", "b c"),
        ("A='b '", "b "),
        ('A="it\'s"', "it's"),
        ("A=#no comment", "#no comment"),
        ("A=x=y", "x=y"),
        ('A=""', ""),
    ],
)
def test_the_value_of_an_assignment(line, value):
    assert only(line + "\n") == Assignment(1, "A", value)


def test_mail_settings_are_said_to_be_without_effect_and_kept_for_commands_that_use_them():
    setting, plain, using = read_crontab(
        "MAILTO=ops@example.org\n0 1 * * * a\n0 2 * * * report | mail $MAILTO\n", system=False
    )
    assert setting.notes == (
        "CronCord does not use MAILTO for email: to get each run's output, create an email channel and turn on the notification event `output`",
    )
    assert plain.environment == {}
    assert using.environment == {"MAILTO": "ops@example.org"}


@pytest.mark.parametrize(
    ("text", "notes"),
    [
        (
            "-0 1 * * * a\n",
            (
                "the - at the start of the line is ignored: only cronie supports it, and Debian's cron would not load the whole file",
            ),
        ),
        (
            "0 1 * * * a",
            (
                (
                    "the last line does not end with a newline; Debian's cron would not load this file"
                ),
            ),
        ),
        (
            "A=b",
            ("the last line does not end with a newline; Debian's cron would not load this file",),
        ),
        (
            "0 1 * * * a\r\n",
            ("the trailing carriage return was removed; cron would treat it as part of the line",),
        ),
        (
            "0 1 * * * " + "a" * 1000 + "\n",
            ("the command is longer than cron's limit of 999 characters",),
        ),
        (
            "0 1 * * * a \\\\b\n",
            (
                (
                    "a double backslash (\\\\) in the command is imported as one backslash, as in Debian's cron; cronie would keep both backslashes"
                ),
            ),
        ),
        ("LOGNAME=eve\n", ("ignored: cron does not let a crontab override LOGNAME",)),
        ("TZ=Asia/Tokyo\n", ("TZ sets the time zone of the command only, not of the schedule",)),
        (
            "PATH=$PATH:/x\n",
            (
                "the $ in this value is kept literally: like cron, CronCord does not expand variables in assignments",
            ),
        ),
    ],
)
def test_what_is_unusual_is_noted(text, notes):
    assert only(text).notes == notes


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            "@sometimes a",
            (
                "@sometimes is not one of @yearly, @annually, @monthly, @weekly, @daily, "
                "@midnight, @hourly, @reboot"
            ),
        ),
        ("* * * *", "the line has fewer than five time fields"),
        ("* * * * *", "there is no command"),
        ("@daily", "there is no command"),
        ("* * * * * %x", "there is no command before the %"),
        ("60 * * * * a", "minute: 60 is not between 0 and 59"),
        ("* * * foo * a", "month: Debian's cron does not accept 'foo'"),
        ("* * L * * a", "day of month: Debian's cron does not accept 'L'"),
        ("* * * * 1#2 a", "weekday: Debian's cron does not accept '1#2'"),
        ("H * * * * a", "minute: Debian's cron does not accept 'H'"),
        ("5/10 * * * * a", "minute: Debian's cron does not accept '5/10'"),
        ("? * * * * a", "minute: Debian's cron does not accept '?'"),
        ("1,,2 * * * * a", "minute: Debian's cron does not accept ''"),
        ("*/0 * * * * a", "minute: the step must not be 0"),
        ("1-9/0 * * * * a", "minute: the step must not be 0"),
        (
            "0 22-2 * * * a",
            (
                "hour: the range '22-2' is descending, so Debian's cron never runs it; write two ranges "
                "if it should wrap around"
            ),
        ),
        ("0 0 30 2 * a", "never runs: 30 February does not exist"),
        (
            "* * * * * a \\",
            (
                "the command ends with a backslash, which a script would treat as a line continuation"
            ),
        ),
        (
            "* * * * * a%\\",
            "the text after % is the command's standard input, and it does not end with a newline; an imported job can only pass input that ends with a newline",
        ),
        ("* * * * * a\x01b", "the line contains control characters"),
        (
            "* * * * * a\udce9b",
            ("the line is not valid UTF-8 text; save the file as UTF-8"),
        ),
        ("1A=b", "'1A' is not a valid environment variable name"),
        ("A='b", "the quote in the value is not closed"),
        ("A='b' c", "unexpected ' c' after the closing quote"),
        ("SHELL=bash", "SHELL must be the absolute path of a program"),
        ("SHELL=/bin/bash -e", "SHELL must be the absolute path of a program"),
        ("HOME=app", "HOME must be an absolute path"),
    ],
)
def test_what_cannot_keep_its_meaning_is_refused_with_line_and_reason(text, reason):
    assert refusals(f"# first\n{text}\n") == [(2, text, reason)]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            "6~15/2 * * * * a",
            "minute: '6~15/2' combines a random range with a step, which is not supported",
        ),
        ("15~6 * * * * a", "minute: the range '15~6' is descending"),
        ("CRON_TZ=Berlin", "'Berlin' is not a known time zone; did you mean Europe/Berlin?"),
        ("RANDOM_DELAY=soon", "RANDOM_DELAY must be a number of minutes up to 1440"),
        ("* * * * * -x a", "the command starts with -x, an option that cronie does not support"),
    ],
)
def test_what_only_cronie_knows_is_refused_when_it_cannot_keep_its_meaning(text, reason):
    assert refusals(f"{text}\n", cron=CRONS["cronie"]) == [(1, text, reason)]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            "0 5 * * * /usr/bin/a -x",
            (
                "expected a username in the user column of a system crontab, found '/usr/bin/a'; "
                "user crontabs do not have this column"
            ),
        ),
        ("0 5 * * * root", "there is no command after the user"),
        (
            "0 5 * * *",
            (
                "expected a username in the user column of a system crontab, found ''; "
                "user crontabs do not have this column"
            ),
        ),
    ],
)
def test_a_system_line_without_user_or_command_is_refused(text, reason):
    assert refusals(text + "\n", system=True) == [(1, text, reason)]


def test_lines_below_an_assignment_that_is_no_text_are_refused_too():
    text = "DIR=/srv/B\udcfccher\n0 1 * * * tar czf x.tgz $DIR\n"
    assert [line.line for line in read_crontab(text, system=False)] == [1, 2]
    assert not entries(text)


def test_lines_that_depend_on_a_refused_assignment_are_refused_too():
    before, lost, after = read_crontab("* * * * * a\nSHELL=fish\n* * * * * b\n", system=False)
    assert isinstance(before, Entry)
    assert isinstance(lost, Refusal)
    assert after == Refusal(
        3,
        "* * * * * b",
        "the variable set in line 2 could not be imported, and this line may depend on it",
    )


@given(st.text(max_size=200), st.booleans())
def test_no_text_stops_the_reader(text, system):
    lines = read_crontab(text, system=system)
    for line in lines:
        assert describe(line).startswith("Line ")
    job_fields(lines, file="f", timezone="UTC")


@given(
    st.lists(
        st.sampled_from(
            ["* * * * * a", "A=b", "@daily x%y", "# c", "", "@reboot", "\t", "5 5 5 5 5 q"]
        ),
        max_size=20,
    )
)
def test_every_line_that_is_no_comment_is_accounted_for(given_lines):
    text = "".join(line + "\n" for line in given_lines)
    wanted = [
        i for i, line in enumerate(given_lines, 1) if line.strip() and not line.startswith("#")
    ]
    assert [line.line for line in read_crontab(text, system=False)] == wanted


def test_the_crontab_of_this_machine_can_be_read():
    path = Path("/etc/crontab")
    if not path.exists():
        pytest.skip("this machine has no /etc/crontab")
    lines = read_crontab(path.read_text("utf-8", "surrogateescape"), system=True)
    assert not [line for line in lines if isinstance(line, Refusal)]


@pytest.mark.parametrize(
    "piece", ["[ ", "test ", " ", "$(", "'", '"', "\\", "%", "x=", "&& ", "(", "1,", "[ -e a ] && "]
)
@pytest.mark.parametrize("beginning", ["", "* * * * * ", "* * * * * test x", "'"])
def test_a_long_line_is_read_in_no_time(beginning, piece):
    def read(length):
        text = beginning + piece * (length // len(piece)) + "\n"
        job_fields(read_crontab(text, system=False), file="f", timezone="UTC")

    assert_linear(read, 2**17)

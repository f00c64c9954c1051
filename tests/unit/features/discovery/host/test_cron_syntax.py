"""The lines that cron loads. `test_cron_daemon.py` checks Debian's column against the program."""

import pytest

from croncord.features.discovery.host.cron_syntax import Syntax

BOTH, DEBIAN, CRONIE, NONE = (True, True), (True, False), (False, True), (False, False)
SYSTEM_LINES = [
    (b" 0,5-50/5\t*/2 01 JAN-dec sun,7  root  a", BOTH),
    (b"30-10 0 30 2 * root a", BOTH),
    (b"* * * * * root caf\xe9\r", BOTH),
    (b"* * * * * root a\0", BOTH),
    (b"* * * * * root " + b"a" * 998, BOTH),
    (b"'A B' = \"c\" ", BOTH),
    (b'A=""', BOTH),
    (b"A-B=c d\r", BOTH),
    (b"*-5 * * * * root a", DEBIAN),
    (b"* * * * 1#2 root a", DEBIAN),
    (b"* * * * * root -x a", DEBIAN),
    (b"* * * * * root ", DEBIAN),
    (b"* * * * * root " + b"a" * 999, CRONIE),
    (b"* * * * * root a\0b", CRONIE),
    (b"~ * * * * root a", CRONIE),
    (b"1-60/5 * * * * root a", CRONIE),
    (b"-* * * * * root a", CRONIE),
    (b"MAILTO=", CRONIE),
    (b'A="' + b"b" * 1000 + b'"', CRONIE),
    (b"\r", NONE),
    (b"\x0c", NONE),
    (b"\xef\xbb\xbf# comment", NONE),
    (b'A="b" c', NONE),
    (b"@DAILY root a", NONE),
    (b"60 * * * * root a", NONE),
    (b"5/10 * * * * root a", NONE),
    (b"*/0 * * * * root a", NONE),
    (b"1, * * * * root a", NONE),
    (b"* * 0 * * root a", NONE),
    (b"* * * * monday root a", NONE),
    (b"* * * * * * root a", NONE),
    (b"* * * * * root", NONE),
    (b"* * * * * no-such-user a", NONE),
]


def syntax(*, is_debian, owner=""):
    return Syntax(is_debian, owner, lambda it: it == "root")


@pytest.mark.parametrize(("line", "is_loaded"), SYSTEM_LINES, ids=lambda it: repr(it)[:40])
def test_line_is_loaded_by_the_same_rules_as_in_cron(line, is_loaded):
    faults = [syntax(is_debian=it).line_fault(line, has_newline=True) for it in (True, False)]
    assert tuple(not it for it in faults) == is_loaded


def test_error_disables_the_whole_file_only_in_debians_cron():
    data = b"# a\n\n@daily a\n61 * * * * b\n"
    assert syntax(is_debian=True, owner="ada").file_fault(data) == "line 4 has an invalid minute"
    assert syntax(is_debian=False, owner="ada").file_fault(data) == ""


def test_cronie_hides_an_entry_from_the_log_only_for_root():
    assert not syntax(is_debian=False, owner="root").line_fault(b"-@daily a", has_newline=True)
    assert syntax(is_debian=False, owner="ada").line_fault(b"-@daily a", has_newline=True)


@pytest.mark.parametrize(
    ("unit", "count"), [(b"A=b\n", 1000), (b"@daily a\n", 10_000), (b"#\n", 16_383)]
)
def test_cronie_limits_the_crontab_of_a_user(unit, count):
    cronie = syntax(is_debian=False, owner="ada")
    assert not cronie.file_fault(unit * count)
    assert cronie.file_fault(unit * (count + 1))
    assert not syntax(is_debian=False).file_fault(unit * (count + 1))

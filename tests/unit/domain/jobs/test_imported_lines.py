"""Which jobs run a crontab line, and which line that is."""

import pytest

from croncord.domain.jobs.imported_lines import crontab_line, digest_of, own_script
from croncord.domain.model import JobSpec, Origin, script_sha256
from croncord.text.crontab_line import CrontabLine

PIPE = (
    "{ codes=$(exec 8>&1 >&9 9>&-; { ( dump ) 8>&- || echo $? >&8; } | ( gzip > a ) 8>&-) && "
    "for code in $codes; do [ $code = 141 ] || exit $code; done; } 9>&1"
)
STORED = [
    # The recorded line, the code that an earlier release has stored for it, and its command
    ("0 3 * * * root dump | gzip > a", PIPE, "dump | gzip > a"),
    ("@daily dump | gzip > a", PIPE, "dump | gzip > a"),
    ("-0 3 * * * root -n dump | gzip > a", PIPE, "dump | gzip > a"),
    ("@daily root [ -x a ] && a", "[ -x a ] || exit 0\na", "[ -x a ] && a"),
    ("@daily flock -n lock a", "flock -E 199 -n lock a", "flock -n lock a"),
    ("@daily root root -b | tee", "root -b | tee", "root -b | tee"),
    ("@daily root -b | tee", "root -b | tee", "root -b | tee"),
    (
        r"0 3 1-7 * * root [ $(date +\%u) = 1 ] && a",
        "{ [ $(date +%u) = 1 ] || exit $(($? == 1 ? 199 : $?)); } && a",
        "[ $(date +%u) = 1 ] && a",
    ),
    (  # under BusyBox
        "0 3 1-7 * * [ $(date +%u) = 1 ] && a",
        "[ $(date +%u) = 1 ] || exit 0\na",
        "[ $(date +%u) = 1 ] && a",
    ),
]


def imported(line, code, *, source="/etc/crontab on n1", edited=None):
    script = f"#!/bin/sh\n{code}\n"
    origin = Origin(
        crontab=source, line=line, imported={"script": digest_of(script_sha256(script))}
    )
    environment = {"SHELL": "/bin/sh"}
    return JobSpec(name="a", script=edited or script, environment=environment, origin=origin)


@pytest.mark.parametrize(("line", "code", "command"), STORED)
def test_a_stored_job_runs_and_shows_its_own_line(line, code, command):
    job = imported(line, code)
    assert crontab_line(job) == CrontabLine(command, "", "/bin/sh")
    assert own_script(job) == f"#!/bin/sh\n{command}\n"


def test_a_line_keeps_its_input():
    code = "exec <<'CRONTAB_INPUT'\nb\nc\nCRONTAB_INPUT\nexec /bin/sh -c 'a | cat'"
    assert crontab_line(imported("@daily a | cat%b%c", code))[:2] == ("a | cat", "b\nc\n")


def test_an_edit_of_the_line_counts():
    job = imported("@daily dump | gzip > a", PIPE, edited="#!/bin/sh\ndump --all | gzip > a\n")
    assert crontab_line(job).command == "dump --all | gzip > a"


def test_a_new_command_is_a_line_too():
    job = imported("@daily a", "a", edited="b || alert\n")
    assert (crontab_line(job), own_script(job)) == (("b || alert", "", "/bin/bash"), job.script)


@pytest.mark.parametrize("script", ["a | b\nc\n", "#!/bin/bash\na | b\n", "#!/bin/sh\na\nb\n"])
def test_an_edit_can_make_an_ordinary_script_of_it(script):
    job = imported("@daily a | b", "a | b", edited=script)
    assert (crontab_line(job), own_script(job)) == (None, script)


@pytest.mark.parametrize("source", ["", "systemd timers on n1"])
def test_a_job_from_elsewhere_has_no_line(source):
    assert crontab_line(imported("a.timer", "a | b", source=source)) is None


def test_a_job_without_an_origin_is_known_by_its_description():
    description = "From /etc/crontab, line 3: @daily root [ -x a ] && a"
    job = JobSpec(name="a", script="#!/bin/sh\n[ -x a ] || exit 0\na\n", description=description)
    assert crontab_line(job).command == "[ -x a ] || exit 0; a"

"""The warning about a pipe that hides a failure in a script with a shebang."""

import subprocess

import pytest

from croncord.text.exit_status.pipes import hidden_failure, hidden_in_quotes

HIDING = """
work | gzip > a && ping
work | gzip > a; work | logger
work | logger || alert
work | grep -v noise || true
work | logger; next
work 2>&1 | tee -a log; echo done >> log
work | (grep -v noise)
work | stdbuf -oL grep -m1 a
work | head -5
work | sed 5q | logger
work | grep -m1 a
work | grep -q ERROR && alert
flock -n lock work | logger
run-one work | logger
(test -f a && work) | logger
(flock -n 9 || exit 1; work) 9>lock | logger
sh -c 'cd a && flock -n lock work' | logger
(work; grep ERROR log) | mail root
work | xargs grep a | mail root
work | grep >>log -v noise
for it in a b; do work $it | logger; done
bash -l -c 'work | logger'
su - app -c "work | gzip > a"
time work | logger
trap clean EXIT; work | logger
set -e; { one; two; } | logger
""".strip().splitlines()
HARMLESS = """
work
yes | work
echo "$A" | work
df -h | awk '$5 > 90' | mail root
grep ERROR log | mail root
ps ax | grep -v grep | grep -q daemon || work
find /tmp -mtime +7 | xargs rm
find /srv | xargs grep a | mail root
(date; for it in a b; do du $it; done) | mail root
(crontab -l; echo a) | crontab -
work | grep -q OK
work | grep OK >/dev/null
work | grep -q OK || restart
if work | grep -q OK; then next; fi
! work | next
work | logger || true
work | logger &
work | nice grep -q OK
set -o pipefail; work | gzip > a
work | gzip > a; exit ${PIPESTATUS[0]}
echo 'work | logger'
echo | A=1 if
""".strip().splitlines()


@pytest.mark.parametrize("line", HIDING)
def test_a_pipe_that_hides_a_failure_gets_a_warning(line):
    assert hidden_failure(line, has_pipefail=True)


@pytest.mark.parametrize("line", HARMLESS)
def test_a_line_that_hides_no_failure_gets_none(line):
    assert hidden_failure(line, has_pipefail=True) is None


@pytest.mark.parametrize("code", [0, 255])
def test_the_advice_for_a_filter_gives_the_result_of_the_work(code):
    line = f"sh -c 'echo noise; exit {code}' 2>&1 | grep -v noise"
    _, options, _, grep, _ = hidden_failure(line, has_pipefail=True).advice.split("`")
    mended = f"{options} {line}".replace("grep -v noise", grep.replace("…", "-v noise"))
    assert subprocess.run(["bash", "-c", mended], check=False).returncode == code
    assert hidden_failure(mended, has_pipefail=True) is None


def test_a_crontab_line_gets_a_warning_only_for_code_that_its_conversion_cannot_reach():
    assert hidden_in_quotes('su - app -c "work | gzip > a"')
    assert hidden_in_quotes("bash -l -c 'work | gzip > a'") is None
    assert hidden_in_quotes("work | gzip > a && ping") is None


@pytest.mark.parametrize(
    ("script", "line"),
    [
        ("cd /srv\nwork | tee log\n# done\n", 2),
        ("work | tee log\nnext\n", None),
        ("set -e\nwork | tee log\nnext\n", 2),
        ("#!/bin/sh -e\nwork | tee log\nnext\n", 2),
        ("work | tee log\ncode=$?\n", 1),
        ("dump | gzip > a\necho done\n", 1),
        ("if [ -f a ]; then\n  work | logger\nfi\nexit\n", 2),
        ("exec <<'INPUT'\nit's a | b\nINPUT\nwork | logger\n", 4),
        ("cat <<-END\n\twork | gzip > a\n\tEND\n", None),
        ("mysql <<END | mail root\nselect 1\nEND\n", 1),
        ("awk '\nwork | gzip > a\n' file\n", None),
        ("cat a | work\n", None),
        ("cat a | gzip > a.gz\n", 1),
        ("{ work | grep -v a || exit $(($? == 1 ? 0 : $?)); }\n", 1),
        pytest.param("work | logger\n" + "# comment\n" * 1000 + "next\n", None, id="long"),
    ],
)
def test_a_script_gets_a_warning_only_where_the_status_matters(script, line):
    found = hidden_failure(script, has_pipefail=True)
    assert (found and found.line) == line

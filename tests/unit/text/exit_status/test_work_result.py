"""A line with a pipe is run before and after its rewriting, by real shells."""

import shutil
import subprocess

import pytest

from croncord.text.exit_status.pipes import hidden_failure
from croncord.text.exit_status.work_result import with_work_result

SHELLS = pytest.mark.parametrize(
    "shell",
    [it for it in ("dash", "bash", "busybox sh") if shutil.which(it.split()[0])],
)
PROGRAMS = {
    "work": "echo noise; echo more noise >&2",
    "crash": "echo fatal; exit 255",
    "one": "exit 1",
    "endless": "exec yes",
    "first": "head -1",
    "facts": "ls /proc/self/fd; cat; env | grep -v SHLVL | sort",
    "daemon": "mkfifo gate; cat gate >/dev/null 2>&1 </dev/null &",
}
RESULTS = {
    "./work 2>&1 | grep -v noise >> log": 0,
    "./work 2>&1 | grep -v noise": 0,
    "./work | grep -v noise >/dev/null 2>&1": 0,
    "./work | LC_ALL=C grep fatal | cat > log": 0,
    "./crash 2>&1 | grep -v noise >> log": 255,
    "./crash 2>&1 | grep -v noise": 255,
    "./one | grep -v noise": 1,
    "./work 2>&1 | nice -n 5 /usr/bin/env A=1 grep -v noise >> log": 0,
    "./crash 2>&1 | timeout 600 grep -v noise >> log": 255,
    "./work | zgrep -v noise >> log": 0,
    "./work | grep -c fatal > log": 0,
    "./crash | grep -c fatal > log": 255,
    "./crash | tee log # it's a comment )": 255,
    "./crash|gzip -n>log;": 255,
    "./work | diff - /dev/null": 0,
    "./endless | ./first": 0,
    "./endless | tee /dev/null | ./first": 0,
    "yes | ./crash | cat": 255,
    "ls absent 2>&- | ./work | cat": 0,
    "cat absent | ./first": 1,
    "cat work | ./first": 0,
    "./work | gzip > /dev/full": 1,
    "./work | tee /dev/full | cat": 1,
    "./endless | ./one": 1,
    "./work | /bin/grep -v other > /dev/full": 2,
    "./facts | cat": 0,
    "./work | ./facts": 0,
    "( ./facts | cat ) 9>lock 8>other": 0,
    "cd . && ./crash | cat": 255,
    "true || ./crash | cat": 0,
    "./one; ./facts $? | while read -r it; do echo $it; done": 0,
    "{ ./work; ./crash; } 2>&1 | cat": 255,
    "(./crash) | (cat)": 255,
    "sh -c 'test -e work && exit 4; echo noise' | grep -v noise": 4,
    "if [ -f work ]; then ./crash | cat; else ./work | cat; fi": 255,
    "{ cd . && ./crash | cat; } >> log 2>&1": 255,
    "set -eu; ./crash | grep -v fatal": 255,
    "set -e; ./work | grep -v noise": 0,
    "./work 2>&1 >/dev/null | sed 's/^/\"$(/'": 0,
}
BASH_RESULTS = {
    "./crash |& tee log": 255,
    "./work |& grep -v noise &>> log": 0,
    "set -o pipefail; ./work 2>&1 | grep -v noise >> log": 0,
    "set -eo pipefail; ./crash | grep -v noise >> log": 255,
    "set -o pipefail; ls absent 2>&- | ./work | grep -v noise": 2,
}
UNSAFE = """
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


@pytest.fixture
def run(tmp_path):
    """Returns the exit code, and all other effects."""

    def run(shell, line):
        directory = tmp_path / "home"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        for name, text in PROGRAMS.items():
            (directory / name).write_text(f"#!/bin/sh\n{text}\n")
            (directory / name).chmod(0o700)
        done = subprocess.run(
            [*shell.split(), "-c", line],
            cwd=directory,
            env={"PATH": "/usr/bin:/bin"},
            input=b"input\n",
            capture_output=True,
            check=False,
        )
        files = {it.name: it.read_bytes() for it in directory.iterdir() if it.is_file()}
        # The programs of a pipe can write into each other's lines.
        return done.returncode, (done.stdout, bytes(sorted(done.stderr)), files)

    return run


def check(run, shell, line, code, form):
    new = with_work_result(line, form)
    assert run(shell, new) == (code, run(shell, line)[1]), new
    assert hidden_failure(new, has_pipefail=False) is None


@SHELLS
@pytest.mark.parametrize(("line", "code"), RESULTS.items())
def test_a_pipe_has_the_result_of_its_work_and_the_same_effects(run, shell, line, code):
    check(run, shell, line, code, "sh")


@pytest.mark.parametrize(("line", "code"), (RESULTS | BASH_RESULTS).items())
def test_the_same_holds_for_the_form_of_bash(run, line, code):
    check(run, "bash", line, code, "bash")


@pytest.mark.parametrize(("shell", "form"), [("dash", "sh"), ("bash", "sh"), ("bash", "bash")])
def test_a_log_that_cannot_be_opened_is_no_empty_result(run, shell, form):
    assert run(shell, with_work_result("./work | grep -v a >> absent/log", form))[0]


@SHELLS
def test_a_line_does_not_wait_for_a_daemon_of_its_work(run, shell, tmp_path):
    assert run(shell, with_work_result("./daemon | cat", "sh"))[0] == 0
    (tmp_path / "home/gate").write_text("")


@pytest.mark.parametrize("line", UNSAFE)
def test_a_line_that_cannot_be_rewritten_safely_gets_a_warning(line):
    assert with_work_result(line, "bash") is None
    assert hidden_failure(line, has_pipefail=True)


@pytest.mark.parametrize("line", HARMLESS)
def test_a_line_that_hides_no_failure_is_left_alone(line):
    assert with_work_result(line, "bash") is None
    assert hidden_failure(line, has_pipefail=True) is None


@pytest.mark.parametrize(("program", "code"), [("work", 0), ("crash", 255)])
def test_the_advice_for_a_filter_gives_the_result_of_the_work(run, program, code):
    line = f"./{program} 2>&1 | grep -v noise >> log"
    _, options, _, grep, _ = hidden_failure(line, has_pipefail=True).advice.split("`")
    mended = f"{options} {line}".replace("grep -v noise", grep.replace("…", "-v noise"))
    assert run("bash", mended)[0] == code
    assert hidden_failure(mended, has_pipefail=True) is None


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

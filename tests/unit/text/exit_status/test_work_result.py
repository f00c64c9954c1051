"""A crontab line is run as cron runs it, and as its job does, by real shells."""

import fcntl
import random
import shutil
import subprocess

import pytest

from croncord.text.exit_status.guards import NOTHING_TO_DO
from croncord.text.exit_status.work_result import Host, line_arguments

SHELLS = pytest.mark.parametrize("shell", [it for it in ("dash", "bash") if shutil.which(it)])
PROGRAMS = {
    "work": "echo noise; echo more noise >&2",
    "crash": "echo fatal; exit 255",
    "one": "exit 1",
    "endless": "exec yes",
    "first": "head -1",
    "facts": "ls /proc/self/fd; cat; env | grep -v SHLVL | sort",
    "daemon": "mkfifo gate; cat gate >/dev/null 2>&1 </dev/null &",
    # Like Python, it reports a closed pipe itself.
    "talker": "trap '' PIPE; while echo row 2>/dev/null; do :; done; exit 1",
    "flaky": "[ -e tried ] || ! touch tried",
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
    "true || ./crash | cat": NOTHING_TO_DO,
    "./one; ./facts $? | while read -r it; do echo $it; done": 1,
    "{ ./work; ./crash; } 2>&1 | cat": 255,
    "(./crash) | (cat)": 255,
    "sh -c 'test -e work && exit 4; echo noise' | grep -v noise": 4,
    "if [ -f work ]; then ./crash | cat; else ./work | cat; fi": 255,
    "{ cd . && ./crash | cat; } >> log 2>&1": 255,
    "set -eu; ./crash | grep -v fatal": 255,
    "set -e; ./work | grep -v noise": 0,
    "./work 2>&1 >/dev/null | sed 's/^/\"$(/'": 0,
    "./work 2>&- | grep -v a >> absent/log": None,
    "./talker | ./first": 0,
    "./talker | head -1 > log; ./work": 0,
    "./crash | head -5 > log": 255,
    "./crash | gzip -n > log && ./work": 255,
    "./crash | cat || echo alert": 255,
    "./crash | grep -v fatal || true": 255,
    "./work | grep -q noise": 0,
    "./work | grep -q OK": 1,
    "./work | grep -q ERROR && echo alert": 0,
    "for it in a b; do ./crash $it | cat; done": 255,
    "sh -c './crash | cat'": 255,
    "flock -n free -c './crash; ./work'": 255,
    "W=./crash; flock -n free -c \"$W | cat > $(echo log); ./work 'a b'\"": 255,
    "cd absent 2>&-; ./work": None,
    # What follows the work
    "sed -i q5 file; ./work": 5,
    "./crash > dump; find . -name 'old-*' -delete": 255,
    "./crash || echo failed | cat": 255,
    './crash; echo "exit code $?" >> log': 255,
    "./crash; ./work ping/$?": 255,
    "./work; ./one ping/$?": 0,
    "./crash && ./work ok || ./work failed": 255,
    "./work; ./crash; ./one": 255,
    "./crash; exit 0": 255,
    "(./crash; ./work) >> log 2>&1": 255,
    "out=$(./crash) || echo $out": 255,
    "set -e; test -f absent || ./crash; ./work": 255,
    "./work; [ -s absent ] && echo alert": 0,
    "./work; grep ERROR file": 0,
    "./work; test -s absent": 1,
    "./work && test -s absent && echo ping": 1,
    # The line says what a failure means
    "./crash || true": 0,
    "./crash || [ $? = 255 ]": 0,
    "./one || [ $? = 255 ]": 1,
    "./crash; code=$?; [ $code = 255 ] && code=0; exit $code": 0,
    "./crash; code=$?; ./work; exit $code": 255,
    "./flaky || { sleep 0; ./flaky; }": 0,
    "./one || ./one": 1,
    "if ! ./one; then ./work; fi": 0,
    # Preparations
    "mkdir . 2>&-; rm absent 2>&-; ./work": 0,
    "[ -d made ] || mkdir made; ./work": 0,
    "test -f absent && ./one; ./work": 0,
    "cd absent 2>&- && [ -f absent ] && ./work": None,
    "cd absent 2>&-; [ -f absent ] && ./work": None,
    # Guards and locks that let the work run, or fail
    "flock -n free ./one": 1,
    "flock -n free ./work": 0,
    "flock -n absent/lock ./work": 66,
    "flock -n -E 7 held ./work": 7,
    "grep -q text absent && ./work": 2,
    "grep -q text absent || ./work": 0,
    "cat absent | grep -q text && ./work": 1,
    "[ -f file ] && false": 1,
    "[ -f file ] && ls absent": 2,
    "test -f absent": 1,
    "test -f absent || test -d absent": 1,
    "! grep -q text file": 1,
    "test -f absent || exit 1; ./work": 1,
    "test -f file || { echo missing; exit 1; }": 0,
    "test -f absent || { echo missing; exit 1; }": 1,
    "test -f absent || exec ./one": 1,
    "if [ -f absent ]; then echo one; else echo two; fi": 0,
    "case a in a) ./crash; ./work ;; esac": 255,
    "test -f absent || ./work & wait": 0,
    "df | grep absent": 0,
}
BASH_RESULTS = {
    "./crash |& tee log": 255,
    "./work |& grep -v noise &>> log": 0,
    "set -o pipefail; ./work 2>&1 | grep -v noise >> log": 0,
    "set -eo pipefail; ./crash | grep -v noise >> log": 255,
    "[[ -f file && -f absent ]] && ./work": NOTHING_TO_DO,
    "test -f absent &>/dev/null && ./work": NOTHING_TO_DO,
    "./crash | cat; exit ${PIPESTATUS[1]}": 0,
}
IDLE = r"""
flock -n held echo work
/usr/bin/flock -xn held -c 'echo work' >/dev/null 2>&1
flock --nonblock held echo work && echo work
flock -x -w 0.01 held echo work
cd . && A=1 nice -n 19 timeout -s KILL 60 flock --wait=0 held echo work
/bin/sh -e -c 'cd . && flock -n held echo work'
cd .; flock -n held echo work
( flock -n 9 || exit 1; echo work ) 9>held
grep -q absent file && echo work
! grep -q text file && echo work
cd . && [ -f absent ] && echo work # it's a comment; really
cd . || exit 1; test -f absent && { echo work; echo work; }
command -v absent >/dev/null 2>&1 && echo work
[ "$(date +%u)" = 8 ] && echo "work; $(echo ')')"
[ `date +%u` = 8 ] && echo work | cat;
date | grep -q absent && echo work
test -f file || echo work
test -f file && test -d . || (cd / && echo work)
test -f absent || test -d absent && echo work
test -f absent && echo work || true
test -f absent || exit 0; echo work; echo work
test -f file && exit; echo work
if [ -f file ] && [ ! -d . ]; then echo work; fi
[ -f file ] && if [ ! -d . ]; then echo work; fi
if [ -f file ]; then flock -n held echo work; fi
flock -n held echo work 2>&1 | tee log
flock -n held echo work; echo "exit code $?" > log
flock -n held ./work || echo failed > log
(test -f absent && ./work) | cat
cd . && [ -f absent ] && ./work; echo done > log
mkdir -p made; test -f absent && ./work
if [ -f absent ]; then ./work; fi; echo checked > log
if ./one; then ./work; fi
cmp -s file file || ./work
sh -c 'test -f absent && ./work' | cat
test -f absent && exec ./work
""".strip().splitlines()


@pytest.fixture
def compare(tmp_path):
    """Returns the exit code under cron, that of the job, and the output, which must be the same."""

    def run(arguments):
        directory = tmp_path / "home"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        for name, text in PROGRAMS.items():
            (directory / name).write_text(f"#!/bin/sh\n{text}\n")
            (directory / name).chmod(0o700)
        (directory / "file").write_text("text\n")
        with (directory / "held").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            done = subprocess.run(
                arguments,
                cwd=directory,
                env={"PATH": "/usr/bin:/bin"},
                input=b"input\n",
                capture_output=True,
                check=False,
            )
        files = {it.name: it.read_bytes() for it in directory.iterdir() if it.is_file()}
        # The programs of a pipe can write into each other's lines, and dash names its `eval`.
        errors = bytes(sorted(done.stderr.replace(b"eval: ", b"")))
        return done.returncode, done.stdout, errors, files

    def compare(shell, line):
        before, *effects = run([shell, "-c", line])
        after, *effects_of_job = run(line_arguments(line, shell, Host(shell, has_flock=True)))
        assert effects_of_job == effects, line
        return before, after, effects[0]

    return compare


@SHELLS
@pytest.mark.parametrize(("line", "code"), RESULTS.items())
def test_a_line_has_the_result_of_its_work_and_the_same_effects(compare, shell, line, code):
    result = compare(shell, line)[1]
    assert result == code if code is not None else result in (1, 2)  # the shells' own codes


@pytest.mark.parametrize(("line", "code"), BASH_RESULTS.items())
def test_the_same_holds_for_the_syntax_of_bash(compare, line, code):
    assert compare("bash", line)[1] == code


@SHELLS
@pytest.mark.parametrize("line", IDLE)
def test_a_stopped_line_has_nothing_to_do(compare, shell, line):
    assert compare(shell, line)[1:] == (NOTHING_TO_DO, b"")


def test_a_line_does_not_wait_for_a_daemon_of_its_work(tmp_path):
    line = "mkfifo gate; (cat gate &) >/dev/null 2>&1 </dev/null | cat"
    arguments = line_arguments(line, "/bin/sh", Host("dash", has_flock=True))
    assert subprocess.run(arguments, cwd=tmp_path, check=False).returncode == 0
    (tmp_path / "gate").write_text("")


def random_line(rng, depth=0):
    simple = [
        *["test -f file", "[ -f absent ]", "! test -d .", "grep -q a absent"] * 2,
        *(
            "cd .",
            "cd absent",
            "true",
            "exit",
            "exit 0",
            "exit 1",
            "echo work $?",
            "ls file absent",
        ),
        *("flock -n held echo work", "flock -n free ls file absent"),
    ]
    blocks = ["( {} )", "{{ {}; }}", "if {}; then {}; fi", "! {{ {}; }}"]
    words = []
    for _ in range(rng.randint(1, 4 - depth)):
        if depth < 2 and rng.random() < 0.2:
            inner = random_line(rng, depth + 1), random_line(rng, depth + 1)
            words.append(rng.choice(blocks).format(*inner))
        else:
            words.append(rng.choice(simple))
        words.append(rng.choice(["&&", "&&", "||", ";"]))
    return " ".join(words[:-1])


@SHELLS
@pytest.mark.full
def test_random_lines_have_the_same_effects(compare, shell):
    rng = random.Random(1)
    for line in (random_line(rng) for _ in range(400)):
        _, result, output = compare(shell, line)
        if b"file" in output and not any(it in line for it in ("if", "!", "|| true", "|| exit 0")):
            assert result not in (0, NOTHING_TO_DO), line  # `ls` has failed


@pytest.mark.parametrize(
    "line",
    [
        *("(" * 900, '"$(' * 600, "A=1 {", "test a &&", "a >", "\\", "[[", "# a"),
        *("cd /srv && work >> log 2>&1", "daemon &", "mkdir a; cd $_", "pkill -f a; a"),
    ],
)
def test_a_plain_or_unclear_line_runs_as_it_is(line):
    host = Host("bash", has_flock=True)
    assert line_arguments(line, "/bin/bash", host) == ["/bin/bash", "-c", line]


def test_the_flock_of_busybox_gets_no_option():
    arguments = line_arguments("flock -n a b", "/bin/sh", Host("busybox", has_flock=False))
    assert "flock -n a b" in arguments[-1]

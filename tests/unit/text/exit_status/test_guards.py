"""A line with guards or a lock is run before and after its rewriting, by real shells."""

import fcntl
import random
import shutil
import subprocess

import pytest

from croncord.text.exit_status import guards
from croncord.text.exit_status.guards import NOTHING_TO_DO

SHELLS = pytest.mark.parametrize("shell", [it for it in ("dash", "bash") if shutil.which(it)])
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
""".strip().splitlines()
OTHERS = r"""
flock -n free false
flock -n free echo work
flock -n absent/lock echo work
flock -n -E 7 held echo work
flock -n held echo work || echo $?
echo flock -n held
echo work && flock -n held echo work
cd absent && [ -f absent ] && echo work
cd absent; [ -f absent ] && echo work
grep -q text absent && echo work
grep -q text <absent && echo work
grep -q text absent || echo $?
cat absent | grep -q text && echo work
[ one -gt 2 ] && echo work
[ -f file ] && false
echo work && test -s absent && echo work
A=$(echo work) && test -s absent && echo work
test -f absent
test -f file && test -f absent
test -f absent || exit 1; echo work
test -f file || { echo missing; exit 1; }
test -f absent && echo one; echo two
test -f absent && echo one || echo two
test -f file || echo one && echo two
test -f absent && echo work &
if [ -f absent ]; then echo one; else echo two; fi
if [ -f absent ]; then echo one; fi; echo two
test -f absent && echo 'unclosed
""".strip().splitlines()


@pytest.fixture
def compare(tmp_path):
    """Returns both exit codes and the output, which must be the same."""

    def run(shell, line):
        new = guards.with_nothing_to_do(line, is_bash=shell == "bash", has_flock=True)
        before, after = (
            subprocess.run([shell, "-c", it], cwd=tmp_path, capture_output=True, check=False)
            for it in (line, new)
        )
        assert (after.stdout, after.stderr) == (before.stdout, before.stderr), new
        return before.returncode, after.returncode, after.stdout

    (tmp_path / "file").write_text("text\n")
    with (tmp_path / "held").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield run


@SHELLS
@pytest.mark.parametrize("line", IDLE)
def test_a_stopped_line_has_nothing_to_do(compare, shell, line):
    assert compare(shell, line)[1:] == (NOTHING_TO_DO, b"")


@SHELLS
@pytest.mark.parametrize("line", OTHERS)
def test_work_and_real_failures_keep_their_exit_code(compare, shell, line):
    before, after, _ = compare(shell, line)
    assert after == before


@SHELLS
@pytest.mark.parametrize("guard", ["[[ -f file && -f absent ]]", "test -f absent &>/dev/null"])
def test_only_bash_has_its_own_guards(compare, shell, guard):
    assert (compare(shell, f"{guard} && echo work")[1] == NOTHING_TO_DO) == (shell == "bash")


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
    for line in (random_line(rng) for _ in range(1500)):
        if guards.with_nothing_to_do(line, is_bash=False, has_flock=True) != line:
            before, after, output = compare(shell, line)
            assert after == before or (after, output) == (NOTHING_TO_DO, b""), line


@pytest.mark.parametrize(
    "line", ["(" * 900, '"$(' * 600, "A=1 {", "test a &&", "a >", "\\", "[[", "# a"]
)
def test_an_unclear_line_is_unchanged(line):
    assert guards.with_nothing_to_do(line, is_bash=True, has_flock=True) == line


def test_the_flock_of_busybox_gets_no_option():
    assert (
        guards.with_nothing_to_do("flock -n a b", is_bash=False, has_flock=False) == "flock -n a b"
    )

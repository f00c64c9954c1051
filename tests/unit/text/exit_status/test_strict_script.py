"""Scripts without a shebang, run by real shells."""

import shutil
import subprocess

import pytest

from croncord.text.error_line import LogLine, choose_error
from croncord.text.exit_status.strict_script import can_stop_early, strict_script

PROGRAMS = {
    "crash": "echo cannot connect >&2; exit 3",
    # Like Python, it reports a closed pipe itself.
    "talker": "trap '' PIPE; while echo row 2>/dev/null; do :; done; exit 1",
    "first": "read -r row; echo $row",
    "status": "echo inactive; exit 3",
}
FAILING = {
    "crash; touch after": (3, 1),
    "echo start\n\n# comment\ncrash\ntouch after": (3, 4),
    "crash | gzip > dump.gz": (3, 1),
    "echo start\ncrash | tee log | cat\ntouch after": (3, 2),
    "crash | head -n 1\ntouch after": (3, 1),
    "crash | grep -v noise | wc -l\ntouch after": (3, 1),
    "crash | grep row > rows\ntouch after": (3, 1),
    "rows=$(crash | wc -l)\ntouch after": (3, 1),
    "rows=`crash | grep -c row`\ntouch after": (3, 1),
    "rows=$(crash; echo 0)\ntouch after": (3, 1),
    "step() {\n  crash\n  touch after\n}\nstep": (3, 2),
    "step() { crash; touch after; }\nstep | tee log": (3, 2),
    "(crash; touch after)\ntouch after": (3, 1),
    "{ crash; touch after; } 2>&1 | cat": (3, 1),
    "for it in a b; do\n  crash\ndone\ntouch after": (3, 2),
    "case a in\n  a) crash | cat ;;\nesac\ntouch after": (3, 2),
    "test -s absent\ntouch after": (1, 1),
    "grep -q absent file\ntouch after": (1, 1),
    "grep row absent\ntouch after": (2, 1),
    "echo start\ngrep absent file": (1, 2),
    "diff file /dev/null\ntouch after": (1, 1),
    "pgrep -x no-such-name\ntouch after": (1, 1),
    "crash\necho exit code $?\ntouch after": (3, 1),
    "set +e\ncrash\nset -e\ncrash | cat\ntouch after": (3, 4),
    "set -e\ngrep absent file\ntouch after": (1, 2),
    "trap 'echo cleanup' EXIT\ncrash\ntouch after": (3, 2),
    "for it in a; do [ -f file ] && crash; done\ntouch after": (3, 1),
    "crash <<END | cat\ninput\nEND\ntouch after": (3, 3),
    "cp absent copy && echo copied\ntouch after": (1, 1),
    "[ -f file ] && cd . && crash | gzip > dump && echo packed\ntouch after": (3, 1),
    "step() {\n  local rows=$(crash)\n  touch after\n}\nstep": (3, 2),
    'export ROWS="$(crash | wc -l)"\ntouch after': (3, 1),
    "crash &\ntrue & wait\ntouch after": (3, 2),
    "rows=$(crash)\nif [ -z $rows ]; then touch after; fi": (3, 1),
    "cp fil* absent/ 2>/dev/null\ntouch after": (1, 1),
    "crash 2>/dev/null\ntouch after": (3, 1),
    "sed -i s/a file 2>/dev/null\ntouch after": (1, 1),
    "crash >/dev/null 2>&1\ntouch after": (3, 1),
}
"""With the exit code and the line."""
HEALTHY = [
    "yes | head -n 2",
    "talker | first",
    "talker | tee /dev/null | first; echo next",
    "row=$(talker | head -n 1); echo $row",
    "row=`talker | first`; echo $row",
    'echo "$(crash; yes | head -n 1)"',
    "if talker | grep -q row; then echo found; else exit 9; fi",
    "if status | grep -q inactive; then echo down; else exit 9; fi",
    "status | grep inactive || exit 9",
    "is_down() { status | grep -q inactive; }\nis_down || exit 9",
    "has() { grep $1 file; }\nhas text\nif has absent; then exit 9; fi",
    "has() { for it in a b; do [ $it = $1 ] && return; done; }\nif has c; then exit 9; fi",
    "is_full() { [ -f absent ] && echo full; }\ncheck() { is_full; }\nif check; then exit 9; fi",
    "main() { for it in a b; do [ $it = a ] && echo $it; done; echo next; }\nmain",
    "cat file | grep absent | wc -l",
    "grep absent file > rows\necho next",
    "count=$(grep -c absent file)\necho $count",
    "count=$(cat file | grep -c absent)\necho $count",
    "rows=$(grep absent file) || echo none",
    "echo file | xargs grep absent | wc -l",
    "ids=$(pgrep -x no-such-name)\necho ${ids:-none}",
    "diff file /dev/null > changes\ncat changes",
    "for it in a b; do grep $it file; done",
    "crash || echo handled",
    "! crash\necho next",
    "[ -f absent ] && exit 9\necho next",
    "until [ -f made ]; do touch made; done",
    "crash\ncode=$?\necho $code",
    "crash\nif [ $? -ne 3 ]; then exit 9; fi",
    "crash\ncase $? in 3) echo expected ;; *) exit 9 ;; esac",
    "set +e\ncrash | cat\necho $?",
    'log() { [ -n "$VERBOSE" ] && echo "$1"; }\nlog start\necho next',
    'cat file | while read -r row; do [ "$row" = other ] && echo $row; done\necho next',
    "(cd . ; [ -f absent ] && [ -f file ] && echo both)\necho next",
    "number=$(expr 1 - 1)\necho $number",
    ". ./.profile\necho $STAGE",
    "cat <<'END' | tr a-z A-Z\nit's a | b $(crash\nEND\necho next",
    "text=$(cat <<END | tr a-z A-Z\na | b\nEND\n)\necho $text",
    "echo 'a | b' \"c | $(echo 'd | e')\" f\\|g # h | i",
    "echo a |\n  # comment\n  cat \\\n  | cat",
    "set -- a b\nyes | head -n 1\necho $# $1",
    "rm *.tmp 2>/dev/null\nmkdir . 2>/dev/null\necho next",
    "count=$(ls *.csv 2>/dev/null | wc -l)\nlast=$(cat absent 2>/dev/null)\necho $count $last",
    "program=$(which absent)\necho ${program:-none}",
    "sleep 600 &\nkill $!\nwait $! 2>/dev/null\necho next",
    'for it in a b; do\n  got=$(cat $it)\n  [ "$got" = up ] && break\n  echo up > b\ndone',
    "code=$(crash -w '%{http_code}')\nif [ \"$code\" != 200 ]; then echo restart; fi",
    "mv *.csv . 2>/dev/null\necho next",
    'cp absent copy || echo "warning: the copy failed"',
    'cp absent copy || { echo "the copy failed"; cp file copy; }',
    'cp file copy || echo "the copy failed"',
    'crash || echo "the test failed"',
    "for it in absent file; do if cp $it copy; then break; else echo failed; fi; done",
    (
        "git init -q .; git config user.name a; git config user.email a@example.com\n"
        "git commit -q --allow-empty -m one\ngit commit -q -m two >/dev/null\necho next"
    ),
    "crash && echo ready\necho next",
    "for it in absent file; do cp $it copy && break; done\necho next",
    "set +e\ncp absent copy && echo copied\necho next",
    "rows=1\nstep() { local rows=$(echo $rows) none=$(crash); echo $rows; }\nstep",
    "step() { local count=$(grep -c absent file); echo $count; }\nstep",
]
HEALTHY_IN_BASH = [
    "for it in a b; do echo $it > $it & done\n(wait)\nwait\nwait\ncat a b",
    "timeout 0.01 tail -f /dev/null\necho next",
    "count=0\n((count++))\nlet count--\nlet count=0\necho $count",
    "crash | cat\ncodes=(${PIPESTATUS[@]})\necho ${codes[@]}",
    "read -r -d '' text <<END\na\nEND\necho $text",
    "text=$(<file)\necho $text $(<file)",
    "while read -r row; do echo $row; done < <(crash; yes | head -n 2)",
    "[[ a =~ ^(a|b)$ ]] && echo matches",
    "rows=(a # it's | one\n 'b | c')\necho ${#rows[@]} $'d\\' | e' $((1 | 2))",
    "trap 'echo alert' ERR\nyes | head -n 1",
    "top() { yes | head -n 1; }\nexport -f top\nbash -c top",
    "talker |& first",
    "echo a | cat & wait $!",
]


@pytest.fixture
def run(tmp_path):
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o700)
    (tmp_path / "file").write_text("text\n")
    (tmp_path / ".profile").write_text("false\nSTAGE=live\n[ -f absent ] && . ./absent\n")

    def run(code, shell="bash", path="/usr/bin:/bin"):
        (tmp_path / "script").write_text(code)
        program, *arguments = shell.split()
        return subprocess.run(
            [shutil.which(program), *arguments, tmp_path / "script"],
            cwd=tmp_path,
            env={"PATH": f"{tmp_path}:{path}"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )

    return run


def error_of(done):
    lines = [LogLine(it) for it in done.stdout.splitlines()]
    return choose_error(lines + [LogLine(it, is_stderr=True) for it in done.stderr.splitlines()])


SHELLS = pytest.mark.parametrize(
    "shell", [it for it in ("bash", "dash", "busybox sh") if shutil.which(it.split()[0])]
)
"""The /bin/sh of common images, and bash."""


@SHELLS
@pytest.mark.parametrize("script", FAILING)
def test_a_script_stops_at_its_first_failed_command(run, tmp_path, shell, script):
    code, line = FAILING[script]
    if shell == "busybox sh" and "$(crash;" in script:
        code = 0  # its option -e does not reach into a substitution
    done = run(strict_script(script, is_bash=shell == "bash"), shell)
    assert done.returncode == code
    assert (tmp_path / "after").exists() == (code == 0)
    if shell != "busybox sh":  # it does not know the line
        assert error_of(done).startswith(f"line {line}: ")


@SHELLS
@pytest.mark.parametrize("script", HEALTHY)
def test_a_healthy_script_succeeds_and_prints_the_same(run, shell, script):
    before = run(script, shell)
    after = run(strict_script(script, is_bash=shell == "bash"), shell)
    assert (after.returncode, after.stdout, after.stderr) == (0, before.stdout, before.stderr)


@pytest.mark.parametrize("script", HEALTHY_IN_BASH)
def test_so_does_one_with_the_syntax_of_bash(run, script):
    before = run(script)
    after = run(strict_script(script, is_bash=True))
    assert (after.returncode, after.stdout, after.stderr) == (0, before.stdout, before.stderr)


@pytest.mark.parametrize(
    "script", ["crash | cat || exit 7", "if ! crash | cat > dump; then exit 7; fi"]
)
def test_a_script_that_tests_a_pipe_sees_its_failure(run, script):
    assert run(strict_script(script, is_bash=True)).returncode == 7


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("used=5\n[ $used -gt 90 ] && { echo full; exit 4; }", 0),
        ("used=95\n[ $used -gt 90 ] && { echo full; exit 4; }", 4),
        ('used=5\n[ $used -gt 90 ] && echo "WARNING: $used%"', 0),
        ('count=5\n[ $count = 0 ] && echo "no errors"', 1),
        ("touch dump\n[ -s dump ] && echo verified", 1),
    ],
)
def test_a_last_condition_is_the_result_unless_it_leads_to_an_alarm(run, script, code):
    assert run(strict_script(script, is_bash=True)).returncode == code


@SHELLS
@pytest.mark.parametrize(
    "script",
    [
        'for it in absent file; do cp $it copy || echo "$it failed: $?"; done\necho next # last',
        'if cp absent copy; then echo OK; else echo "$(date +%Y) FAILED"; fi\necho next\n',
        "if ! cp absent copy | cat; then echo error; fi",
    ],
)
def test_a_script_that_only_announces_a_failed_copy_goes_on_and_fails(run, shell, script):
    done = run(strict_script(script, is_bash=shell == "bash"), shell)
    assert done.returncode == 1
    assert done.stdout == run(script, "bash -o pipefail").stdout


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("echo start\ncrash\necho end", "line 2: cannot connect"),
        ("echo start\nfalse\necho end", "line 2: a command exited with code 1"),
        ("true\nabsent | cat", "line 2: absent: command not found"),
        ("crash", "cannot connect"),
    ],
)
def test_the_error_has_the_line_and_the_cause(run, script, error):
    assert error_of(run(strict_script(script, is_bash=True))) == error


@pytest.mark.skipif(not shutil.which("dash"), reason="needs dash")
def test_an_image_with_only_dash_stops_at_a_failed_command(run, tmp_path):
    script = strict_script("echo a | first\ncrash\necho after", is_bash=False)
    done = run(script, "dash", path="/absent")
    assert (done.returncode, done.stdout, done.stderr) == (3, "a\n", "cannot connect\n")


def test_a_loop_gets_no_code_of_its_own():
    loop = "for ((i = 0; i < 9; i++)); do\n  sum=$((sum + i))\n  work $i\ndone\n"
    assert strict_script(loop, is_bash=True).endswith(f"; {loop}")


def test_code_after_an_unclear_statement_runs_as_it_is(run):
    done = run(strict_script("yes | head -n 1\nexit 0\n)\x01 'payload | x", is_bash=True))
    assert (done.returncode, done.stdout) == (0, "y\n")


@pytest.mark.parametrize("text", ["(" * 9000, '"$(' * 9000, "${" * 9000, "f()" * 9000, "a <<b\n"])
def test_a_malformed_script_is_left_to_the_shell(text):
    assert strict_script(text, is_bash=True).endswith(text)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        *((it, False) for it in ("", "# nothing", "work --all > log\n", "cd /srv && work")),
        *((it, True) for it in ("a; b", "a\nb", "a | b", "a && b | c", "(a)", "x=$(a)", "a '")),
    ],
)
def test_only_some_scripts_can_change_their_meaning(script, expected):
    assert can_stop_early(script) == expected

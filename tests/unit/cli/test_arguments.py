"""What is wrong with the arguments is told with exit status 2, before any node is asked."""

import argparse
import subprocess
import sys
from pathlib import Path

import pytest

from croncord import __version__
from croncord.__main__ import NOUNS, main
from croncord.cli import parser
from croncord.cli.main import noun_parser
from tests.support.command_lines import commands_in, is_refused

CREATE = ["job", "create", "a", "--script", "-"]

WRONG = [
    ([], "commands:"),
    (["jbo", "list"], "Did you mean `croncord job list`?"),
    (["job", "pause", "a", "--for", "400d"], "--for: '400d' is not between 1 second and 366 days"),
    (["frobnicate"], "Run `croncord --help` to list the commands"),
    (["--nope"], "unrecognized arguments: --nope"),
    (["job"], "`croncord job` needs a command"),
    (["job", "lst"], "Did you mean `croncord job list`?"),
    (["job", "list", "--jsn"], "Did you mean `croncord job list --json`?"),
    (["job", "delete", "a", "--prune"], "Run `croncord job delete --help-all`"),
    (["job", "list", "--js"], "unrecognized arguments: --js"),
    (["job", "list", "--limit", "0"], "'0' is not a positive integer"),
    (["job", "list", "--limit", "many"], "'many' is not a positive integer"),
    (["job", "show"], "required: NAME"),
    (["--url", "http://127.0.0.1:9", "job", "show", "K\udcf6ln"], "'K\\udcf6ln' is not UTF-8"),
    (["job", "create", "a"], "--command or --script is required"),
    (["job", "create", "--script", "x"], "required: NAME"),
    ([*CREATE, "--env", "NOVALUE"], "'NOVALUE' is not in KEY=VALUE format"),
    ([*CREATE, "--label", "=x"], "'=x' is not in KEY=VALUE format"),
    (
        [*CREATE, "--timeout", "soon"],
        "'soon' is not a valid duration (examples: 90s, 5 min, 1h30m)",
    ),
    ([*CREATE, "--timeout", "-5"], "'-5' is not a valid duration"),
    ([*CREATE, "--overlap", "skp"], "--script - --overlap skip`?"),
    ([*CREATE, "--dst", "never"], "invalid choice: 'never'"),
    ([*CREATE, "--start-at", "tomorrow"], "is not a time such as 2027-01-01 or"),
    (["job", "apply"], "required: -f/--file"),
    (["job", "apply", "-f", "/nowhere.toml"], "'/nowhere.toml' does not exist"),
    (["job", "run", "a", "--env", "X"], "'X' is not in KEY=VALUE format"),
    (["run", "list", "--state", "faild"], "Did you mean `croncord run list --state failed`?"),
    (["run", "list", "--since", "soon"], "is not a time"),
    (["run", "kill", "r", "--grace", "x"], "is not a valid duration"),
    (["run", "logs"], "required: RUN"),
    (["run", "logs", "r", "--tail", "-1"], "'-1' is not a non-negative integer"),
    (["node", "list", "--yse"], "unrecognized arguments: --yse"),
    (["node", "drain"], "specify either a node name or --label"),
    (["token", "create", "a", "--role", "root"], "invalid choice: 'root'"),
    (["user", "add"], "required: NAME"),
    (["import", "cron"], "hint: Specify a FILE"),
    (["import", "cron", "/nowhere"], "/nowhere does not exist"),
    (["schedule", "preview"], "required: EXPR"),
]


@pytest.mark.parametrize(
    ("arguments", "said"), WRONG, ids=lambda v: " ".join(v) if isinstance(v, list) else ""
)
def test_wrong_arguments_end_with_status_2_and_say_why(arguments, said, capsys):
    try:
        status = main(arguments)
    except SystemExit as end:
        status = end.code
    assert status == 2
    captured = capsys.readouterr()
    assert said in captured.err
    assert captured.out == ""


ASKS_NO_NODE = (
    ["join"],
    ["service"],
    ["completion"],
    ["cluster", "init"],
    ["schedule", "preview"],
    ["cluster", "recover"],
    ["cluster", "rejoin"],
    ["cluster", "shrink"],
    ["cluster", "restore"],
)


def commands():
    """Every command of the tree: its words, and its parser."""
    for noun in NOUNS:
        if noun in ("serve", "demo"):
            continue
        yield from below([noun], noun_parser(NOUNS[noun]))


def below(words, tree):
    (nouns,) = (a for a in tree._actions if isinstance(a, argparse._SubParsersAction))
    found = nouns.choices[words[-1]]
    deeper = [a for a in found._actions if isinstance(a, argparse._SubParsersAction)]
    if not deeper:
        yield words, found
    for action in deeper:
        for verb, command in action.choices.items():
            if command.prog.endswith(f" {verb}"):  # test_aliases.py covers the hidden aliases
                yield from below([*words, verb], found)


@pytest.mark.parametrize(
    ("words", "command"), list(commands()), ids=lambda v: " ".join(v) if isinstance(v, list) else ""
)
def test_every_command_has_help_with_an_example_of_itself_that_is_right(
    words, command, monkeypatch
):
    monkeypatch.setattr(Path, "exists", lambda _path: True)  # the files that examples name
    text = command.format_help()
    examples = [words for line in command.epilog.splitlines() for words in commands_in(line)]
    assert [example for example in examples if is_refused(example)] == []
    assert f"croncord {' '.join(words)}" in command.epilog
    assert command.description
    assert "None" not in text
    assert "--url" in text or words in ASKS_NO_NODE


@pytest.mark.parametrize(
    "arguments", [["--url", "U", "job", "list"], ["job", "list", "--url", "U"]]
)
def test_the_connection_may_be_named_before_the_noun_or_after_the_verb(arguments, capsys):
    assert main(arguments) == 2
    assert "'U' is not a valid node URL" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90", 90), ("90s", 90), ("5m", 300), ("1h30m", 5400), ("2d", 172800), ("1w1d", 691200)],
)
def test_durations_accept_the_usual_spellings(text, seconds):
    assert parser.duration(text) == seconds


def croncord(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "croncord", *arguments], capture_output=True, text=True, check=False
    )


def test_the_program_prints_its_version():
    assert croncord("--version").stdout == f"croncord {__version__}\n"


@pytest.mark.heavy
def test_a_commands_help_is_on_standard_output():
    shown = croncord("job", "create", "--help")
    assert (shown.returncode, shown.stderr) == (0, "")
    assert "croncord job create backup --schedule" in shown.stdout


@pytest.mark.full
@pytest.mark.heavy
def test_from_windows_every_command_that_asks_a_node_works():
    code = """if True:
        import importlib, sys
        for name in ("fcntl", "grp", "pwd", "resource", "syslog", "termios"):
            sys.modules[name] = None
        from croncord.__main__ import NOUNS, main
        for noun in NOUNS.values():
            importlib.import_module(noun.module)
        print(*NOUNS, main(["serve"]))
    """
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.stdout.split() == [
        *(it for it in NOUNS if it not in ("join", "service", "serve", "demo")),
        "2",
    ]
    assert "nodes run on Linux" in done.stderr


def test_a_32_bit_system_starts_no_node(monkeypatch, capsys):
    monkeypatch.setattr(sys, "maxsize", 2**31 - 1)
    assert main(["serve"]) == 2
    assert "nodes need a 64-bit system" in capsys.readouterr().err

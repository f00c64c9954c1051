"""Hints for unknown commands and options."""

import random
import re
import shlex
from functools import cache
from pathlib import Path

import pytest

from croncord.__main__ import NOUNS, main
from croncord.cli import guesses, hints
from croncord.cli.command_tree import command_of, verbs_of
from croncord.cli.main import noun_parser, root_parser
from tests.support.command_lines import commands_in, is_refused

parser_of = cache(lambda noun: noun_parser(NOUNS[noun]))


def output(capsys, line, status):
    with pytest.raises(SystemExit) as end:
        main(shlex.split(line))
    assert end.value.code == status
    return "".join(capsys.readouterr())


RUN = "06hf6gdnc1bm4iirkpoegh4g"
EXACT = {
    "job run hello": ["run hello", "run start hello", "start hello", "job hello run"],
    "job run export": ["run export"],
    "job kill hello": ["kill hello", "job stop hello", "jobs stop hello", "stop job hello"],
    "job resume hello": ["job unpause hello", "enable hello"],
    "job restore hello": ["job undelete hello", "restore hello"],
    "job show hello": ["job status hello", "status hello", "describe job hello"],
    "job list": ["job", "job status", "get jobs", "crontab -l", "jbo list", "job lst"],
    "job list --json": ["job --json list", "job list -o json"],
    "job list --state failed": ["job list --failed"],
    "job logs a --tail 5": ["job logs a -n 5", "log a --lines=5"],
    "job mute backup --for 2h": ["snooze backup 2h", "mute backup --duration 2h"],
    "job edit a --name b": ["job rename a b"],
    "job edit a --schedule '0 3 * * *'": ["job schedule a '0 3 * * *'"],
    "job create a --schedule '0 3 * * *' --command 'echo hi'": [
        "add a '0 3 * * *' 'echo hi'",
        "job create a --schedule '0 3 * * *' -- echo hi",
        "create job --name a --when '0 3 * * *' --cmd 'echo hi'",
    ],
    "job create a --schedule '@every 5m'": ["job create a --every 5m"],
    "job create a --memory-bytes 512M": ["job create a --memory 512M"],
    "job create a --working-directory /srv": ["job create a --cwd=/srv"],
    "job create a --grace 3": ["job create a --kill-grace-seconds 3"],
    "run list --job backup": ["runs backup", "run list backup"],
    "run list --state succeeded": ["run list --status success"],
    f"run rerun {RUN}": [f"rerun {RUN}", f"job rerun {RUN}"],
    f"run show {RUN}": [f"run {RUN}"],
    "problem rerun backup": ["rerun backup", "job retry backup"],
    "problem acknowledge backup": ["ack backup", "job acknowledge backup"],
    "problem list": ["alerts", "errors"],
    "status": ["health", "ps", "stauts"],
    "node list": ["hosts", "node ls", "cluster nodes", "get nodes"],
    "cluster join-token --name web2": ["node add web2"],
    "cluster restore /srv/a.backup": ["restore /srv/a.backup", "backup restore /srv/a.backup"],
    "notification channels": ["channels", "channel list"],
    "notification set-channel ops slack": ["channel add ops slack", "channel add slack ops"],
    "import cron /etc/crontab": ["import /etc/crontab", "import crontab /etc/crontab"],
    "schedule preview '0 3 * * *'": ["next '0 3 * * *'", "schedule '0 3 * * *'"],
    "token revoke ci": ["token delete ci"],
    "--version": ["version", "-V"],
    "--url http://n2:8470 job kill a": ["--url http://n2:8470 kill a"],
}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("guess", "command"), [(it, command) for command, lines in EXACT.items() for it in lines]
)
def test_a_near_miss_prints_the_whole_command(capsys, guess, command):
    assert suggestion(output(capsys, guess, 2)) == f"croncord {command}"


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("kill", "Example: croncord job kill backup"),
        ("import crontab", "Example: croncord import cron --all"),
        ("add '*/5 * * * *' 'echo hi'", "Example: croncord job create backup"),
        ("stop", "`systemctl stop croncord`"),
        ("backup list", "`croncord doctor`"),
        ("nodes n1", "`croncord node show n1`"),
        ("job edit a --exit-codes nothing=1", "`--exit-codes-nothing`"),
        ("job create a --schedule 0 3 a.txt b.txt", "Put the schedule in quotes"),
        ("job create a --schedule @every 5m", "Put the schedule in quotes"),
        ("schedule preview 0 3 a.txt", "Put the schedule in quotes"),
        ("job create a --command ls -la", "value of `--command`"),
        ("secret set NAME hunter2", "`croncord secret set --help`"),
        ("run list --trigger failed", "`croncord run list --help`"),
        ("job run a --no-wait 5", "`croncord job run --help-all`"),
        ("job list --one", "`croncord job list --help-all`"),
        ("node remove n1 --yes", "`croncord node remove --help-all`"),
    ],
)
def test_without_an_exact_command_the_hint_leads_to_the_fix(capsys, line, hint):
    printed = output(capsys, line, 2).partition("hint:")[2]
    assert hint in printed
    assert "Did you mean" not in printed


def test_an_unknown_option_is_named_although_its_value_looks_like_a_file(capsys):
    printed = output(capsys, "job try --node n2 --command id", 2)
    assert printed.startswith("error: unrecognized arguments: --node\n")


@pytest.mark.parametrize("line", ["--token s3 kill a", "kill a --token s3", "kill a --token=s3"])
def test_a_hint_does_not_repeat_the_token(capsys, line):
    printed = output(capsys, line, 2)
    assert "TOKEN" in printed
    assert "s3" not in printed


@pytest.mark.heavy
def test_a_value_that_is_taken_for_a_second_job_gets_its_option(croncord, node):
    node.do(node.backend.job("backup"))
    status, _, err = croncord("job", "pause", "backup", "2h")
    assert (status, suggestion(err)) == (5, "croncord job pause backup --for 2h")
    assert not node.job("backup").paused


@pytest.mark.heavy
def test_list_with_a_noun_still_searches_but_names_the_other_command(croncord, node):
    node.do(node.backend.job("drain-nodes"))
    status, out, err = croncord("list", "nodes")
    assert (status, suggestion(err)) == (0, "croncord node list")
    assert "drain-nodes" in out
    assert croncord("list", "drain")[2] == ""


@pytest.mark.heavy
def test_the_tables_of_guesses_name_only_what_exists():
    commands = [it for noun in NOUNS for _, it in examples(noun)]
    options = {name for it in [*commands, root_parser(NOUNS)] for name in options_of(it)}
    assert {*guesses.NOUNS} <= {*NOUNS}
    assert {f"--{it}" for it in guesses.OPTIONS} <= options
    for meant in guesses.PHRASES:
        words = meant.split()
        command = command_of(parser_of(words[0]), words)
        assert command.get_default("handler"), meant
    for advice in guesses.ADVICE.values():
        for code in re.findall("`(.+?)`", advice):
            assert not any(map(is_refused, commands_in(code.replace("job.toml", __file__)))), code


def examples(noun):
    """Yield a correct command line of each command, with the command's parser."""
    top = verbs_of(parser_of(noun))[noun]
    for command in dict.fromkeys([*verbs_of(top).values()] or [top]):
        prog = command.prog.split()[1:]
        lines = (it for line in (command.epilog or "").splitlines() for it in commands_in(line))
        if words := next((it for it in lines if it[: len(prog)] == prog), None):
            yield words, command


def options_of(command):
    return [name for it in command._actions for name in it.option_strings if name[:2] == "--"]


def suggestion(hint):
    found = re.search(r"Did you mean `(.*?)`", hint)
    return found and found[1]


def typo(word):
    return word + word[-1]


@pytest.mark.heavy
@pytest.mark.parametrize("noun", NOUNS)
def test_a_misspelled_option_is_corrected_and_any_suggestion_is_accepted(noun, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)  # the files that examples name
    parser, rng = parser_of(noun), random.Random(1)
    foreign = sorted({it for name in NOUNS for _, cmd in examples(name) for it in options_of(cmd)})
    foreign += sorted({f"--{it}" for row in guesses.OPTIONS.values() for it in row.split()})
    for words, command in examples(noun):
        own = options_of(command)
        suggested = 0
        for option in sorted({*map(typo, own), *rng.sample(foreign, 30)} - {*own}):
            for value in ([], ["5"]):
                hint = hints.argument_hint(parser, [*words, option, *value], "croncord")
                if line := suggestion(hint):
                    suggested += 1
                    parser.parse_args(shlex.split(line)[1:])
        assert suggested or own == ["--help", "--help-all"], words


@pytest.mark.heavy
@pytest.mark.parametrize("noun", NOUNS)
def test_a_misspelled_command_is_corrected_and_any_suggestion_is_accepted(noun, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)
    commands = hints.Commands(NOUNS, parser_of)
    verbs = verbs_of(verbs_of(parser_of(noun))[noun])
    for (_, verb, *rest), _ in examples(noun) if verbs else ():
        assert f"croncord {noun} {verb}" in commands.hint([noun, typo(verb), *rest], "croncord")
        for word in set(guesses.VERBS.get(verb, "").split()) - {*verbs}:
            if line := suggestion(commands.hint([noun, word, *rest], "croncord")):
                assert not is_refused(shlex.split(line)[1:])

"""Hints for unknown commands and options, and the order of the help."""

import random
import re
import shlex
from functools import cache
from pathlib import Path

import pytest

from croncord.__main__ import NOUNS, main
from croncord.cli import hints
from croncord.cli.main import noun_parser
from croncord.domain.jobs.field_groups import GROUPS
from tests.support.command_lines import commands_in

parser_of = cache(lambda noun: noun_parser(NOUNS[noun]))


def output(capsys, line, status):
    with pytest.raises(SystemExit) as end:
        main(shlex.split(line))
    assert end.value.code == status
    return "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("run hello", "`croncord job run hello`"),
        ("run start hello", "`croncord job run`"),
        ("run history hello", "`croncord job history`"),
        ("job rerun hello", "`croncord run rerun`"),
        ("job stop hello", "`kill`"),
        ("job unpause hello", "`resume`"),
        ("job undelete hello", "`restore`"),
        ("job status hello", "`show`"),
        ("job status", "`list`"),
        ("token delete ci", "`revoke`"),
        ("kill hello", "`croncord job kill`"),
        ("add a '*/5 * * * *' 'echo hi'", "`croncord job create --help`"),
        ("job edit a --exit-codes nothing=1", "`--exit-codes-nothing`"),
        ("ack backup", "`croncord problem ack NAME`"),
        ("job acknowledge backup", "`croncord problem ack NAME`"),
        ("snooze backup 2h", "`croncord job mute NAME --for 2h`"),
        ("notification silence", "`croncord job mute NAME --for 2h`"),
        ("job create a --memory 512M", "`--memory-bytes`"),
        ("job create a --cwd=/srv", "`--working-directory`"),
        ("job create a --retry 3", "`--retries`"),
        ("job create a --kill-grace-seconds 3", "`--grace`"),
        ("job create --name a --command true", "without `--name`"),
        ("job create a --schedule 0 3 a.txt b.txt", "Put the schedule in quotes"),
        ("job create a --schedule @every 5m", "Put the schedule in quotes"),
        ("schedule preview 0 3 a.txt", "Put the schedule in quotes"),
        ("job create a --command ls -la", "value of `--command`"),
        ("job create a --schedule '0 3 * * *' backup.sh", "Example: croncord job create"),
        ("job --json list", "Put `--json` after `croncord job list`"),
        ("job logs a -n 5", "`--tail`"),
        ("run list --status failed", "`--state`"),
        ("run list --state success", "`succeeded`"),
        ("run list --trigger failed", "`croncord run list --help`"),
        ("job run a --no-wait 5", "`croncord job run --help`"),
        ("job list --one", "`croncord job list --help`"),
        ("node remove n1 --yes", "`croncord node remove --help`"),
    ],
)
def test_hint_leads_to_the_fix(capsys, line, hint):
    assert hint in output(capsys, line, 2).partition("hint:")[2]


def examples(noun):
    """Yield a correct command line of each command, with the command's parser."""
    top = hints.verbs_of(parser_of(noun))[noun]
    for command in dict.fromkeys([*hints.verbs_of(top).values()] or [top]):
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


def guesses(table):
    return sorted({word for words in table.values() for word in words.split()})


@pytest.mark.heavy
@pytest.mark.parametrize("noun", NOUNS)
def test_a_suggested_option_is_accepted(noun, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)  # the files that examples name
    parser, rng = parser_of(noun), random.Random(1)
    foreign = sorted({it for name in NOUNS for _, cmd in examples(name) for it in options_of(cmd)})
    foreign += [f"--{it}" for it in guesses(hints._OPTIONS)]
    for words, command in examples(noun):
        own = options_of(command)
        suggested = 0
        for option in sorted({*map(typo, own), *rng.sample(foreign, 30)} - {*own}):
            for value in ([], ["5"]):
                line = [*words, option, *value]
                if name := suggestion(hints.leftover_hint(parser, line, [option, *value])):
                    suggested += 1
                    assert name in own, line
                    if name != "--help":
                        parser.parse_args([*words, name, *value])
        assert suggested, words


@pytest.mark.heavy
@pytest.mark.parametrize("noun", NOUNS)
def test_a_suggested_command_is_accepted(noun, monkeypatch):
    monkeypatch.setattr(Path, "exists", lambda _path: True)
    verbs = hints.verbs_of(hints.verbs_of(parser_of(noun))[noun])
    for (_, verb, *rest), _ in examples(noun) if verbs else ():
        assert suggestion(hints.verb_hint([noun, typo(verb), *rest], parser_of)) == verb
        for word in set(hints._WORDS.get(verb, "").split()) - {*verbs}:
            name = suggestion(hints.verb_hint([noun, word, *rest], parser_of))
            parser_of(noun).parse_args([noun, name, *rest])


@pytest.mark.parametrize("verb", ["create", "edit"])
def test_help_shows_ten_common_options_first_and_groups_the_others(capsys, verb):
    text = output(capsys, f"job {verb} --help", 0)
    assert re.findall(r"^  (--[\w-]+)", text, re.MULTILINE)[:10] == [
        *("--command", "--script", "--schedule", "--tz", "--timeout"),
        *("--retries", "--env", "--user", "--node", "--tag"),
    ]
    titles = re.findall(r"^(\w.*):$", text, re.MULTILINE)
    sections = [it.title.lower() for group in GROUPS for it in group.sections][1:]
    assert [it for it in titles if it in sections] == sections
    assert titles[-2:] == ["connection", "examples"]
    assert "--volume" not in text.partition("common options:")[0]


@pytest.mark.parametrize(
    ("line", "basic", "other"),
    [("help", "job", "webhook"), ("help job", "kill", "backfill"), ("run -h", "logs", "approve")],
)
def test_help_shows_the_basic_commands_first(capsys, line, basic, other):
    first, _, rest = output(capsys, line, 0).partition("basic commands:")[2].partition("\n\n")
    assert f"\n  {basic} " in first
    assert f"\n  {other} " in rest

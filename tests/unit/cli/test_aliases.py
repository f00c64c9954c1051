"""Aliases work like their commands, and help and hints do not show them."""

import argparse
import re

import pytest

from croncord.__main__ import NOUNS, main
from croncord.cli.main import noun_parser

ALIASED = [
    ("job add", "job create", "a --command true"),
    ("job get", "job show", "a"),
    ("job log", "job logs", "a -f"),
    ("job ls", "job list", "--tag prod"),
    ("job rm", "job delete", "a --kill"),
    ("job runs", "job history", "a"),
    ("job update", "job edit", "a --timeout 1h"),
    ("run ls", "run list", "--job a"),
    ("run log", "run logs", "r1 -f --tail 5 --attempt 2 --stream stderr"),
]
ALIASES = {"ack", "unack", "snooze", "add", "get", "log", "ls", "rm", "runs", "update"}


def printed(capsys, command):
    """Return the exit status and all output of a command that ends in the argument parser."""
    with pytest.raises(SystemExit) as end:
        main(command.split())
    captured = capsys.readouterr()
    return end.value.code, captured.out + captured.err


@pytest.mark.parametrize(("alias", "command", "arguments"), ALIASED)
def test_an_alias_has_the_same_handler_options_and_help(alias, command, arguments, capsys):
    parser = noun_parser(NOUNS[command.split()[0]])
    by_alias, by_command = (
        vars(parser.parse_args(f"{it} {arguments}".split())) for it in (alias, command)
    )
    names = {"noun": None, "verb": None}
    assert by_alias | names == by_command | names
    status, text = printed(capsys, f"{alias} --help")
    assert (status, text) == printed(capsys, f"{command} --help")
    assert status == 0
    assert text.startswith(f"usage: croncord {command} ")


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("", {"webhook"}),
        ("webhook", {"create", "list", "revoke"}),
        ("run", {"artifacts", "workflow", "logs", "reject"}),
    ],
)
def test_help_lists_no_aliases(command, names, capsys):
    commands = printed(capsys, f"{command} --help")[1].partition("commands:")[2]
    listed = set(re.findall(r"^ {2,4}([a-z-]+)", commands, re.MULTILINE))
    assert listed >= names
    assert not listed & ALIASES


@pytest.mark.parametrize(
    ("typo", "suggested"),
    [
        ("webhok", "webhook"),
        ("run artefacts", "artifacts"),
        ("run lgo", "logs"),
    ],
)
def test_the_error_for_a_typo_shows_no_alias(typo, suggested, capsys):
    status, text = printed(capsys, typo)
    assert status == 2
    assert re.search(rf"`croncord (run |webhook )?{suggested}\b", text.partition("hint:")[2])
    assert not set(re.findall(r"\w+", text)) & ALIASES


@pytest.mark.parametrize(
    ("removed", "current"),
    [
        ("crontab import /etc/crontab --paused", "import cron /etc/crontab --paused"),
        ("address list deploy", "webhook list deploy"),
        ("address withdraw deploy ci", "webhook revoke deploy ci"),
        ("webhook withdraw deploy ci", "webhook revoke deploy ci"),
        ("run files r1", "run artifacts r1"),
        ("run flow r1", "run workflow r1"),
        ("run refuse r1", "run reject r1"),
        ("notification settings --no-quorum", "notification settings --no-quorum-alarm"),
        ("notification settings --no-no-quorum", "notification settings --no-quorum-alarm"),
    ],
)
def test_a_removed_name_gets_a_hint_with_the_current_one(removed, current, capsys):
    status, text = printed(capsys, removed)
    assert status == 2
    assert f"`croncord {current}`" in text.partition("hint:")[2]


def names_in(parser):
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, command in action.choices.items():
                yield name
                yield from names_in(command)


def test_only_aliases_are_dropped_for_the_man_page_and_completion():
    dropped = set()
    for noun in NOUNS.values():
        parser = noun_parser(noun)
        dropped_here = set(names_in(parser))
        parser.drop_aliases()
        dropped |= dropped_here - set(names_in(parser))
    assert dropped == ALIASES

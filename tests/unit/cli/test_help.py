"""`--help` is short and begins with the common task. `--help-all` has the rest."""

import re

import pytest

from croncord.__main__ import NOUNS, main
from croncord.cli.command_tree import options_of, verbs_of
from croncord.cli.main import root_parser, whole_parser
from croncord.domain.jobs.field_groups import GROUPS


@pytest.fixture(autouse=True)
def _terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")


def printed(capsys, line):
    with pytest.raises(SystemExit) as end:
        main(line.split())
    assert end.value.code == 0
    return capsys.readouterr().out


def options_in(text):
    return re.findall(r"^  (?:-\w(?: \S+)?, )?(--[\w-]+)", text, re.MULTILINE)


def commands_below(parser):
    for it in verbs_of(parser).values():
        yield it
        yield from commands_below(it)


def test_every_help_fits_two_screens_and_names_what_it_leaves_out():
    for command in [root_parser(NOUNS), *commands_below(whole_parser(NOUNS))]:
        short, full = command.format_short_help(), command.format_help()
        assert len(short.splitlines()) <= 60, command.prog
        assert len(options_in(short)) <= 13, command.prog
        is_shortened = {*options_in(full)} - {"--help"} != {*options_in(short)}
        assert (f"`{command.prog} --help-all`" in short) == is_shortened, command.prog
        documented = [name for name, it in options_of(command).items() if it.help != "==SUPPRESS=="]
        assert [it for it in documented if it not in full] == [], command.prog


def test_the_first_commands_are_those_that_most_people_need(capsys):
    commands = re.findall(r"^  ([a-z-]+)  ", printed(capsys, "--help"), re.MULTILINE)
    assert commands[:4] == ["serve", "status", "job", "problem"]
    assert {*NOUNS} <= {*commands}


@pytest.mark.parametrize("verb", ["create", "edit"])
def test_help_shows_the_common_options_and_help_all_groups_the_others(capsys, verb):
    common = options_in(printed(capsys, f"job {verb} --help"))
    assert common[:10] == [
        *("--command", "--script", "--schedule", "--tz", "--timeout"),
        *("--retries", "--env", "--user", "--node", "--tag"),
    ]
    text = printed(capsys, f"job {verb} --help-all")
    assert options_in(text)[: len(common)] == common
    titles = re.findall(r"^(\w.*):$", text, re.MULTILINE)
    sections = [it.title.lower() for group in GROUPS for it in group.sections][1:]
    assert [it for it in titles if it in sections] == sections
    assert titles[-2:] == ["connection", "examples"]


@pytest.mark.parametrize(
    ("line", "basic", "other"),
    [("help", "job", "webhook"), ("help job", "kill", "backfill"), ("run -h", "logs", "approve")],
)
def test_help_shows_the_basic_commands_first(capsys, line, basic, other):
    first, _, rest = printed(capsys, line).partition("basic commands:")[2].partition("\n\n")
    assert f"\n  {basic} " in first
    assert f"\n  {other} " in rest


def test_help_has_the_option_that_the_released_ansible_role_looks_for(capsys):
    assert "--keep-retargeted" in printed(capsys, "discover release --local --yes --help")

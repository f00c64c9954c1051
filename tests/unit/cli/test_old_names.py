"""Renamed commands keep working under their old names, which help and hints do not show."""

import argparse
import json
import re

import pytest

from croncord.__main__ import NOUNS, main
from croncord.cli.main import noun_parser
from croncord.protocol.ports import LogKey
from tests.support.backend.artifacts import leave

RENAMED = [
    ("address create", "webhook create", "deploy ci --report --json"),
    ("address list", "webhook list", "deploy --json"),
    ("address withdraw", "webhook revoke", "deploy ci"),
    ("job add", "job create", "a --command true"),
    ("job get", "job show", "a"),
    ("job log", "job logs", "a -f"),
    ("job ls", "job list", "--tag prod"),
    ("job rm", "job delete", "a --kill"),
    ("job runs", "job history", "a"),
    ("job update", "job edit", "a --timeout 1h"),
    ("run ls", "run list", "--job a"),
    ("run files", "run artifacts", "r1 report.csv --to out --attempt 2 --json"),
    ("run flow", "run workflow", "r1 --json"),
    ("run log", "run logs", "r1 -f --tail 5 --attempt 2 --stream stderr"),
    ("run refuse", "run reject", "r1 --note no --json"),
]
OLD_NAMES = {"address", "withdraw", "files", "flow", "log", "refuse"}
ALIASES = {"ack", "unack", "snooze", "add", "get", "ls", "rm", "runs", "update"}


def printed(capsys, command):
    """Return the exit status and all output of a command that ends in the argument parser."""
    with pytest.raises(SystemExit) as end:
        main(command.split())
    captured = capsys.readouterr()
    return end.value.code, captured.out + captured.err


@pytest.mark.parametrize(("old", "new", "arguments"), RENAMED)
def test_an_old_name_has_the_same_handler_options_and_help(old, new, arguments, capsys):
    parser = noun_parser(NOUNS[new.split()[0]])
    by_old, by_new = (vars(parser.parse_args(f"{it} {arguments}".split())) for it in (old, new))
    names = {"noun": None, "verb": None}
    assert by_old | names == by_new | names
    status, text = printed(capsys, f"{old} --help")
    assert (status, text) == printed(capsys, f"{new} --help")
    assert status == 0
    assert text.startswith(f"usage: croncord {new} ")


def test_crontab_import_is_import_cron():
    def parsed(line):
        found = vars(noun_parser(NOUNS[line.split()[0]]).parse_args(line.split()))
        return found | {"noun": None, "verb": None}

    assert parsed("crontab import a --paused") == parsed("import cron a --paused")


def test_the_old_run_commands_print_the_same(croncord, node):
    async def play():
        backend = node.backend
        await backend.job("backup")
        run = (await backend.run()).id
        await backend.launch(run)
        await backend.finish(
            run, files=await leave(backend.logs, LogKey(run, 1), {"a.csv": b"a\n"})
        )
        return run

    run = node.do(play())
    for old, new in (("files", "artifacts"), ("flow", "workflow"), ("log", "logs")):
        result = croncord("run", old, run)
        assert result == croncord("run", new, run)
        assert result[0] == 0


def test_run_refuse_rejects_a_run(croncord, node):
    node.do(node.backend.job("load", approver="operator"))
    run = node.do(node.backend.run("load")).id
    assert croncord("run", "refuse", run) == (0, f"Run {run} of load was rejected.\n", "")
    assert not node.state.open_runs


def test_the_old_command_name_address_manages_the_same_webhooks(croncord, node):
    node.do(node.backend.job("deploy"))
    assert croncord("address", "create", "deploy", "ci")[0] == 0
    listed = croncord("address", "list", "deploy", "--json")
    assert listed == croncord("webhook", "list", "deploy", "--json")
    assert [it["name"] for it in json.loads(listed[1])["items"]] == ["ci"]
    assert croncord("address", "withdraw", "deploy", "ci") == (0, "Revoked ci.\n", "")
    assert json.loads(croncord("webhook", "list", "deploy", "--json")[1])["items"] == []


@pytest.mark.parametrize(
    ("command", "new_names"),
    [
        ("", {"webhook"}),
        ("webhook", {"create", "list", "revoke"}),
        ("run", {"artifacts", "workflow", "logs", "reject"}),
    ],
)
def test_help_lists_only_the_new_names(command, new_names, capsys):
    commands = printed(capsys, f"{command} --help")[1].partition("commands:")[2]
    listed = set(re.findall(r"^ {2,4}([a-z-]+)", commands, re.MULTILINE))
    assert listed >= new_names
    assert not listed & OLD_NAMES


@pytest.mark.parametrize(
    ("typo", "suggested"),
    [
        ("webhok", "webhook"),
        ("adress", "webhook"),
        ("webhook withdrw", "revoke"),
        ("run artefacts", "artifacts"),
        ("run file", "artifacts"),
        ("run lgo", "logs"),
        ("run refuze", "reject"),
    ],
)
def test_the_error_for_a_typo_shows_only_new_names(typo, suggested, capsys):
    status, text = printed(capsys, typo)
    assert status == 2
    assert re.search(rf"`croncord (run |webhook )?{suggested}\b", text.partition("hint:")[2])
    assert not set(re.findall(r"\w+", text)) & OLD_NAMES


def names_in(parser):
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, command in action.choices.items():
                yield name
                yield from names_in(command)


def test_only_old_names_are_dropped_for_the_man_page_and_completion():
    dropped = set()
    for noun in NOUNS.values():
        parser = noun_parser(noun)
        dropped_here = set(names_in(parser))
        parser.drop_old_names()
        dropped |= dropped_here - set(names_in(parser))
    assert dropped == OLD_NAMES | ALIASES

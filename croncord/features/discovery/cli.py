"""`croncord discover`: list the cron jobs and timers of all nodes, and adopt or release them."""

import argparse
from typing import Any, get_args

from croncord.cli.calling import connected
from croncord.cli.parser import (
    Nouns,
    SingleValue,
    Verbs,
    add_noun,
    add_trailing_arguments,
    add_verb,
    entries,
)
from croncord.errors import ConfigError
from croncord.features.discovery import cli_moves
from croncord.features.discovery.cli_list import list_entries
from croncord.features.discovery.operations import EntryState

_IDS = "ID from `croncord discover list`; a group's ID selects the entry on all nodes that have it"
_FIND_IDS = "List the entries and their IDs with `croncord discover list`."


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns, "discover", "find the cron jobs and timers of all nodes, and adopt them"
    )
    _add_list(verbs)
    _add_adopt(verbs)
    _add_release(verbs)
    _add_responses(verbs)


def _add_list(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "list",
        connected(list_entries),
        "list the cron jobs and systemd timers of all nodes; this changes nothing",
        example=(
            "croncord discover list\n"
            "croncord discover list backup --expand\n"
            "croncord discover list --node web1 --state unmanaged"
        ),
    )
    add_trailing_arguments(verb, "WORD", "word in the node, user, file, command or job name")
    verb.add_argument("--node", action=SingleValue, help="only the entries of this node")
    verb.add_argument("--user", action=SingleValue, help="only the entries of this Unix user")
    verb.add_argument(
        "--state",
        action=SingleValue,
        choices=get_args(EntryState),
        help="only the entries in this state",
    )
    verb.add_argument("--system", action="store_true", help="include the entries of packages")
    verb.add_argument(
        "--expand",
        action="store_true",
        help="show an entry that several nodes have once for each node, with its ID there",
    )
    verb.add_argument(
        "--refresh",
        action="store_true",
        help="ask the nodes again, even if they replied in the last minute",
    )


def _add_adopt(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "adopt",
        _adopt,
        "move cron jobs and timers to CronCord, without losing or doubling a run",
        example=(
            "croncord discover adopt web1:3fa9c2d1e0\n"
            "croncord discover adopt --node web1 --tag web --dry-run"
        ),
    )
    add_trailing_arguments(verb, "ID", _IDS)
    verb.add_argument(
        "--node", action=SingleValue, help="all entries of this node, except those of packages"
    )
    verb.add_argument(
        "--tag",
        action="extend",
        type=entries,
        default=[],
        help="tag for the new jobs; can be repeated",
    )
    _add_accept(verb)
    _add_move_options(verb)


def _add_accept(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "--accept",
        action="extend",
        type=entries,
        default=[],
        metavar="KIND",
        help="accept the preview's differences of this kind, which --yes does not; can be repeated",
    )


def _add_responses(verbs: Verbs[Any]) -> None:
    def add(name: str, summary: str, *examples: str) -> argparse.ArgumentParser:
        example = "\n".join(f"croncord discover {name} {it}" for it in ("backup", *examples))
        verb = add_verb(verbs, name, _respond, summary, example=example)
        add_trailing_arguments(verb, "JOB", "name of an adopted job")
        _add_move_options(verb)
        verb.set_defaults(node=None, all=False)
        return verb

    add("keep", "keep adopted jobs as they are, although their entries have changed")
    update = add("update", "make adopted jobs follow their changed entries", "--all --dry-run")
    update.add_argument(
        "--all",
        action="store_true",
        help="all jobs with a reported change, and those that an earlier release adopted",
    )
    update.add_argument(
        "--entry",
        action=SingleValue,
        metavar="ID",
        help="the line that the job takes over; default: the most similar new line, if there is one",
    )
    _add_accept(update)
    add("pause", "pause adopted jobs whose entries have changed")


def _add_release(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "release",
        _release,
        "move adopted entries back to cron or systemd, and pause their jobs",
        example=(
            "croncord discover release --job backup\n"
            "croncord discover release --node web1 --dry-run\n"
            "sudo croncord discover release --local"
        ),
    )
    add_trailing_arguments(verb, "ID", _IDS)
    verb.add_argument(
        "--job",
        action=SingleValue,
        metavar="NAME",
        help="the entry that this job has adopted; with --local, also the job ID in its marker",
    )
    verb.add_argument("--node", action=SingleValue, help="all adopted entries of this node")
    verb.add_argument(
        "--local",
        action="store_true",
        help="restore entries on this host, as root and without a cluster; default: all of them",
    )
    verb.add_argument(
        "--keep-retargeted",
        action="store_true",
        help="with --local, omit the entries whose jobs can run on other nodes",
    )
    _add_move_options(verb)


def _add_move_options(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("--dry-run", action="store_true", help="preview without changing anything")
    verb.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    verb.add_argument(
        "--no-wait", action="store_true", help="exit once the cluster has accepted the request"
    )


def _adopt(args: argparse.Namespace) -> int:
    if bool(args.trailing) == bool(args.node):
        raise ConfigError("give either IDs or --node", hint=_FIND_IDS)
    return connected(cli_moves.adopt)(args)


def _respond(args: argparse.Namespace) -> int:
    if bool(args.trailing) == args.all:
        raise ConfigError(
            "give either job names or --all" if args.verb == "update" else "give a job name",
            hint="List the changed entries with `croncord discover list --state conflict`.",
        )
    return connected(cli_moves.update if args.verb == "update" else cli_moves.keep_or_pause)(args)


def _release(args: argparse.Namespace) -> int:
    # An empty value, as from an unset shell variable, must not select all entries.
    selectors = [it for it in (args.trailing or None, args.job, args.node) if it is not None]
    if not args.local:
        if args.keep_retargeted:
            raise ConfigError("--keep-retargeted needs --local")
        if len(selectors) != 1 or not selectors[0]:
            raise ConfigError("give one of IDs, --job, --node and --local", hint=_FIND_IDS)
        return connected(cli_moves.release)(args)
    if args.node is not None or args.no_wait or args.url:
        raise ConfigError(
            "--local cannot be combined with --node, --no-wait or --url",
            hint="It changes the files of this host, and does not contact the cluster.",
        )
    if len(selectors) > 1:
        raise ConfigError("give either IDs or --job", hint="Omit both to restore all entries.")
    from croncord.features.discovery.cli_local import release_here  # noqa: PLC0415 - slow to import

    return release_here(args)

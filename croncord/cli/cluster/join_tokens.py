"""`croncord cluster join-token`, `join-tokens` and `revoke-join-token`."""

import argparse
from datetime import UTC, datetime
from typing import Any, get_args

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Verbs, add_verb, at_least_one, duration, entries, option_type
from croncord.client.http import Transport
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.domain.node_model import NodeRole
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations.join_tokens import (
    CREATE_JOIN_TOKEN,
    EXPIRES_SECONDS,
    LIST_JOIN_TOKENS,
    REVOKE_JOIN_TOKEN,
    JoinTokenAnswer,
    JoinTokenCreation,
    JoinTokenList,
    JoinTokenRef,
    JoinTokenView,
    NewJoinToken,
)
from croncord.protocol.join import EPHEMERAL_SECONDS, TOKEN_PREFIX, WORKER_TOKEN_ID
from croncord.text.parsing import parse_list, parse_pairs


def _not_empty(text: str) -> str:
    """Reject an empty value, such as an unset shell variable, which would drop a restriction."""
    if not parse_list(text):
        raise ValueError("must not be empty")
    return text


tags = option_type(lambda text: entries(_not_empty(text)))
"""The option type for comma-separated tags, for `action="extend"`."""


def add_join_tokens(verbs: Verbs[Any]) -> None:
    _add_create(verbs)
    add_operation(
        verbs,
        "join-tokens",
        LIST_JOIN_TOKENS,
        _print_list,
        "list the join tokens that have not expired",
        example="croncord cluster join-tokens",
    )
    revoke = add_verb(
        verbs,
        "revoke-join-token",
        connected(revoke_join_token),
        "revoke a join token; the nodes that it admitted stay in the cluster",
        example="croncord cluster revoke-join-token 3f9a1c07b2e4",
    )
    revoke.add_argument("id", metavar="ID", help="token ID, from `croncord cluster join-tokens`")


def _add_create(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "join-token",
        connected(create_join_token),
        "create a join token and print the command that adds a new node to the cluster; the token is shown only once",
        example="croncord cluster join-token\n"
        "croncord cluster join-token --name n2\n"
        "croncord cluster join-token --expires 1d --uses 5 --role observer\n"
        "croncord cluster join-token --format join | ssh root@n2 sh\n"
        "croncord cluster join-token --name 'web*' --label team=a --only-for team-a\n"
        "croncord cluster join-token --reusable --ephemeral --expires 90d",
    )
    verb.add_argument(
        "--expires",
        type=duration,
        metavar="DURATION",
        help="how long the token is valid: at most 7d, or 366d with --reusable; default: 1h",
    )
    verb.add_argument(
        "--uses",
        type=at_least_one,
        metavar="N",
        help="how many nodes can join with the token; default: 1",
    )
    verb.add_argument(
        "--role",
        choices=get_args(NodeRole),
        help="role of the new node; with auto, the node becomes a voter (counts toward the quorum) if the cluster has fewer than five voters; "
        "default: the role of the node that it replaces, or else the role that it requests",
    )
    verb.add_argument(
        "--name",
        metavar="PATTERN",
        help="admit only this node name, or names that match a pattern with one *; "
        "to replace a node, give its exact name: the printed command then has its role and --run-as",
    )
    verb.add_argument(
        "--only-for",
        type=tags,
        action="extend",
        metavar="TAG",
        help="reserve the new nodes for jobs with this tag (repeatable)",
    )
    output = verb.add_mutually_exclusive_group()
    output.add_argument(
        "--format",
        choices=["join", "serve"],
        help="command to print: `croncord join` sets up a systemd service, and `croncord serve` runs in the "
        "foreground; default: join if the cluster has automatic TLS, otherwise serve",
    )
    output.add_argument(
        "--settings",
        action="store_true",
        help="print configuration file settings instead of a command, for example for a machine image",
    )
    workers = verb.add_argument_group("options that imply --role worker")
    workers.add_argument(
        "--label",
        type=option_type(lambda text: parse_pairs(_not_empty(text))),
        action="append",
        metavar="KEY=VALUE",
        help="assign this label to the new workers (repeatable); default: the labels that a worker reports when it joins",
    )
    workers.add_argument(
        "--reusable",
        action="store_true",
        help="admit any number of workers, for example from a machine image",
    )
    workers.add_argument(
        "--ephemeral",
        type=duration,
        nargs="?",
        const=EPHEMERAL_SECONDS,
        metavar="DURATION",
        help="remove each worker when it shuts down, or after it has been down for this long; default: 5m",
    )


async def create_join_token(client: Transport, args: argparse.Namespace) -> None:
    """Print the command or settings for the new node, and nothing else, to standard output."""
    if args.ephemeral == 0:
        raise Invalid([FieldError("ephemeral", "must be at least 1 second")])
    body = NewJoinToken(
        role=args.role or "auto",
        keeps_role=_keeps_role(args),
        uses=args.uses or 1,
        expires_seconds=EXPIRES_SECONDS if args.expires is None else args.expires,
        name=args.name,
        labels={key: it[key] for it in args.label or () for key in it},
        only_for=tuple(args.only_for or ()),
        reusable=args.reusable,
        ephemeral_seconds=args.ephemeral or 0,
    )
    reply = await client.call(CREATE_JOIN_TOKEN, JoinTokenCreation(body=body))
    print_reply(args, reply, lambda token: _print_created(token, args))


def _keeps_role(args: argparse.Namespace) -> bool | None:
    """Tell a missing --role from `--role auto`, for a token that may replace a node."""
    if args.name is None or "*" in args.name or args.role not in (None, "auto"):
        return None
    return args.role is None


def _print_created(token: JoinTokenAnswer, args: argparse.Namespace) -> None:
    if (args.settings or args.format == "join") and not token.settings:
        raise Conflict(
            "no other host can join: this cluster's nodes listen on loopback only",
            hint="Run `croncord cluster init` on the node, or restart the nodes with --http and --raft set to "
            "addresses that other hosts can reach.",
        )
    instructions = _instructions(token, args)
    echo(instructions)
    nodes = "any number of workers" if args.reusable else fmt.plural(token.uses, "node")
    matching = f" named {fmt.cell(args.name)}" if args.name else ""
    note(
        f"Valid for {nodes}{matching} until {token.expires_at}. The token will not be shown again."
    )
    note(f"To revoke it: croncord cluster revoke-join-token {fmt.cell(token.id)}")
    if token.replaces:
        note(fmt.printable(token.replaces.summary(token)))
    note(_next_step(token, instructions))


def _next_step(token: JoinTokenAnswer, instructions: str) -> str:
    if token.replaces and token.replaces.is_up:
        return f"Next, stop {fmt.cell(token.name)}, which is still up, and run this command again."
    if token.replaces:
        host = f"the host of {fmt.cell(token.name)} or its replacement"
    else:
        host = "the new host"
    if instructions == token.join_command:
        return f"Next, run the `croncord join` command above as root on {host}."
    step = f"Next, run the command above on {host if token.settings else 'this host'}."
    if instructions == token.settings:
        step = f"Next, add these settings on {host}, and start the node."
    user = token.replaces and token.replaces.service_user
    if not user or user == DEFAULT_JOB_USER:
        return step
    setting = "allow_other_users" if user == "root" else f"job_user to {fmt.cell(user)}"
    return f"{step} To keep the users of its jobs, set {setting}."


def _instructions(token: JoinTokenAnswer, args: argparse.Namespace) -> str:
    if args.settings:
        return token.settings
    prints_join = args.format == "join" if args.format else token.pins_ca
    return token.join_command if prints_join and token.join_command else token.command


def _print_list(tokens: JoinTokenList) -> None:
    now = datetime.now(UTC)
    columns: list[Column[JoinTokenView]] = [
        Column("ID", lambda it: fmt.cell(it.id)),
        Column("ROLE", lambda it: fmt.cell(it.role), priority="high"),
        Column("NAME", lambda it: fmt.cell(it.name)),
        Column("LABELS", lambda it: fmt.cell(it.labels)),
        Column("ONLY FOR", lambda it: fmt.cell(list(it.only_for))),
        Column("EPHEMERAL", _ephemeral),
        Column(
            "USES LEFT",
            lambda it: "unlimited" if it.reusable else str(it.uses_left),
            priority="high",
        ),
        Column("LAST USED BY", lambda it: fmt.cell(it.used_by[:-4:-1])),
        Column("CREATED BY", lambda it: fmt.cell(it.created_by)),
        Column("EXPIRES", lambda it: fmt.relative(it.expires_at, now), priority="high"),
    ]
    print_table(columns, tokens.items, "There are no join tokens.")


def _ephemeral(token: JoinTokenView) -> str:
    return fmt.span(token.ephemeral_seconds) if token.ephemeral_seconds else "-"


async def revoke_join_token(client: Transport, args: argparse.Namespace) -> None:
    # If the user passed a whole token, send only its ID, because URLs appear in logs.
    token_id = args.id.removeprefix(TOKEN_PREFIX).partition(".")[0]
    await client.call(REVOKE_JOIN_TOKEN, JoinTokenRef(id=token_id))
    if token_id == WORKER_TOKEN_ID:
        note("warning: a member that still has the token in its worker_token_file accepts it.")
    if args.json:
        print_json({"id": token_id, "state": "revoked"})
    else:
        echo(
            f"Revoked join token {fmt.cell(token_id)}. The nodes that it admitted stay in the cluster."
        )

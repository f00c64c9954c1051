"""`croncord token`: manage API tokens."""

import argparse
from datetime import UTC, datetime, timedelta
from typing import Any, get_args

from croncord.cli import format as fmt
from croncord.cli.auth.offboarding import remove_creator
from croncord.cli.auth.permissions import (
    add_permission_options,
    describe_token,
    permission_fields,
)
from croncord.cli.calling import connected, print_done, print_reply
from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, duration
from croncord.client.http import Transport
from croncord.domain.auth.credentials import OPERATOR_SCOPES, Scope
from croncord.errors import Conflict, NotFound
from croncord.operations import Input
from croncord.operations import auth as ops


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "token", "create, list, rotate and revoke API tokens")
    create = add_verb(
        verbs,
        "create",
        connected(create_token),
        "create an API token; it is printed only once",
        example="croncord token create laptop --user ada\n"
        "croncord token create deploy --role operator --expires 90d > deploy.token\n"
        "croncord token create ci --tag team-a --scope run --expires 30d",
    )
    create.add_argument("name", metavar="NAME", help="token name, such as the system that uses it")
    create.add_argument(
        "--user",
        help="the token belongs to this user: it has the user's permissions, and ends with the "
        "user; default: you, or no user if you are an admin",
    )
    add_permission_options(
        create, otherwise="operator if --scope is run, approve or edit, otherwise viewer"
    )
    create.add_argument(
        "--scope",
        action="append",
        default=[],
        choices=get_args(Scope),
        dest="scopes",
        help="restrict the token to this scope; a scope never allows more than the token's role; repeatable",
    )
    create.add_argument(
        "--expires",
        type=duration,
        metavar="DURATION",
        help="lifetime of the token; default: the longest that is allowed, usually unlimited",
    )
    add_verb(
        verbs,
        "list",
        connected(list_tokens),
        "list your API tokens, or as an admin all",
        example="croncord token list",
    )
    rotate = add_verb(
        verbs,
        "rotate",
        connected(rotate_token),
        "replace a token's value and print the new one only once; the old value stops working",
        example="croncord token rotate deploy > deploy.token",
    )
    rotate.add_argument("token_ref", metavar="NAME|ID", help="token name or ID")
    revoke = add_verb(
        verbs,
        "revoke",
        connected(revoke_token),
        "revoke an API token",
        example="croncord token revoke deploy",
    )
    revoke.add_argument("token_ref", metavar="NAME|ID", help="token name or ID")


async def create_token(client: Transport, args: argparse.Namespace) -> None:
    """Print a new token, and nothing else, to standard output."""
    otherwise = "operator" if OPERATOR_SCOPES & {*args.scopes} else "viewer"
    body: dict[str, Any] = {"name": args.name, **permission_fields(args, otherwise)}
    if args.user is not None:
        body["user"] = args.user
    if args.scopes:
        body["scopes"] = args.scopes
    if args.expires is not None:
        body["expires_at"] = (datetime.now(UTC) + timedelta(seconds=args.expires)).isoformat()
    print_reply(args, await client.call(ops.CREATE_TOKEN, ops.Creation(body=body)), _print_token)


async def rotate_token(client: Transport, args: argparse.Namespace) -> None:
    """Print a token's new value, and nothing else, to standard output."""
    token = await _find(client, args.token_ref)
    print_reply(args, await client.call(ops.ROTATE_TOKEN, ops.TokenRef(id=token.id)), _print_token)


def _print_token(issued: ops.TokenAnswer) -> None:
    echo(issued.token or "")
    expiry = f" It expires on {issued.expires_at[:10]}." if issued.expires_at else ""
    note(
        f"Token {fmt.cell(issued.name)}, role {describe_token(issued)}.{expiry} "
        "It will not be shown again."
    )


async def list_tokens(client: Transport, args: argparse.Namespace) -> None:
    tokens = await client.call_all(ops.LIST_TOKENS, ops.PageQuery())
    if args.json:
        print_json({"items": tokens.json, "next_cursor": None, "total": len(tokens.json)})
        return
    now = datetime.now(UTC)
    columns: list[Column[ops.TokenAnswer]] = [
        Column("ID", lambda t: t.id),
        Column("NAME", lambda t: fmt.cell(t.name), priority="essential"),
        Column("PREFIX", lambda t: fmt.cell(t.prefix), priority="low"),
        Column("ROLE", lambda t: fmt.cell(describe_token(t)), priority="high", wraps=True),
        Column("CREATED", lambda t: fmt.relative(t.created_at, now), priority="low"),
        Column("CREATED BY", lambda t: fmt.cell(t.created_by), priority="low"),
        Column(
            "EXPIRES",
            lambda t: fmt.relative(t.expires_at, now).replace("-", "never"),
            priority="high",
        ),
        Column("LAST USED", lambda t: t.last_used_on or "-"),
    ]
    print_table(columns, tokens.value, "There are no tokens.")


async def revoke_token(client: Transport, args: argparse.Namespace) -> None:
    token = await _find(client, args.token_ref)
    await remove_creator(client, ops.REVOKE_TOKEN, ops.TokenRef(id=token.id), f"token:{token.name}")
    print_done(args, f"Revoked {fmt.cell(token.name)}.", id=token.id, state="revoked")


async def _find(client: Transport, ref: str) -> ops.TokenAnswer:
    tokens = (await client.call_all(ops.LIST_TOKENS, ops.PageQuery())).value
    found = [token for token in tokens if ref in (token.id, token.name)]
    if not found:  # `laptop` is short for the caller's own `ada/laptop`
        kind, _, name = (await client.call(ops.GET_ME, Input())).value.name.partition(":")
        user = name if kind == "user" else next((it.user for it in tokens if it.name == name), None)
        found = [it for it in tokens if it.user == user and it.name == f"{user}/{ref}"]
    if not found:
        raise NotFound(f"token {ref!r} not found", hint="See `croncord token list`.")
    if len(found) > 1:
        raise Conflict(
            f"{len(found)} tokens are named {ref!r}", hint="Specify the token by its ID."
        )
    return found[0]

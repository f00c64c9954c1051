"""`croncord user`: manage users who sign in with a password."""

import argparse
import sys
from datetime import UTC, datetime
from functools import partial
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.auth.offboarding import remove_creator
from croncord.cli.auth.permissions import (
    add_permission_options,
    job_role,
    permission_fields,
    run_limits,
)
from croncord.cli.calling import add_operation, connected, print_done, print_reply
from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb
from croncord.cli.secret_input import read_line
from croncord.client.http import Transport
from croncord.errors import FieldError, Invalid
from croncord.operations import auth as ops


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "user", "manage users, passwords and role-based access control (RBAC)")
    add = add_verb(
        verbs,
        "add",
        connected(add_user),
        "add a user; prompts for the password, or reads it from standard input",
        example="croncord user add ada --role operator\npass show ada | croncord user add ada",
    )
    add.add_argument("name", metavar="NAME", help="username")
    add_permission_options(add, otherwise="viewer")
    add_verb(verbs, "list", connected(list_users), "list users", example="croncord user list")
    edit = add_verb(
        verbs,
        "edit",
        connected(edit_user),
        "change a user's role, grants or password",
        example="croncord user edit ada --tag team-a --tag team-b\ncroncord user edit ada --password",
    )
    edit.add_argument("name", metavar="NAME", help="username")
    add_permission_options(edit, otherwise="unchanged")
    edit.add_argument(
        "--password",
        action="store_true",
        help="prompt for a new password, or read it from standard input; signs the user out everywhere",
    )
    own = add_verb(
        verbs,
        "password",
        connected(change_password),
        "change your own password; prompts for the current one and signs you out everywhere",
        example="croncord user password ada",
        prints_data=False,
    )
    own.add_argument("name", metavar="NAME", help="your username")
    add_operation(
        verbs,
        "sign-out",
        ops.END_SESSIONS,
        "{name} is signed out everywhere.",
        "sign a user out of all browser sessions; a single sign-on user also loses their API tokens",
        example="croncord user sign-out ada",
        state="signed_out",
    )
    add_operation(
        verbs,
        "sign-out-all",
        ops.END_ALL_SESSIONS,
        "All users are signed out everywhere.",
        "sign out all users, including single sign-on (SSO) sessions, and revoke all sign-in links",
        example="croncord user sign-out-all",
        state="signed_out",
    )
    remove = add_verb(
        verbs,
        "remove",
        connected(remove_user),
        "remove a user and their API tokens",
        example="croncord user remove ada",
    )
    remove.add_argument("name", metavar="NAME", help="username")


async def add_user(client: Transport, args: argparse.Namespace) -> None:
    body = {"name": args.name, "password": read_password(), **permission_fields(args)}
    reply = await client.call(ops.CREATE_USER, ops.Creation(body=body))
    print_reply(args, reply, partial(_print_saved, "Added"))


def _print_saved(verb: str, user: ops.UserAnswer) -> None:
    echo(f"{verb} {fmt.cell(user.name)}, role {ops.permissions_text(user)}.")


async def edit_user(client: Transport, args: argparse.Namespace) -> None:
    body = permission_fields(args)
    users = await client.call_all(ops.LIST_USERS, ops.PageQuery())
    known = [user for user in users.value if user.name == args.name]
    if args.tags and known:
        body = permission_fields(args, job_role(known[0]))
        grant = body["grants"][0]
        if grant["role"] == "operator":  # keep the limits that were not specified
            body["grants"] = [run_limits(known[0]) | grant]
    elif (
        "grants" in body and not args.role and any(it.tags for user in known for it in user.grants)
    ):
        message = "this would give access to all jobs: repeat the user's --tag, or add --role"
        raise Invalid([FieldError("", message)])
    if args.role:
        body.setdefault("grants", [])
    if args.password:
        body["password"] = read_password()
    if not body:
        raise Invalid([FieldError("", "nothing to change: specify --role, --tag or --password")])
    reply = await client.call(ops.CHANGE_USER, ops.UserUpdate(name=args.name, body=body))
    print_reply(args, reply, partial(_print_saved, "Updated"))


async def change_password(client: Transport, args: argparse.Namespace) -> None:
    """Change the user's own password. Without a terminal, read old and new from two lines."""
    current = read_line("Current password: ")
    body = {"current_password": current, "password": read_password()}
    await client.call(ops.CHANGE_PASSWORD, ops.UserUpdate(name=args.name, body=body))
    echo(f"Changed the password of {fmt.cell(args.name)} and signed the user out everywhere.")


def read_password() -> str:
    """Prompt twice on a terminal, or read one line from standard input.

    Raises Invalid if the password is empty or the two entries differ.
    """
    password = read_line("Password: ")
    if sys.stdin.isatty() and password != read_line("Confirm password: "):
        raise Invalid([FieldError("password", "the passwords do not match")])
    if not password:
        raise Invalid([FieldError("password", "is empty")])
    return password


async def list_users(client: Transport, args: argparse.Namespace) -> None:
    users = await client.call_all(ops.LIST_USERS, ops.PageQuery())
    if args.json:
        print_json({"items": users.json, "next_cursor": None, "total": len(users.json)})
        return
    now = datetime.now(UTC)
    columns: list[Column[ops.UserAnswer]] = [
        Column("NAME", lambda u: fmt.cell(u.name)),
        Column(
            "ROLE", lambda u: fmt.cell(ops.permissions_text(u)), priority="essential", wraps=True
        ),
        Column("CREATED", lambda u: fmt.relative(u.created_at, now)),
    ]
    print_table(
        columns,
        users.value,
        "There are no users yet. Run `croncord setup-link` to set up an admin.",
    )


async def remove_user(client: Transport, args: argparse.Namespace) -> None:
    await remove_creator(client, ops.REMOVE_USER, ops.UserRef(name=args.name), f"user:{args.name}")
    print_done(args, f"Removed {fmt.cell(args.name)}.", name=args.name, state="removed")

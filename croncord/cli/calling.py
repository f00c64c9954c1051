"""Adapter from a coroutine that calls the API to a synchronous command handler."""

import argparse
import asyncio
import os
import typing
from collections.abc import Awaitable, Callable, Collection
from typing import Any

import msgspec

from croncord.cli.format import cell, printable
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Handler, Verbs, add_verb
from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.client.typed import I, Reply, T
from croncord.domain.fields import field_types
from croncord.errors import CronCordError
from croncord.operations import NO_CONTENT, Operation, ReadInput

Call = Callable[[Transport, argparse.Namespace], Awaitable[int | None]]
"""A command that needs the cluster. It returns the exit status, or None for 0."""


def connected(call: Call) -> Handler:
    """Return a handler that runs `call` with a client for the configured cluster."""

    def handler(args: argparse.Namespace) -> int:
        return asyncio.run(_run(call, args))

    return handler


async def _run(call: Call, args: argparse.Namespace) -> int:
    connection = find_connection(args.url, args.token, os.environ, args.ca)
    client = Transport(connection)
    try:
        return await call(client, args) or 0
    finally:
        if client.stale is not None:
            node, seconds = client.stale
            note(
                f"note: this data may be out of date, because a quorum of nodes did not confirm it in time; "
                f"showing the copy stored on {node} ({seconds} s old)"
            )


def print_reply(args: argparse.Namespace, reply: Reply[T], show: Callable[[T], None]) -> None:
    """Print the response unchanged with `--json`, and through `show` otherwise."""
    if getattr(args, "json", False):
        print_json(reply.json)
    else:
        show(reply.value)


def print_done(args: argparse.Namespace, message: str, /, **fields: object) -> None:
    """Confirm a change that has no response: print the fields with `--json`, or else the message."""
    if args.json:
        print_json(fields)
    else:
        echo(message)


async def note_unconfirmed(
    client: Transport, *, jobs: Collection[str] | None = None, nodes: Collection[str] | None = None
) -> bool:
    """Warn of nodes that may still run autonomous jobs as before. Return whether there are any.

    `jobs` (names or IDs) and `nodes` narrow the warning.
    """
    from croncord.operations import jobs as ops  # noqa: PLC0415  # slow to import

    try:
        found = (await client.call(ops.LIST_UNCONFIRMED, ReadInput())).value.items
    except CronCordError as error:  # the change itself must not look failed
        note(f"note: the nodes of autonomous jobs were not checked: {printable(error.message)}")
        return False
    found = [it for it in found if jobs is None or it.name in jobs or it.id in jobs]
    if nodes is not None:
        found = [
            msgspec.structs.replace(it, nodes=[name for name in it.nodes if name in nodes])
            for it in found
        ]
    if text := ops.unconfirmed_text([it for it in found if it.nodes]):
        note(f"warning: {printable(text)}")
    return bool(text)


def add_operation(
    verbs: Verbs[Any],
    name: str,
    operation: Operation[I, T],
    show: Callable[[T], None] | str,
    about: str,
    *,
    example: str,
    state: str = "deleted",
    if_stale: str = "",
) -> argparse.ArgumentParser:
    """Add a command that calls one operation and prints its output.

    Path parameters become arguments, described by their `Meta(title=METAVAR, description=HELP)`.
    An option that you add to the returned parser sets the field of the input or its body with the
    same name. `show` may be a message with input fields in braces. For a list, `--json` prints the
    items, and all pages are fetched. Without a response, it prints the arguments and `state`.
    `if_stale` is a warning for a response that no quorum has confirmed.
    """
    types = field_types(operation.input)
    output: Any = operation.output
    is_list = output is not NO_CONTENT and "items" in field_types(output)

    async def call(client: Transport, args: argparse.Namespace) -> None:
        fields = _options_for(operation.input, args)
        if "body" in types:
            fields["body"] = _options_for(operation.body, args)
        given = operation.input(**fields)
        reply: Reply[Any]
        if "cursor" in types:
            pages = [page.json async for page in client.call_pages(operation, given)]
            items = [item for page in pages for item in page["items"]]
            reply = Reply(pages[-1] | {"items": items}, output)
        else:
            reply = await client.call(operation, given)
        if args.json and output is NO_CONTENT:
            print_json({it: fields[it] for it in operation.path_parameters} | {"state": state})
        elif args.json:
            print_json(reply.json["items"] if is_list else reply.json)
        elif isinstance(show, str):
            echo(show.format_map({name: cell(value) for name, value in fields.items()}))
        else:
            show(reply.value)
        if if_stale and client.stale is not None:
            note(f"warning: {if_stale}")

    verb = add_verb(verbs, name, connected(call), about, example=example)
    for parameter in operation.path_parameters:
        meta = typing.get_args(types[parameter])[1]
        verb.add_argument(parameter, metavar=meta.title, help=meta.description)
    return verb


def _options_for(kind: type[msgspec.Struct], args: argparse.Namespace) -> dict[str, Any]:
    """Return the given options that are fields of a struct. Connection options are never fields."""
    names = (name for name in kind.__struct_fields__ if name not in ("url", "token", "ca"))
    return {name: value for name in names if (value := getattr(args, name, None)) is not None}

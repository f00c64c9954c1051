"""Adapter from a coroutine that calls the API to a synchronous command handler."""

import argparse
import asyncio
import os
from collections.abc import Awaitable, Callable

from croncord.cli.connection import find_connection
from croncord.cli.output import note
from croncord.cli.parser import Handler
from croncord.client.http import Client

Call = Callable[[Client, argparse.Namespace], Awaitable[int | None]]
"""A command that needs the cluster. It returns the exit status, or None for 0."""


def connected(call: Call) -> Handler:
    """Return a handler that runs `call` with a client for the configured cluster."""

    def handler(args: argparse.Namespace) -> int:
        return asyncio.run(_run(call, args))

    return handler


async def _run(call: Call, args: argparse.Namespace) -> int:
    connection = find_connection(args.url, args.token, os.environ, args.ca)
    async with Client(connection) as client:
        try:
            return await call(client, args) or 0
        finally:
            if client.stale is not None:
                node, seconds = client.stale
                note(
                    f"note: this data may be out of date, because a quorum of nodes did not confirm it in time; "
                    f"showing the copy stored on {node} ({seconds} s old)"
                )

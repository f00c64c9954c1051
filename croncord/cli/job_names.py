"""The job names that shell completion offers."""

import argparse
import asyncio
import os
from typing import Final

from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.errors import Unreachable
from croncord.operations.jobs import LIST_NAMES, NamesQuery
from croncord.text.printable import printable

WAIT_SECONDS: Final = 3


def fetch_names(args: argparse.Namespace, prefix: str) -> dict[str, str]:
    """Return the names that begin with `prefix`, each with the first line of its description."""
    url, token, ca = (getattr(args, it, None) for it in ("url", "token", "ca"))
    # Without patience, the error is the node's own and not a timeout.
    client = Transport(find_connection(url, token, os.environ, ca), patience_seconds=0)
    try:
        names = asyncio.run(_names(client, prefix))
    except TimeoutError:
        raise Unreachable(f"no node responded within {WAIT_SECONDS} seconds") from None
    return {name: printable(summary) for name, summary in names.items()}


async def _names(client: Transport, prefix: str) -> dict[str, str]:
    async with asyncio.timeout(WAIT_SECONDS):
        reply = await client.call(LIST_NAMES, NamesQuery(prefix=prefix, stale="allow"))
    return {it["name"]: it["summary"] for it in reply.json["items"]}

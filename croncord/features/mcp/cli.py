"""`croncord mcp`: an MCP server on standard input and output that forwards to the cluster."""

import argparse
import asyncio
import os
from typing import Any

from croncord.cli.parser import Nouns, add_verb
from croncord.client.connection import find_connection
from croncord.errors import ConfigError
from croncord.features.mcp import NOUNS
from croncord.features.mcp.bridge import run_bridge


def add_parser(nouns: Nouns[Any]) -> None:
    example = "CRONCORD_TOKEN_FILE=assistant.token croncord mcp"
    verb = add_verb(nouns, "mcp", _serve, NOUNS["mcp"].about, example=example, prints_data=False)
    verb.description = (
        "Serve the Model Context Protocol (MCP) on standard input and output.\n"
        "Unlike other commands, it never uses the admin token of the local node."
    )


def _serve(args: argparse.Namespace) -> int:
    connection = find_connection(args.url, args.token, os.environ, args.ca)
    if not connection.token:
        raise ConfigError(
            "`croncord mcp` requires an API token, and never uses the local node's admin token",
            hint="Create one with `croncord token create assistant --scope read`, and set "
            "CRONCORD_TOKEN or CRONCORD_TOKEN_FILE.",
        )
    asyncio.run(run_bridge(connection))
    return 0

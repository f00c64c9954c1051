"""Keeps the API token from a host that a user has named with `--url` by mistake."""

import argparse
import os

from yarl import URL

from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.errors import ConfigError


async def require_node_url(
    client: Transport, args: argparse.Namespace, hint: str, *, subject: str | None = None
) -> None:
    """Raise ConfigError if `--url` is not a node's URL. Call it before the first request.

    It is for commands whose subject has a URL of its own. `subject` is that URL: empty if it is
    required but missing, and None if the command can do without it. Only if that does not decide
    the matter, the host gets one request without a token.
    """
    if not args.url or len(client.urls) > 1:
        return
    (node,) = client.urls
    error = ConfigError(
        f"--url selects the CronCord node, but the URL on {node.host} seems to be something else; "
        "the API token was not sent",
        hint=hint,
    )
    if subject in ("", args.url) or node.path.endswith((".git", ".ics")):
        raise error
    if subject and not _has_host(subject, node):
        return
    if not _is_usual_node(node, args) and not await client.reaches_node():
        raise error


def _has_host(url: str, node: URL) -> bool:
    try:
        return URL(url).host == node.host
    except ValueError:  # such as a repository in the syntax of scp
        return False


def _is_usual_node(node: URL, args: argparse.Namespace) -> bool:
    """Whether the command would also have used it without `--url`."""
    try:
        return node in find_connection(None, args.token, os.environ, args.ca).urls
    except ConfigError:  # `--url` overrides an invalid CRONCORD_URL
        return False

"""Deletion of a user or API token, with a list of the credentials that it created."""

from croncord.cli import format as fmt
from croncord.cli.output import note
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.auth.offboarding import leftovers
from croncord.errors import NotFound


async def remove_creator(client: Client, path: str, creator: str) -> None:
    """Delete `path`. The list is read first, because the caller may be revoking their own token."""
    try:
        created = await client.get(path_of("credentials"), {"created_by": creator})
    except NotFound:  # a node before 0.4
        created = {"tokens": [], "webhooks": []}
    await client.delete(path)
    for heading, names in leftovers(created, creator):
        note(f"{heading}: {', '.join(map(fmt.cell, names))}.")

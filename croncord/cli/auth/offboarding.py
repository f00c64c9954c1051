"""Deletion of a user or API token, with a list of the credentials that it created."""

from croncord.cli import format as fmt
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.client.typed import I
from croncord.operations import Operation
from croncord.operations.auth import LIST_CREDENTIALS, CreatorQuery


async def remove_creator(
    client: Transport, removal: Operation[I, None], ref: I, creator: str
) -> None:
    """Read the list before the removal, because the caller may be revoking their own token."""
    created = await client.call(LIST_CREDENTIALS, CreatorQuery(created_by=creator))
    await client.call(removal, ref)
    for heading, names in created.value.summary(creator):
        note(f"{heading}: {', '.join(map(fmt.cell, names))}.")

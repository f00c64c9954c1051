"""The warning about nodes that may still run autonomous jobs as before a change."""

from collections.abc import Collection

from msgspec.structs import replace

from croncord.cli.format import printable
from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.errors import CronCordError, NotFound
from croncord.operations import ReadInput


async def note_unconfirmed(
    client: Transport, *, jobs: Collection[str] | None = None, nodes: Collection[str] | None = None
) -> bool:
    """Warn about these jobs (names or IDs) and nodes, by default all. Return whether it did."""
    from croncord.operations import jobs as ops  # noqa: PLC0415  # slow to import

    try:
        found = (await client.call(ops.LIST_UNCONFIRMED, ReadInput())).value.items
    except NotFound:  # a release without autonomous jobs
        return False
    except CronCordError as error:  # the change itself must not look failed
        note(f"note: the nodes of autonomous jobs were not checked: {printable(error.message)}")
        return False
    found = [it for it in found if jobs is None or it.name in jobs or it.id in jobs]
    if nodes is not None:
        found = [replace(it, nodes=[name for name in it.nodes if name in nodes]) for it in found]
    if text := ops.unconfirmed_text([it for it in found if it.nodes]):
        note(f"warning: {printable(text)}")
    return bool(text)

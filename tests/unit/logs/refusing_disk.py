"""A wait for tests in which the disk may refuse to write."""

import asyncio

from tests.support.waiting import eventually


async def written_or_refused(local):
    """Wait until all that was appended is on disk, or until the store reports a refusal."""
    flushing = asyncio.create_task(local.flush())
    await eventually(lambda: flushing.done() or local.failure is not None, "a commit")
    if flushing.done():
        flushing.result()
    flushing.cancel()

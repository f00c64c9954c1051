"""Kills the runs that no daemon will adopt again, as at the end of a demo."""

import asyncio
from pathlib import Path

from croncord.node.process import launch_spec
from croncord.node.process.cgroup_root import remove_home
from croncord.node.process.shim_handle import ShimHandle

_LOOK_SECONDS = 0.05


async def end_runs(runs: Path, *, grace_seconds: int) -> int:
    """Kill every script under this directory with its process tree; return how many.

    Call it after the directory's runner has stopped. Returns once the shims have exited.
    """
    handles = await asyncio.to_thread(running_shims, runs)
    await asyncio.gather(*(_end(handle, grace_seconds) for handle in handles))
    await asyncio.to_thread(remove_home, runs)
    return len(handles)


def running_shims(runs: Path) -> list[ShimHandle]:
    """Blocks."""
    keyed = ((launch_spec.key_of(directory.name), directory) for directory in runs.glob("*"))
    handles = [ShimHandle(key, directory) for key, directory in keyed if key is not None]
    return [handle for handle in handles if handle.process() is not None]


async def _end(handle: ShimHandle, grace_seconds: int) -> None:
    try:
        await handle.kill(grace_seconds)
        while handle.process() is not None:
            await asyncio.sleep(_LOOK_SECONDS)
    finally:
        handle.close()

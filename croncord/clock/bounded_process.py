"""Runs a subprocess with a timeout."""

import asyncio
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping, Sequence


async def run_bounded(
    command: Sequence[str],
    stdin: bytes,
    seconds: float,
    *,
    env: Mapping[str, str] | None = None,
    stderr: int | None = DEVNULL,
    pass_fds: Sequence[int] = (),
) -> tuple[bytes, bytes]:
    """Run a command in `/` and return its stdout and stderr, which are empty after a timeout.

    The process is killed on timeout or cancellation. Raises OSError if it cannot be started.
    """
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, stderr=stderr, env=env, cwd="/", pass_fds=pass_fds
    )
    try:
        async with asyncio.timeout(seconds):
            return await process.communicate(stdin)
    except TimeoutError:
        return b"", b""
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()

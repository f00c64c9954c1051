"""A node's core background tasks: the node stops if one fails."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

log = logging.getLogger(__name__)


class BackgroundTasks:
    """Base class for owners of background tasks. The exit stack stops all started tasks."""

    def __init__(self, stack: contextlib.AsyncExitStack) -> None:
        self._stack = stack
        self.over: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        """Resolves to the exit status when the node should stop."""

    def _on_stop(self, stop: Callable[[], Awaitable[None]]) -> None:
        self._stack.push_async_callback(stop)

    def _in_background(
        self, name: str, work: Coroutine[Any, Any, None], *, endless: bool = True
    ) -> None:
        """Run a task until shutdown. Stop the node if it fails, or if it is `endless` and exits."""

        def ended(task: asyncio.Task[None]) -> None:
            if task.cancelled():
                return
            error = task.exception()
            if error is not None and not self.over.done():
                log.error("background task %s failed", name, exc_info=error)
                self.over.set_exception(error)
            elif endless and not self.over.done():
                self.over.set_exception(RuntimeError(f"background task {name} exited unexpectedly"))

        async def stop() -> None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

        task = asyncio.create_task(work, name=name)
        task.add_done_callback(ended)
        self._on_stop(stop)

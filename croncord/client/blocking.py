"""Adapter from a coroutine function to a blocking function."""

import asyncio
import functools
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


def blocking(function: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T]:
    """Run each call in its own thread and event loop, since the caller's thread may have a loop.

    An exception in the waiting thread, such as KeyboardInterrupt, cancels the call.
    """

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        task: Future[asyncio.Task[T]] = Future()
        abandoned: Future[None] = Future()

        async def supervise() -> asyncio.Task[T]:
            work = asyncio.create_task(function(*args, **kwargs))
            stop = asyncio.wrap_future(abandoned)
            await asyncio.wait((work, stop), return_when=asyncio.FIRST_COMPLETED)
            return work

        def run() -> None:
            try:
                task.set_result(asyncio.run(supervise()))  # cancels unfinished work
            except BaseException as error:  # noqa: BLE001  # the caller raises it
                task.set_exception(error)

        thread = threading.Thread(target=run, name="croncord-client")
        try:
            thread.start()
            return task.result().result()
        finally:
            abandoned.cancel()
            if thread.is_alive():
                thread.join()

    return call

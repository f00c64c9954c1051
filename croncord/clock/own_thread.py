"""Runs a call that may hang."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def in_own_thread(call: Callable[[], T]) -> asyncio.Future[T]:
    """Like `asyncio.to_thread`, but a hung call blocks neither the shared pool nor shutdown."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001  raised in the waiting task
            future.set_exception(error)

    threading.Thread(target=run, name="blocking-call", daemon=True).start()
    return asyncio.wrap_future(future)

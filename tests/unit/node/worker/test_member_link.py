"""A worker's connection to a member, when it breaks."""

import asyncio
import gc
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from croncord.errors import OutcomeUnknown
from croncord.node.worker.member_link import MemberLink
from croncord.protocol.worker import CatchUp


async def test_a_connection_that_breaks_during_a_request_gives_one_error_and_no_traceback():
    loop, logged = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: logged.append(context["message"]))
    closed = asyncio.Event()

    async def read(_size):
        raise EOFError

    async def drain():
        await closed.wait()
        raise ConnectionResetError

    writer = SimpleNamespace(write=Mock(), drain=drain, close=closed.set)
    signer = SimpleNamespace(wrap=bytes)
    reader = SimpleNamespace(read=read)
    link = MemberLink("http://n1", reader, writer, incoming=signer, outgoing=signer, on_message=id)
    with pytest.raises(OutcomeUnknown):
        await link.ask(CatchUp(), bool)
    gc.collect()
    assert logged == []

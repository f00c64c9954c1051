"""Ctrl-C and Ctrl-D while a command waits for input on a real terminal."""

import os
import pty
import select
import signal
import subprocess
import sys

import pytest

from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.heavy

# No command gets as far as a request.
CLI = ("-m", "croncord", "--url", "http://127.0.0.1:1", "--token", "unused")
HIDDEN_PROMPTS = {
    "secret": (*CLI, "secret", "set", "KEY"),
    "password": (*CLI, "user", "add", "ada", "--role", "viewer"),
}
QUESTION = """
import asyncio, sys
from croncord.cli.output import ask

async def command():
    ask("Continue?")

try:
    asyncio.run(command())
except KeyboardInterrupt:
    sys.exit(130)
"""


def after_prompt(arguments, act):
    """Return the exit status, and what the program printed after its prompt."""
    own, other = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, *arguments],
        stdin=other,
        stdout=other,
        stderr=other,
        start_new_session=True,
    )
    try:
        assert select.select([own], [], [], HANG_SECONDS)[0]
        assert os.read(own, 4096).endswith((b": ", b"[y/N] "))
        act(process, own)
        status, printed = process.wait(HANG_SECONDS), b""
        while select.select([own], [], [], 0)[0]:
            printed += os.read(own, 4096)
        return status, printed.decode()
    finally:
        process.kill()
        process.wait()
        os.close(own)
        os.close(other)


@pytest.mark.parametrize(
    "arguments", [*HIDDEN_PROMPTS.values(), ("-c", QUESTION)], ids=[*HIDDEN_PROMPTS, "question"]
)
def test_first_interrupt_ends_a_prompt(arguments):
    status, printed = after_prompt(arguments, lambda process, _: process.send_signal(signal.SIGINT))
    assert (status, printed.strip()) == (130, "")


@pytest.mark.parametrize("name", HIDDEN_PROMPTS)
def test_end_of_input_at_a_hidden_prompt_is_a_usage_error(name):
    status, printed = after_prompt(HIDDEN_PROMPTS[name], lambda _, own: os.write(own, b"\x04"))
    assert status == 2
    assert "no value was entered" in printed

"""Reading a text costs CPU time in proportion to its length, whatever it holds.

A match of a regular expression holds the interpreter lock, so a slow one stops a node from any thread.
"""

import asyncio
import time
from contextlib import suppress

import pytest

from croncord.errors import CronCordError
from croncord.features.imports.dkron.schedule import go_seconds
from croncord.features.imports.source_job import Refused
from croncord.jobfiles.formats import kind_of, parse
from croncord.node.process.syntax_check import check_syntax

pytestmark = pytest.mark.heavy

KEYS = ",".join(f'"key{n}": 1' for n in range(10_000))
CASES = {
    "blank lines": (kind_of, "x" + "\n" * 20_000 + "x"),
    "leading blanks": (kind_of, " " * 20_000 + "x"),
    "a duplicate key at the end": (lambda it: parse(it, "JSON"), f'{{{KEYS}, "z": 1, "z": 2}}'),
    "a duration without a unit": (go_seconds, "1" * 700),
    "a shell error with many digits": (
        lambda it: asyncio.run(check_syntax([it], "bash")),
        "cat <<'a\n" + "1" * 20_000 + "'\n",
    ),
}


def cpu_seconds(read, text) -> float:
    began = time.thread_time()
    with suppress(CronCordError, Refused, ValueError):  # rejecting the text is fine
        read(text)
    return time.thread_time() - began


@pytest.mark.full
@pytest.mark.parametrize("case", CASES)
def test_unusual_text_costs_no_more_than_a_large_ordinary_one(case):
    ordinary = "".join(f'key{n} = "value"\n' for n in range(40_000))
    assert cpu_seconds(*CASES[case]) < cpu_seconds(lambda it: parse(it, "TOML"), ordinary)

"""Fuzzing of everything that reads bytes from outside; the targets are in decoders.py.

The quick test tries the same mutated inputs each time. The slow one runs the coverage-guided fuzzer,
which does not repeat itself even with a fixed seed, for CRONCORD_FUZZ_SECONDS per target.
"""

import os
import random
import re
import subprocess
import sys

import pytest

from tests import ROOT
from tests.hostile.decoders import TARGETS
from tests.plugins.selection import sweep

pytestmark = pytest.mark.hostile

PROGRAM = "tests.hostile.decoders"
SECONDS = int(os.environ.get("CRONCORD_FUZZ_SECONDS", "3"))
LENGTH_MAX = 4096
PIECES = (
    *(b"\x00", b"\xff\xff\xff\xff", b"\x7f", b"\x80", b"\xc0", b"\x90", b"\xed\xa0\x80", b"\n"),
    *(b"0", b"-1", b"9" * 20, b"1e400", b"nan", b"null", b"[]", b"{}", "²٣".encode()),
    *(bytes([sign]) for sign in b" \"'\\%*/,-:=#@<"),
)
"""Bytes that mean something in many formats."""


def mutate(data, others, rng):
    """Replace a short span of the data, which may be empty, or cut the data off."""
    start = rng.randint(0, len(data))
    end = start + rng.choice((0, 0, 1, 1, 1, 2, 4, 16, len(data)))
    other = rng.choice(others)
    place = rng.randint(0, len(other))
    choices = (
        b"",
        rng.randbytes(rng.choice((1, 1, 2, 8))),
        rng.choice(PIECES),
        other[place : place + rng.randint(1, 32)],
        data[start:end] * rng.choice((2, 50)),
    )
    return (data[:start] + rng.choice(choices) + data[end:])[:LENGTH_MAX]


@pytest.mark.parametrize("runs", sweep([500, 5000], 1))
@pytest.mark.parametrize("target", TARGETS)
def test_nothing_but_the_promised_errors_comes_out_of(target, runs):
    run, may_raise, seeds = TARGETS[target]
    rng, corpus = random.Random(1), [b"", *seeds]
    for number in range(runs):
        if number <= len(seeds):
            data = corpus[number]
        else:
            data = rng.choice(rng.choice((corpus, seeds or corpus)))
            for _ in range(rng.choice((1, 1, 2, 4))):
                data = mutate(data, corpus, rng)
        try:
            run(data)
        except may_raise:
            continue
        except Exception as error:
            error.add_note(f"input: {data!r}")
            raise
        corpus.append(data)  # accepted inputs lead deeper


@pytest.mark.slow
@pytest.mark.parametrize("target", TARGETS)
def test_coverage_guided_fuzzing_raises_only_the_promised_errors(target, tmp_path):
    command = [sys.executable, "-m", PROGRAM, target, "--seconds", str(SECONDS)]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr[-3000:]
    assert re.search(r"Done [1-9]\d* runs", done.stderr), done.stderr[-500:]

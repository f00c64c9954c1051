"""Write journals that begin with a converted state: `python converted_scenes.py SCENES OUTPUT`.

It runs with the converter's archive first on its path. Each recorded scene is converted at several
points, and continues with its remaining commands. The steps record no results.
"""

import runpy
import sys
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

from replay import Journal, Step, read_journals, write_journals

import croncord
from croncord.state.apply import apply
from croncord.state.commands import decode_command
from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state

CONVERTER = runpy.run_path(str(Path(croncord.__file__).parents[1]))
PARTS = 4
STATE_BYTES_MAX = 100_000
"""Larger scenes only fill a table to its limit, and would take most of the time."""


def converted(name: str, steps: list[Step]) -> Iterator[Journal]:
    if any(len(it.state) > STATE_BYTES_MAX for it in steps):
        return
    for cut in sorted({max(1, len(steps) * part // PARTS) for part in range(1, PARTS)}):
        commands = [it.command for it in takewhile(lambda it: it.command, steps[cut:])]
        state, _ = decode_image([steps[cut - 1].state])
        if not commands or state.level >= CONVERTER["LEVEL"]:
            continue
        at = decode_command(commands[0]).at
        force = CONVERTER["ForceLevel"](at=at, term=state.term, level=CONVERTER["LEVEL"])
        if apply(state, force).refusal:  # the next command has an invalid time on purpose
            continue
        first = Step(b"", "", b"", b"".join(encode_image(copy_state(state), [])))
        rest = (Step(it, "", b"", b"") for it in commands)
        yield f"{name}, converted after step {cut}", [first, *rest]


if __name__ == "__main__":
    scenes = read_journals(Path(sys.argv[1])).items()
    write_journals(Path(sys.argv[2]), (it for scene in scenes for it in converted(*scene)))

"""Print the state digest after each command of recorded journals: `python state_digests.py FILE LEVEL`."""

import json
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.recording.replay import Journal, read_journals, replayed


def state_digests(journals: Iterable[Journal], level: int) -> list[str]:
    """Omit the steps above that feature level, at which a release would have stopped."""
    return [
        f"{name}, step {number}: {state.digest()}"
        for name, steps in journals
        for number, *_, state in replayed(steps)
        if state.level <= level
    ]


if __name__ == "__main__":
    json.dump(state_digests(read_journals(Path(sys.argv[1])).items(), int(sys.argv[2])), sys.stdout)

"""Write the journals of a release: `python journals_of_release.py DIRECTORY LEVEL [KIND]`, with its code.

`record.py` calls it; the README of `tests/data/releases` says what is in the files.
"""

import importlib
import logging
import sys
from collections.abc import Iterator
from pathlib import Path

from croncord.state.commands import encode_command
from tests.recording.replay import Journal, Step, write_journals
from tests.recording.scene import SCENES, Recorded, Scene

SEEDS = (1, 3, 5, 14)
"""Small scenarios of the cluster simulation that differ."""
LOOK_EVERY = 25


def scenes(level: int) -> Iterator[Journal]:
    """Play the scenes at a feature level, except those that need a higher one."""
    patterns = ["scenes_of_*.py", *(f"scenes_since_{it}_*.py" for it in range(level + 1))]
    modules = sorted(path.stem for it in patterns for path in Path(__file__).parent.glob(it))
    Scene.LEVEL = level
    for name in modules:
        module = importlib.import_module(f"tests.recording.{name}")
        for play in SCENES[module.__name__]:
            yield play.__name__, play().steps


def stories() -> Iterator[Journal]:
    """Yield the committed commands of simulated clusters."""
    from tests.simulation.cluster.scenario import plan_of, run_scenario  # noqa: PLC0415

    logging.disable()  # what fails on purpose is no news
    for seed in SEEDS:
        story, _ = run_scenario(plan_of(seed))
        agreed = story.world.account.applied
        told = Recorded()
        told.steps.append(Step(b"", "", b"", told.snapshot()))  # records the feature level
        for number, applied in enumerate(agreed, 1):
            is_last = number == len(agreed)
            told.apply(encode_command(applied.command), look=is_last or number % LOOK_EVERY == 0)
        yield f"story {seed}", told.steps


def main(directory: Path, level: int, kinds: list[str]) -> None:
    """Write the files of these kinds, or of both."""
    if "scenes" in kinds or not kinds:
        write_journals(directory / "scenes.xz", scenes(level))
    if "stories" in kinds or not kinds:
        write_journals(directory / "stories.xz", stories())


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])

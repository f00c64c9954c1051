"""Write the journals of a release: `python journals_of_release.py DIRECTORY LEVEL [KIND]`, with its code.

`record.py` calls it; the README of `tests/data/releases` says what is in the files.
"""

import importlib
import logging
import sys
from collections.abc import Iterator
from pathlib import Path

from replay import Journal, write_journals
from scene import SCENES, Recorded, Scene

import croncord
from croncord.state.commands import encode_command

SEEDS = (1, 3, 5, 14)
"""Stories of the release's own simulation: small ones that differ."""
LOOK_EVERY = 25


def scenes(level: int) -> Iterator[Journal]:
    """Play every scene in a cluster at a level; those with what came later are left out."""
    modules = ["scenes_of_jobs", "scenes_of_runs", "scenes_of_access", "scenes_of_notices"]
    for number in range(2, level + 1):
        found = Path(__file__).parent.glob(f"scenes_since_{number}*.py")
        modules += sorted(path.stem for path in found)
    Scene.LEVEL = level
    for name in modules:
        importlib.import_module(name)
        for play in SCENES[name]:
            yield play.__name__, play().steps


def stories() -> Iterator[Journal]:
    """Have the cluster simulation of the release tell what was agreed in some of its stories."""
    tests = Path(croncord.__file__).parents[1] / "tests"
    sys.path[:0] = [str(tests), str(tests / "support"), str(tests / "simulation")]
    from cluster_story import plan_of, run_story  # noqa: PLC0415 - that of the release

    logging.disable()  # what fails on purpose is no news
    for seed in SEEDS:
        story, _ = run_story(plan_of(seed))
        agreed = story.world.account.applied
        told = Recorded()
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

"""Everything that users do, among faults and over weeks, judged by the four promises.

python -m tests.simulation.promises.scenario 7          one seed; a failure prints its short story
python -m tests.simulation.promises.scenario 0 200      200 seeds, starting at 0
"""

# ruff: noqa: T201 - a command-line tool

import argparse
import logging
import re
import sys
import time
import traceback
from collections import Counter
from typing import NamedTuple
from unittest import mock

from croncord.state.cluster.worker_orders import OrderTracker
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.world import Habits
from tests.simulation.promises.facts import Violation, when
from tests.simulation.promises.player import BrokenPromiseError, Player
from tests.simulation.promises.story import story_of
from tests.simulation.promises.world import MixedWorld
from tests.support.backend.services import fast_directory


class Result(NamedTuple):
    violation: Violation | None
    ended_at: float
    counts: Counter
    trace: list[str]


class _Bugs(logging.Handler):
    """Collects the exceptions that the product logs and survives."""

    def __init__(self, world):
        super().__init__(logging.ERROR)
        self._world = world

    def emit(self, record):
        if record.exc_info and not self._world.is_over:
            self._world.broken.append((record.getMessage(), record.exc_info[1]))


def play(story):
    async def judged(directory):
        habits = Habits(snapshot_entries=150)
        world = MixedWorld(story.seed, story.members, habits=habits, directory=directory)
        player, violation = Player(world, story), None
        try:
            with (
                mock.patch("croncord.net.http_client.call", world.internet.call),
                mock.patch.object(logging.getLogger("croncord"), "handlers", [_Bugs(world)]),
            ):
                await player.play()
        except BrokenPromiseError as broken:
            violation = broken.args[0]
        except AssertionError as error:
            violation = Violation("", "crash", "".join(traceback.format_exception(error)))
        world.is_over = True

        names = {key: job.name for _, it in player.history.setups for key, job in it.jobs.items()}

        def named(text):
            return re.sub("[0-9a-f]{16}", lambda it: names.get(it[0], it[0]), text)

        violation = violation and violation._replace(text=named(violation.text))
        return Result(violation, world.time, player.counts, [*map(named, world.trace)])

    # Workers get their orders in the order of a set, which would depend on memory addresses.
    by_name = mock.patch.object(OrderTracker, "__hash__", lambda it: sum(it.name.encode()))
    with fast_directory() as directory, by_name:
        return simulate(judged(directory), story.seed)


def shortened(story, result):
    """Remove steps for as long as the same rule stays broken. Return that story and its result."""
    steps = [it for it in story.steps if it.at <= result.ended_at]
    size = max(1, len(steps) // 4)
    while size:
        for start in reversed(range(0, len(steps), size)):
            rest = steps[:start] + steps[start + size :]
            tried = play(story._replace(steps=tuple(rest)))
            if tried.violation and tried.violation[:2] == result.violation[:2]:
                steps, result = rest, tried
        size //= 2
    return story._replace(steps=tuple(steps)), result


def explain(story, result):
    it = result.violation
    return f"{story}\n{when(result.ended_at)}  BROKEN: {it.promise}, {it.rule}: {it.text}"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, nargs="?", default=1, help="the number of seeds")
    parser.add_argument("--trace", action="store_true", help="print all that happened")
    parser.add_argument("--whole", action="store_true", help="do not shorten a failing story")
    arguments = parser.parse_args()
    logging.disable(logging.WARNING)
    failed = 0
    for seed in range(arguments.first, arguments.first + arguments.count):
        story, began = story_of(seed), time.process_time()
        result = play(story)
        verdict = ": ".join(result.violation)[:300] if result.violation else "passed"
        print(
            f"seed {seed}, {time.process_time() - began:.1f} s, {when(result.ended_at)}: {verdict}",
            flush=True,
        )
        failed += bool(result.violation)
        if result.violation and arguments.count == 1 and not arguments.whole:
            story, result = shortened(story, result)
        if arguments.trace:
            print(*result.trace, sep="\n")
        if result.violation and arguments.count == 1:
            print(explain(story, result))
    print(f"{failed} of {arguments.count} seeds failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())

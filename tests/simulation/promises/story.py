"""A story is drawn whole before it is played, so that steps can be removed from it."""

import random
from typing import NamedTuple

from tests.simulation.promises import actions, jobs
from tests.simulation.promises.actions import Draw, Step, step
from tests.simulation.promises.facts import (
    DAY,
    HOUR,
    MINUTE,
    NEWEST_LEVEL,
    PREVIOUS_LEVEL,
    times_of,
    when,
)

_SETUP_SECONDS = 3.0


class Story(NamedTuple):
    seed: int
    members: tuple[str, ...]
    level: int
    """The feature level at the beginning."""
    steps: tuple[Step, ...]

    def __str__(self):
        lines = [f"members: {', '.join(self.members)}; feature level {self.level}"]
        lines += [f"{when(it.at)}  {describe(it)}" for it in self.steps]
        return "\n".join(lines)


def describe(it):
    who = f"{it.account}: " if it.is_request else ""
    given = " ".join(f"{name}={value}" for name, value in it.given.items() if value != {})
    return f"{who}{it.action} {given}" + (f" for {it.lasts:g} s" if it.lasts else "")


def story_of(seed):
    """Each story has only some of the jobs and actions, so that those meet often."""
    rng = random.Random(f"story {seed}")
    names = rng.sample([*jobs.JOBS, jobs.CRON_JOB], rng.randint(2, 6))
    if {"a-load", "a-report"} & {*names}:
        names = [*dict.fromkeys(("a-load", "a-report", *names))]
    members = rng.choice([("n1",), ("n1",), ("n1", "n2", "n3")])
    draw = Draw(rng, names, rng.sample(jobs.CHANNELS, rng.randint(2, 4)), members)
    level, days = (
        rng.choice([*[PREVIOUS_LEVEL] * 2, *[NEWEST_LEVEL] * 6]),
        rng.choice([3, 3, 7, 7, 15]),
    )
    steps = [it._replace(at=_SETUP_SECONDS) for it in _setup(draw)]
    if level < NEWEST_LEVEL:
        steps.append(step("POST /cluster/release-level", after=rng.uniform(0, days / 2) * DAY))
    steps += _events(draw, days)
    steps = (it for it in steps if it.at < (days + 2) * DAY)
    return Story(seed, members, level, tuple(sorted(steps, key=lambda it: it.at)))


def _setup(draw):
    yield from (step("join", host=it) for it in jobs.WORKERS)
    yield from map(actions.create_token, actions.ACCOUNTS)
    yield from (actions.save_channel(it, it) for it in draw.channels)
    yield step("PUT /notifications/settings", body={"channels": draw.some_channels()})
    yield actions.save_secret()
    for name in draw.names:
        yield from actions.create_job(draw, name)


def _events(draw, days):
    rng, table = draw.rng, actions.USERS | actions.HOSTS
    names = sorted({"break a script", *rng.sample(sorted(table), rng.randint(6, len(table) // 2))})
    weights, at = [table[it][0] for it in names], MINUTE
    for name in rng.choices(names, weights, k=rng.randint(12, 32)):
        at = draw.now = _next_time(rng, at, days)
        is_limited = name in actions.USERS and rng.random() < (0.9 if name == "read" else 0.25)
        account = rng.choice(["team", *actions.ACCOUNTS]) if is_limited else "admin"
        for index, it in enumerate(table[name][1](draw)):
            is_undo = index and name != "read"
            yield it._replace(at=round(at + it.at, 2), account="admin" if is_undo else account)


def _next_time(rng, last, days):
    """Steps come in clusters, and most races are around a scheduled time."""
    nights = times_of([jobs.NIGHTLY], 0, days * DAY)
    return rng.choice(
        [
            last + rng.uniform(0, 5),
            last + rng.uniform(0, 20 * MINUTE),
            rng.choice(nights) + rng.choice([0, 0, 6, 12]) + rng.uniform(-2, 1),
            rng.choice(nights) + rng.uniform(-3 * HOUR + 2 * MINUTE, HOUR),
            rng.uniform(MINUTE, days * DAY),
        ]
    )

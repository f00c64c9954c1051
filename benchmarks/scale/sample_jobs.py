"""Seeded job definitions: scripts of 2 kB with 20 versions, team tags and mixed schedules."""

import random
from collections.abc import Iterator
from typing import NamedTuple

from croncord.domain.model import JobSpec

VERSIONS = 20
SCRIPT_BYTES = 2000
TEAMS = tuple(f"team{number}" for number in range(5))
DAILY, HOURLY, QUARTER_HOURLY = 86_400, 3600, 900

_PERIODS = (DAILY,) * 6 + (HOURLY,) * 3 + (QUARTER_HOURLY,)
_VERBS = ("backup", "export", "sync", "rotate", "reindex", "report", "verify", "archive")
_SUBJECTS = ("invoices", "orders", "customers", "sessions", "images", "payroll", "stock", "mail")
_LINES = (
    'rsync -a --timeout={number} "/srv/{subject}/{key}/" "$TARGET/{subject}-{other}/"',
    'pg_dump --table {subject}_{key} --jobs {small} --file "$WORK/{verb}-{number}.sql" {other}',
    'curl -fsS --retry {small} "https://{subject}.example.com/v{small}/{verb}?batch={key}"',
    "find \"$WORK/{subject}\" -name '{other}-*.csv' -mtime +{small} -print",
    'echo "{verb} of {subject} shard {key} finished, up to {number} {other} remain"',
    'test "$(wc -l < "$WORK/{subject}-{key}.csv")" -gt {number} || return {small}',
    'gzip -{small} --keep "$WORK/{subject}/{verb}-{other}-{key}.json"',
    "# OPS-{number}: {verb} the {subject} before the {other}, at most {small} times",
)


class SampleJob(NamedTuple):
    """A job that is due at each Unix time `t` with `t % period == offset`."""

    id: str
    name: str
    period: int
    offset: int
    tags: tuple[str, ...]

    @property
    def schedule(self) -> str:
        hour, minute, second = self.offset // 3600, self.offset // 60 % 60, self.offset % 60
        minutes = f"{minute}/15" if self.period == QUARTER_HOURLY else minute
        return f"{second} {minutes} {hour if self.period == DAILY else '*'} * * *"

    def last_due(self, at: int) -> int:
        """Return the last scheduled time that is not after `at`."""
        return at - (at - self.offset) % self.period

    def versions(self) -> Iterator[JobSpec]:
        """Yield the definitions, oldest first. Each edit replaces one or two lines."""
        rng = random.Random(self.id)
        lines: list[str] = []
        while len(self._script(lines)) < SCRIPT_BYTES:
            lines.append(_line(rng))
        for _ in range(VERSIONS):
            for _ in range(rng.randint(1, 2)):
                lines[rng.randrange(len(lines))] = _line(rng)
            yield JobSpec(
                name=self.name,
                description=f"Runs {self.name} for {self.tags[0]}. The runbook is in the wiki.",
                owner=f"{self.tags[0]}@example.com",
                script=self._script(lines),
                schedule=(self.schedule,),
                tags=self.tags,
                timeout_seconds=600,
            )

    def _script(self, lines: list[str]) -> str:
        """Put the commands into a function that is never called, because the jobs really run."""
        body = "".join(f"  {line}\n" for line in lines)
        return f"#!/bin/bash\n# {self.name}\nset -euo pipefail\n\nwork() {{\n{body}}}\n"


def sample_jobs(count: int, seed: int) -> list[SampleJob]:
    """Return the jobs. Each team has a fifth of the jobs of each period."""
    rng = random.Random(seed)
    jobs = []
    for number in range(count):
        verb, subject = rng.choice(_VERBS), rng.choice(_SUBJECTS)
        period = _PERIODS[number // len(TEAMS) % len(_PERIODS)]
        team, stage = TEAMS[number % len(TEAMS)], rng.choice(("prod", "prod", "staging"))
        jobs.append(
            SampleJob(
                id=f"{rng.getrandbits(64):016x}",
                name=f"{verb}-{subject}-{number:05}",
                period=period,
                offset=rng.randrange(period),
                tags=(team, stage, verb, subject, f"rack-{rng.randrange(40)}"),
            )
        )
    return jobs


def _line(rng: random.Random) -> str:
    return rng.choice(_LINES).format(
        verb=rng.choice(_VERBS),
        subject=rng.choice(_SUBJECTS),
        other=rng.choice(_SUBJECTS),
        key=f"{rng.getrandbits(32):08x}",
        number=rng.randrange(10_000),
        small=rng.randint(1, 9),
    )

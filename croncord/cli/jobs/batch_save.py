"""Sequential saving of many jobs, with an error for each rejected job."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from croncord.cli import format as fmt
from croncord.cli.output import note
from croncord.cli.progress import Steps
from croncord.errors import (
    Conflict,
    CronCordError,
    Forbidden,
    Invalid,
    Malformed,
    NoLeader,
    NotFound,
    NotReady,
    TooLarge,
    Unauthenticated,
)

Step = tuple[str, Callable[[], Awaitable[object]]]
"""A job name and the operation to perform on it."""

_ABOUT_ONE_JOB = (Invalid, Conflict, NotFound, TooLarge)
NOT_APPLIED = (Forbidden, Unauthenticated, Malformed, NoLeader, NotReady)


class BatchSave:
    """A sequence of steps and their results."""

    def __init__(self, steps: Sequence[Step], *, continue_if_forbidden: bool = False) -> None:
        self._tolerated = (*_ABOUT_ONE_JOB, Forbidden) if continue_if_forbidden else _ABOUT_ONE_JOB
        self._steps = steps
        self.done: list[str] = []
        self.uncertain: list[str] = []
        self.refused: dict[str, CronCordError] = {}

    async def run(self, doing: str) -> None:
        """Run all steps, continuing after a rejected job.

        An error that would affect all remaining jobs, such as NoLeader, or an interruption is
        raised after printing which changes were applied.
        """
        try:
            with Steps(doing, len(self._steps)) as progress:
                for name, save in self._steps:
                    progress.step(name)
                    try:
                        await save()
                    except self._tolerated as error:
                        self.refused[name] = error
                    else:
                        self.done.append(name)
        except CronCordError as error:
            self._report(is_unknown=not isinstance(error, NOT_APPLIED))
            raise
        except BaseException:
            self._report(is_unknown=True)
            raise

    def _report(self, *, is_unknown: bool) -> None:
        rest = [name for name, _ in self._steps[len(self.done) + len(self.refused) :]]
        self.uncertain = rest[:1] if is_unknown else []
        note(f"Stopped after {len(self.done)} of {fmt.plural(len(self._steps), 'change')}.")
        for heading, names in (
            ("Applied", self.done),
            ("May or may not have been applied", self.uncertain),
            ("Not applied", [*self.refused, *rest[len(self.uncertain) :]]),
        ):
            if names:
                note(f"{heading}: {fmt.printable(', '.join(names))}")


CHANGED: Final = {"create": "created", "update": "updated", "unchanged": "unchanged"}
"""The past-tense label of each kind of change."""

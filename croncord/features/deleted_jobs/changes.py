"""What deleting, restoring and purging share: rejections by job, and committing in parts."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, TypeVar

from croncord.domain.model import Job
from croncord.errors import Conflict, CronCordError, Forbidden, VersionChanged
from croncord.service.idempotency import handling_repetition

T = TypeVar("T")
_SHOWN: Final = 10


class Rejection(NamedTuple):
    job: Job
    error: CronCordError


def require_none(rejections: Sequence[Rejection], *, is_single: bool) -> None:
    """Raise the error of the only job, or one error that names each rejected job."""
    if not rejections:
        return
    if is_single:
        raise rejections[0].error
    shown = rejections[:_SHOWN]
    messages = [f"{it.job.name}: {it.error.message}" for it in shown]
    if more := len(rejections) - len(shown):
        messages.append(f"and {more:,} more")
    hints = dict.fromkeys(it.error.hint for it in shown if it.error.hint)
    hint = " ".join(["No job was changed.", *hints])
    for kind in (Forbidden, VersionChanged):
        if all(isinstance(it.error, kind) for it in rejections):
            raise kind("; ".join(messages), hint=hint)
    raise Conflict("; ".join(messages), hint=hint)


async def commit_parts(
    parts: Sequence[Sequence[T]], commit: Callable[[Sequence[T]], Awaitable[object]], done: str
) -> None:
    """Commit the parts in order. An error says how many jobs were `done` before it.

    Only the last part gets the request's idempotency key, so a known key means that all are done.
    """
    count = 0
    total = sum(map(len, parts))
    for part in parts:
        try:
            with handling_repetition(enabled=part is not parts[-1]):
                await commit(part)
        except CronCordError as error:
            if count:
                error.message = (
                    f"{count:,} of {total:,} jobs were {done}; the next step failed: "
                    f"{error.message}"
                )
            raise
        count += len(part)

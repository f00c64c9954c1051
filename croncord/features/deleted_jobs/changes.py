"""What deleting, restoring and purging share: rejections by job, and committing in parts."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeVar

from croncord.domain.model import Job
from croncord.errors import Conflict, CronCordError, Forbidden, VersionChanged
from croncord.operations.job_plans import CHANGE_BYTES_MAX, CHANGES_MAX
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


def in_parts(items: Iterable[T], sizes: Iterable[int] | None = None) -> list[list[T]]:
    """Split the items, which have these sizes in bytes, into parts that fit one atomic change."""
    parts: list[list[T]] = []
    remaining, used = iter(sizes or ()), 0
    for item in items:
        size = next(remaining, 0)
        if not parts or len(parts[-1]) == CHANGES_MAX or used + size > CHANGE_BYTES_MAX:
            parts.append([])
            used = 0
        parts[-1].append(item)
        used += size
    return parts


async def commit_parts(
    parts: Sequence[Sequence[T]], commit: Callable[[Sequence[T]], Awaitable[object]], done: str
) -> None:
    """Commit the parts in order. An error says how many jobs were `done` before it.

    Only the last part gets the request's idempotency key, so a known key means that all are done.
    """
    count, total = 0, sum(map(len, parts))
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

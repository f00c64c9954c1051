"""One message for people in place of the routine notifications that a service has no room for.

The delivery history lists each replaced notification as `dropped`. Webhook and command channels
never get such a message.
"""

import shlex
from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.model import Delivery, Kind, Notification
from croncord.domain.notifications.text import COMBINED
from croncord.domain.runs.explanation import span
from croncord.domain.runs.record import run_id
from croncord.text.format import plural

COUNTED: Final = "only counted in a combined message, to stay within the service's limits"
"""What the delivery history says about each of them."""
_JOBS_NAMED: Final = 20
_WHAT: Final[dict[Kind, str]] = {
    "warning": "had a warning",
    "unusual": "behaved unusually",
    "output": "printed output",
    "success": "succeeded",
}
"""The worst first."""


def digest(deliveries: Sequence[Delivery], now: datetime, *, dropped: int) -> Delivery:
    """Return what to send. `dropped`: how many more the full queue has dropped."""
    by_job: defaultdict[str, Counter[Kind]] = defaultdict(Counter)
    for it in deliveries:
        by_job[it.notice.job][it.notice.kind] += 1 + it.notice.more
    total = sum(by_job.values(), Counter[Kind]())
    jobs = sorted(by_job, key=lambda job: ([-by_job[job][it] for it in _WHAT], job))
    first = deliveries[0]
    last = deliveries[-1]
    period = span(max(1, round((now - first.created_at).total_seconds())))
    named = shlex.quote(jobs[0]) if len(jobs) == 1 else "NAME"
    lines = [
        f"{_counts(total)} ({jobs[0] if len(jobs) == 1 else plural(len(jobs), 'job')})",
        f"These notifications of the last {period} are combined to stay within the service's limits.",
        f"The runs have their output. To list them, run: croncord run list --job {named}",
    ]
    if dropped:
        lines.append(f"The full queue has dropped {plural(dropped, 'earlier notification')}.")
    if len(jobs) > 1:
        lines += [f"- {job}: {_counts(by_job[job])}" for job in jobs[:_JOBS_NAMED]]
    if len(jobs) > _JOBS_NAMED:
        lines.append(f"… and {plural(len(jobs) - _JOBS_NAMED, 'more job')}.")
    notification = Notification(
        kind=next(it for it in _WHAT if it in total),
        at=now,
        job_id=first.notice.job_id if len(jobs) == 1 else "",
        reason=COMBINED,
        detail="\n".join(lines),
    )
    key = run_id(first.id, first.created_at, f"combined:{last.id}", first.channel)
    return replace(first, id=key, notice=notification)


def _counts(counts: Counter[Kind]) -> str:
    return ", ".join(f"{plural(counts[it], 'run')} {_WHAT[it]}" for it in _WHAT if counts[it])

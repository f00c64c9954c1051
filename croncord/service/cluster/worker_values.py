"""Sanitizes the values that a worker reports, because members use and forward them.

Results and status reports are corrected, not rejected: a worker would resend them forever.
"""

import math
import re
from datetime import MAXYEAR, UTC, datetime, timedelta
from typing import Final

import msgspec
from msgspec.structs import replace

from croncord.domain.expiry import WORKER_CA, Expiry
from croncord.domain.node_model import Node
from croncord.errors import Malformed
from croncord.protocol.capability_faults import bounded_faults
from croncord.protocol.file_checks import EXCEPTIONS_MAX, STATUS_TEXTS, FileStatuses
from croncord.protocol.vitals import OFF_PERIODS_MAX, Vitals
from croncord.state.runs.results import RunResult
from croncord.text.error_line import ERROR_CHARACTERS
from croncord.text.script_outputs import Items

TEXT_CHARACTERS_MAX: Final = 300
"""Longest text in a worker's status report. Members forward all reports in one bounded message."""
RESULT_TEXT_CHARACTERS_MAX: Final = 4000
NODE_BYTES_MAX: Final = 64 * 1024
_IMAGE_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128}")
_NUMBER_MAX: Final = 2**53
_CLOCK_OFFSET_MS_MAX: Final = 100 * 366 * 86_400_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_CLOCK_TOLERANCE: Final = timedelta(minutes=5)


def bounded_node(node: Node, now: datetime) -> Node:
    """Return a worker's description of itself with the member's time. Raises Malformed."""
    if max(map(len, (node.version, node.boot, node.tzdata))) > TEXT_CHARACTERS_MAX:
        raise Malformed("the worker's version or boot ID is too long")
    if len(node.service_user) > TEXT_CHARACTERS_MAX or not node.service_user.isprintable():
        raise Malformed("the worker's Unix user is too long or has control characters")
    if len(msgspec.msgpack.encode(node)) > NODE_BYTES_MAX:
        raise Malformed(f"the worker's labels exceed {NODE_BYTES_MAX} bytes")
    return replace(node, up=True, joined_at=now, changed_at=now)


def bounded_result(result: RunResult, now: datetime) -> RunResult:
    """Return a result with its times, numbers and texts clamped to plausible ranges."""
    messages = result.messages
    items = Items()
    for item in messages.items:
        items.read(f"::item {item}".encode())
    return replace(
        result,
        started_at=result.started_at and past_instant(result.started_at, now),
        finished_at=past_instant(result.finished_at, now),
        signalled_at=result.signalled_at and past_instant(result.signalled_at, now),
        cpu_seconds=result.cpu_seconds and _amount(result.cpu_seconds),
        excerpt=result.excerpt[:RESULT_TEXT_CHARACTERS_MAX],
        error=result.error[:ERROR_CHARACTERS],
        fault=result.fault and replace(result.fault, error=result.fault.error[:ERROR_CHARACTERS]),
        execution=result.execution and result.execution.bounded(),
        detail=result.detail[:RESULT_TEXT_CHARACTERS_MAX],
        image_digest=result.image_digest if _IMAGE_DIGEST.fullmatch(result.image_digest) else "",
        messages=replace(
            messages,
            progress=messages.progress and _amount(messages.progress, 100),
            metrics={name: it for name, it in messages.metrics.items() if math.isfinite(it)},
            items=tuple(items.values),
            items_error=items.error or messages.items_error[:TEXT_CHARACTERS_MAX],
            members=(),
        ),
    )


def bounded_vitals(vitals: Vitals, now: datetime) -> Vitals:
    """Return a status report with bounded sizes and numbers."""
    offset_ms = vitals.clock_offset_ms
    return replace(
        vitals,
        at=vitals.at if vitals.at.tzinfo and _EPOCH.year <= vitals.at.year < MAXYEAR else now,
        clock_offset_ms=offset_ms
        and max(-_CLOCK_OFFSET_MS_MAX, min(offset_ms, _CLOCK_OFFSET_MS_MAX)),
        cpu_percent=_amount(vitals.cpu_percent),
        load_1m=_amount(vitals.load_1m),
        uptime_seconds=_amount(vitals.uptime_seconds, _CLOCK_OFFSET_MS_MAX // 1000),
        progress={run_id: _amount(done, 100) for run_id, done in vitals.progress.items()},
        script_seconds={
            run_id: _amount(seconds, _CLOCK_OFFSET_MS_MAX // 1000)
            for run_id, seconds in vitals.script_seconds.items()
        },
        awaited_files=_if_valid(vitals.awaited_files),
        users=vitals.users and vitals.users.bounded(),
        expiries=tuple(filter(_is_ca_copy, vitals.expiries[:1])),
        off_periods=tuple(
            (since, until)
            for since, until in vitals.off_periods[:OFF_PERIODS_MAX]
            if 0 <= since < until <= (now + _CLOCK_TOLERANCE).timestamp()
        ),
        faults=bounded_faults(vitals.faults),
        version=vitals.version[:TEXT_CHARACTERS_MAX],
        pressure=vitals.pressure[:TEXT_CHARACTERS_MAX],
        groups_lack=vitals.groups_lack[:TEXT_CHARACTERS_MAX],
        daemon_user=vitals.daemon_user[:TEXT_CHARACTERS_MAX],
    )


def _is_ca_copy(it: Expiry) -> bool:
    if it.what != WORKER_CA or not (it.starts_at.tzinfo and it.ends_at.tzinfo):
        return False
    return _EPOCH <= it.starts_at < it.ends_at and it.ends_at.year < MAXYEAR


def _if_valid(files: FileStatuses | None) -> FileStatuses | None:
    if files is None or len(files.exceptions) > EXCEPTIONS_MAX:
        return None
    return files if {files.usual, *files.exceptions.values()} <= {"", *STATUS_TEXTS} else None


def past_instant(instant: datetime, now: datetime) -> datetime:
    """Return the time of a past event, or `now` if it cannot have happened then."""
    return instant if _EPOCH <= instant <= now + _CLOCK_TOLERANCE else now


def _amount(value: float, limit: int = _NUMBER_MAX) -> float:
    return min(value, float(limit)) if value >= 0 else 0.0  # also for NaN

"""Run history encoding, index keys and filter matching. Pure.

A record's key is its run ID: 24 characters that sort by scheduled time. An index key is the value,
a zero byte and the run ID. Values too long for a key are replaced by their digest.
"""

import base64
import hashlib
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice
from operator import attrgetter
from typing import Final, TypeVar

import msgspec

from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState
from croncord.domain.runs.record import Run, milliseconds
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import day_of, with_check, without_check
from croncord.logs.output.keys import pack_run as _pack_id
from croncord.protocol.ports import RunFilter

T = TypeVar("T")

INDEXED: Final = ("job_id", "state", "reason", "node", "trigger", "flow")
"""Fields of `Run` and of `RunFilter` that have an index each."""
PAIR: Final = "job_state"
"""Combined index, which avoids scanning all records of a job that rarely fails."""

NOT_SKIPPED: Final = tuple(sorted({*RunState} - OPEN_STATES - {RunState.SKIPPED}))
"""All final states except `skipped`."""
SKIPPING: Final = tuple(sorted({*Reason} - {Reason.PAUSED, Reason.WARNING}))
"""Every reason that a skipped run of a job that is not paused may have, in any release.

A query that hides the skips of paused jobs looks up each of these reasons. `warning` is left out,
because only successes have it, and they can be many.
"""

_VALUE_BYTES_MAX = 256
_ID_BYTES = 15
_ID_CHARACTERS = 24
_TIME_CHARACTERS = 10
_AFTER_ALL = b"~"

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Run)


class _JobOfRun(msgspec.Struct, gc=False):
    job_id: str


_job_decoder = msgspec.msgpack.Decoder(_JobOfRun)


_FIELDS = msgspec.structs.fields(Run)
_DEFAULTS = {
    field.name: field.default
    if field.default_factory is msgspec.NODEFAULT
    else field.default_factory()
    for field in _FIELDS
}


def pack_run(run: Run) -> bytes:
    """Encode a run record, omitting the fields that have their default value."""
    values = {name: getattr(run, name) for name in _DEFAULTS}
    return with_check(
        _encoder.encode({name: value for name, value in values.items() if value != _DEFAULTS[name]})
    )


def unpack_run(data: bytes) -> Run:
    """Decode a run record. Raises DamagedError."""
    return _decode(_decoder, data)


def job_id_of(data: bytes) -> str:
    """Return the job id of a stored record without decoding the rest. Raises DamagedError."""
    return _decode(_job_decoder, data).job_id


def _decode(decoder: "msgspec.msgpack.Decoder[T]", data: bytes) -> T:
    body = without_check(data)
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, ValueError) as error:
        raise DamagedError(f"a run record is corrupted: {error}") from error


def index_prefix(value: str) -> bytes:
    """Return the index key prefix for a field value."""
    encoded = value.encode()
    if len(encoded) > _VALUE_BYTES_MAX or b"\0" in encoded:
        encoded = b"\x01" + hashlib.blake2b(encoded, digest_size=16).hexdigest().encode()
    return encoded + b"\0"


def index_keys(run: Run) -> Iterator[tuple[str, bytes]]:
    """Yield a record's index entries as (table, key). Empty fields are not indexed."""
    for field in INDEXED:
        value = getattr(run, field)
        if value:
            yield field, index_prefix(str(value)) + run.id.encode()
    yield pair_key(run)


def pair_key(run: Run) -> tuple[str, bytes]:
    """Return a record's entry in the job and state index."""
    return PAIR, index_prefix(run.job_id) + index_prefix(run.state) + run.id.encode()


def wanted_prefixes(where: RunFilter) -> list[tuple[str, bytes]]:
    """Return the index prefixes that a matching record must all have."""
    wanted = {name: index_prefix(value) for name in INDEXED if (value := getattr(where, name))}
    if where.job_id and where.state:
        wanted = {PAIR: wanted.pop("job_id") + wanted.pop("state")} | wanted
    return list(wanted.items())


def bounds(where: RunFilter, before: str) -> tuple[bytes, bytes]:
    """Return the filter's key range, with an exclusive end."""
    low = first_id(where.since) if where.since is not None else b""
    high = first_id(where.until) if where.until is not None else _AFTER_ALL
    if before:
        high = min(high, before.encode())
    return low, high


def day_of_id(run_id: str) -> str:
    """Return the UTC day of a run's scheduled time as `YYYYMMDD`."""
    return _day_of_time(run_id[:_TIME_CHARACTERS])


@lru_cache(maxsize=256)
def _day_of_time(prefix: str) -> str:
    return day_of(_pack_id(prefix.ljust(_ID_CHARACTERS, "0")))[-8:]


def day_ids(day: str) -> tuple[str, str]:
    """Return the ID range of a UTC day (`YYYYMMDD`), with an exclusive end."""
    start = datetime.strptime(day, "%Y%m%d").replace(tzinfo=UTC)
    return first_id(start).decode(), first_id(start + timedelta(days=1)).decode()


def first_id(instant: datetime) -> bytes:
    """Return a key above the IDs of all runs scheduled before `instant`, and no others."""
    stamp = max(0, milliseconds(instant) + bool(instant.microsecond % 1000))
    raw = stamp.to_bytes(6, "big").ljust(_ID_BYTES, b"\0")
    return base64.b32hexencode(raw).lower()


def newest_matching(runs: Iterable[Run], where: RunFilter, limit: int, before: str) -> list[Run]:
    """Return a page of these records. There can be thousands, so cheap tests come first."""
    if flow := where.flow:
        runs = [run for run in runs if run.flow == flow]
    low, high = (bound.decode() for bound in bounds(where, before))
    ordered = sorted((run for run in runs if low <= run.id < high), key=attrgetter("id"))
    return list(islice((run for run in reversed(ordered) if matches(run, where)), max(0, limit)))


def matches(run: Run, where: RunFilter) -> bool:
    for field in INDEXED:
        wanted = getattr(where, field)
        if wanted and str(getattr(run, field) or "") != wanted:
            return False
    if where.job_ids is not None and run.job_id not in where.job_ids:
        return False
    if run.reason is Reason.NOTHING_TO_DO and not where.idle:
        return False
    if run.state is RunState.SKIPPED:
        is_paused = run.reason is Reason.PAUSED and not where.reason
        if not where.skipped or (is_paused and not where.paused):
            return False
    low, high = bounds(where, "")
    return low <= run.id.encode() < high

"""Stores the retention cutoffs of each job in a table of the run history."""

import logging
from collections.abc import Mapping
from typing import Final

import msgspec

from croncord.domain.retention import Cutoff, Cutoffs
from croncord.domain.runs.lifecycle import RunState
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import with_check, without_check
from croncord.logs.store import Reading, Writing

CUTOFFS: Final = "cutoffs"
_decoder = msgspec.msgpack.Decoder(dict[RunState, Cutoff])
_log = logging.getLogger(__name__)


def load_cutoffs(reading: Reading) -> Cutoffs:
    cutoffs = Cutoffs()
    shared: dict[Cutoff, Cutoff] = {}
    for key, value in reading.from_key(CUTOFFS, b""):
        try:
            stored = _decoder.decode(without_check(value)).items()
            cutoffs.by_job[key.decode()] = {
                state: shared.setdefault(it, it) for state, it in stored
            }
        except (DamagedError, msgspec.DecodeError, ValueError) as error:
            _log.warning("ignoring the retention cutoffs of job %r: %s", key, error)
    cutoffs.newest = max((it.at for it in shared), default=cutoffs.newest)
    return cutoffs


def store_cutoffs(writing: Writing, changed: Mapping[str, dict[RunState, Cutoff] | None]) -> None:
    for job_id, cutoffs in changed.items():
        if cutoffs is None:
            writing.delete(CUTOFFS, job_id.encode())
        else:
            writing.put(CUTOFFS, job_id.encode(), with_check(msgspec.msgpack.encode(cutoffs)))

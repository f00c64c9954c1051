"""Seeded run history: the run records and logs that the default retention keeps of the sample jobs.

Of 1,000 scheduled runs, 30 fail, 2 time out, 13 are skipped and 2 are missed. Runs that failed have a
short log, as have all runs of every tenth job. One in 2,000 has a log of 20 kB; the others have none.
"""

import asyncio
import hashlib
import random
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from msgspec.structs import replace
from sample_jobs import DAILY, VERSIONS, SampleJob

from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import LogInfo, Run, milliseconds, run_id
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.logs.output.disk import Batch
from croncord.logs.output.keys import LogRow, pack
from croncord.protocol.log_frames import END, STDOUT, encode_frame
from croncord.protocol.ports import LogKey

NODES = ("n1", "n2", "n3")
TERM = 7
BATCH = 50_000
KEPT_DAYS, KEPT_RUNS, KEPT_FAILURES = 90, 1000, 100
"""The default retention."""

_RESULTS = (
    *[RunState.SUCCEEDED] * 953,
    *[RunState.FAILED] * 30,
    *[RunState.TIMED_OUT] * 2,
    *[RunState.SKIPPED] * 13,
    *[RunState.MISSED] * 2,
)
_NOT_STARTED = {RunState.SKIPPED: Reason.OVERLAP, RunState.MISSED: Reason.NO_QUORUM}
_REPLICAS = [NODES[first:] + NODES[:first] for first in range(len(NODES))]
_SHORT = "".join(f"copied part {part} of 8: 1,234 objects\n" for part in range(1, 9))
_FAILURE = "connecting to db-7.example.com\nerror: connection refused\n"
_LONG = "".join(f"{line * 2654435761 % 2**32:08x} copied object {line}\n" for line in range(750))


def kept_runs(job: SampleJob, until: int) -> Iterator[tuple[int, int]]:
    """Yield the scheduled time and the result number of each kept run, newest first."""
    rng = random.Random(job.id)
    oldest = (until // DAILY - KEPT_DAYS) * DAILY
    runs = failures = 0
    for due in range(job.last_due(until), oldest, -job.period):
        result = int(rng.random() * len(_RESULTS))
        if _RESULTS[result] not in _NOT_STARTED:
            has_failed = _RESULTS[result] is not RunState.SUCCEEDED
            runs, failures = runs + 1, failures + has_failed
            if runs > KEPT_RUNS and not (has_failed and failures <= KEPT_FAILURES):
                continue
        yield due, result


def sample_run(job: SampleJob, due: int, result: int) -> Run:
    """Return a run record with the fields that a real node sets."""
    at, state = datetime.fromtimestamp(due, UTC), _RESULTS[result]
    decided = at - timedelta(milliseconds=970)
    fields = {
        "id": run_id(job.id, at),
        "job_id": job.id,
        "job": job.name,
        "job_version": VERSIONS,
        "script_sha256": job.id * 4,
        "nominal_time": at,
        "due_at": at,
        "trigger": Trigger.SCHEDULE,
        "state": state,
        "decided_at": decided,
        "decided_by": "node:n1",
        "decided_term": TERM,
    }
    if state in _NOT_STARTED:
        return Run(**fields, reason=_NOT_STARTED[state], finished_at=at)  # type: ignore[arg-type]
    replicas, output = _REPLICAS[result % len(NODES)], _output(job, due, result)
    return Run(
        **fields,  # type: ignore[arg-type]
        node=replicas[0],
        replicas=replicas,
        fence=due,
        assigned_at=decided,
        assigned_by="node:n1",
        assigned_term=TERM,
        claimed_at=decided,
        started_at=at,
        finished_at=at + timedelta(milliseconds=2000 + 20 * result),
        ended_by=f"node:{replicas[0]}",
        exit_code={RunState.SUCCEEDED: 0, RunState.FAILED: 1}.get(state),
        cpu_seconds=0.25,
        max_rss_bytes=3_072_000,
        log=_LOGS[output],
        excerpt=output[-70:],
    )


def _output(job: SampleJob, due: int, result: int) -> str:
    if _RESULTS[result] is not RunState.SUCCEEDED:
        return _FAILURE
    if result == 0 and due % 2:
        return _LONG
    return "" if job.offset % 10 else _SHORT


_LOGS = {
    text: LogInfo(
        bytes=len(text),
        lines=text.count("\n"),
        sha256=hashlib.sha256(text.encode()).hexdigest(),
        complete=True,
    )
    for text in ("", _SHORT, _FAILURE, _LONG)
}


async def write_history(directory: Path, jobs: Sequence[SampleJob], until: int) -> int:
    """Write `ledger` and `logs` of a data directory, oldest run first; returns the number of runs."""
    # One integer per run, because five million tuples would need a gigabyte.
    runs = sorted(
        (due * len(jobs) + number) * len(_RESULTS) + result
        for number, job in enumerate(jobs)
        for due, result in kept_runs(job, until)
    )
    run_history = await RunHistoryStore.start(directory / "ledger")
    logs = await LogStore.start(directory / "logs")
    try:
        short_logs = await _short_logs(logs, datetime.fromtimestamp(until, UTC))
        for first in range(0, len(runs), BATCH):
            batch = []
            for packed in runs[first : first + BATCH]:
                rest, result = divmod(packed, len(_RESULTS))
                due, number = divmod(rest, len(jobs))
                batch.append(sample_run(jobs[number], due, result))
            await _write_logs(logs, batch, short_logs)
            run_history.put(batch)
            await run_history.flush()
    finally:
        await logs.stop()
        await run_history.stop()
    return len(runs)


async def _short_logs(logs: LogStore, at: datetime) -> dict[LogInfo, LogRow]:
    """Return the index entries that the store writes for the logs that fit into its index."""
    entries = {}
    for number, text in enumerate(("", _SHORT, _FAILURE)):
        key = LogKey(run_id("template", at, str(number)), 1)
        await _write_log(logs, key, at, text)
        entry = logs.local.row(key)
        assert entry is not None
        entries[entry.info] = entry
        await logs.delete([key])
    return entries


async def _write_logs(logs: LogStore, runs: list[Run], short: Mapping[LogInfo, LogRow]) -> None:
    started = [(LogKey(run.id, 1), run) for run in runs if not run.never_started]
    long = [(key, run) for key, run in started if run.log not in short]
    entries = [
        (pack(key), replace(short[run.log], started_ms=milliseconds(run.due_at)))
        for key, run in started
        if run.log in short
    ]
    logs.local.disk.write(Batch(sequence=0, oldest_needed=0, rows=entries))
    await asyncio.gather(*(_write_log(logs, key, run.due_at, _LONG) for key, run in long))


async def _write_log(logs: LogStore, key: LogKey, at: datetime, text: str) -> None:
    frames = encode_frame(STDOUT, text.encode(), 0) if text else b""
    await logs.open(key, started_at=at)
    await logs.append(key, 0, frames + encode_frame(END, b"", 0))
    assert await logs.close(key) == _LOGS[text]

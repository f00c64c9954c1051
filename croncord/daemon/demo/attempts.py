"""Attempts in the past: the results, logs and artifacts that a node would have stored."""

import hashlib
import random
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock import to_milliseconds
from croncord.daemon.demo.shell import Shell
from croncord.domain.model import Job
from croncord.domain.runs.annotations import MessageReader
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import NO_FILES, LogInfo, Run, RunFiles
from croncord.logs.output.counters import Tally
from croncord.node.agent.inputs import Inputs, attempt_environment
from croncord.node.process.diagnosis import LogEnd
from croncord.protocol.artifacts import FullFrames, KeptFile, Listing
from croncord.protocol.log_frames import END, Frame, decode_frames, encode_frame
from croncord.protocol.ports import LogKey
from croncord.state.runs.results import RunResult

_MIB: Final = 1024 * 1024


class Attempts:
    """Runs scripts for past times, and collects their logs. No attempt lasts beyond `end`."""

    def __init__(self, shell: Shell, directory: Path, end: datetime) -> None:
        self.logs: dict[LogKey, tuple[bytes, LogInfo]] = {}
        self._shell = shell
        self._directory = directory
        self._end = end

    def run(self, run: Run, job: Job, script: str, upstream: Sequence[Run]) -> RunResult:
        """Return the result of a claimed run."""
        assert run.node is not None
        assert run.claimed_at is not None
        key = LogKey(run.id, run.attempt)
        chance = random.Random(f"{run.id}/{run.attempt}")  # noqa: S311  # sample data
        environment = attempt_environment(run, job, run.node, Inputs())
        for earlier in upstream:
            outputs = earlier.messages.outputs.items()
            environment |= {f"CRONCORD_OUTPUT_{name}": value for name, value in outputs}
        # The steps of a workflow run share a directory, in which each job has its own.
        files = self._directory / run.flow_id / run.job
        if "CRONCORD_FILES" in script:
            files.mkdir(parents=True)
        environment |= {"CRONCORD_FILES": str(files), "CRONCORD_UPSTREAM_FILES": str(files.parent)}
        transcript = self._shell.run(script, environment, seed=chance.getrandbits(15))

        started_at = min(run.claimed_at + timedelta(milliseconds=chance.randint(3, 12)), self._end)
        seconds = transcript.seconds + chance.uniform(0.02, 0.3)
        finished_at = to_milliseconds(min(started_at + timedelta(seconds=seconds), self._end))
        pace = (finished_at - started_at).total_seconds() / seconds
        frames = [
            Frame(line.stream, 0, int(1000 * pace * line.seconds), line.text)
            for line in transcript.lines
        ]
        log_end = LogEnd()
        messages = MessageReader()
        log_end.feed(frames)
        for frame in frames:
            messages.feed(frame.stream, frame.payload)
        return RunResult(
            run_id=run.id,
            attempt=run.attempt,
            state=RunState.FAILED if transcript.exit_code else RunState.SUCCEEDED,
            started_at=started_at,
            finished_at=finished_at,
            exit_code=transcript.exit_code,
            cpu_seconds=round(seconds * chance.uniform(0.1, 0.2), 3),
            max_rss_bytes=chance.randint(4 * _MIB, 6 * _MIB),
            log=self.keep_log(key, frames),
            excerpt=log_end.excerpt(),
            error=log_end.error({"outcome": "exited"}) if transcript.exit_code else "",
            messages=messages.end(),
            files=self._keep_files(key, files),
        )

    def keep_log(self, key: LogKey, frames: Sequence[Frame]) -> LogInfo:
        output = b"".join(encode_frame(it.stream, it.payload, it.milliseconds) for it in frames)
        return self._keep(key, output + encode_frame(END, b"", 0))

    def _keep_files(self, key: LogKey, directory: Path) -> RunFiles:
        if not directory.exists():
            return NO_FILES
        contents = {path.name: path.read_bytes() for path in sorted(directory.iterdir())}
        if not contents:
            return NO_FILES
        kept = tuple(
            KeptFile(name=name, size=len(data), sha256=hashlib.sha256(data).hexdigest())
            for name, data in contents.items()
        )
        data = b"".join(contents.values())
        frames = FullFrames()
        framed = frames.add(data + msgspec.json.encode(Listing(files=kept))) + frames.end()
        return RunFiles(count=len(kept), bytes=len(data), stored=self._keep(key.files, framed))

    def _keep(self, key: LogKey, framed: bytes) -> LogInfo:
        tally = Tally()
        tally.add(decode_frames(framed)[0])
        self.logs[key] = framed, tally.final()
        return tally.final()

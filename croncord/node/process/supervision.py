"""Daemon-side supervision of one attempt: stores its log and collects its result.

The shim does the actual work, so supervision can stop at any time and resume after a daemon
restart. `croncord.node.process.orphaned_attempt` handles a shim that left no result.
"""

import asyncio
import functools
import json
import logging
import os
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final, TypeVar, cast

import msgspec

from croncord.clock.identity import Identity
from croncord.domain.runs.annotations import MessageReader
from croncord.domain.runs.lifecycle import LOGS_NOT_STORED, Reason
from croncord.domain.runs.record import Fault, LogInfo, Messages, RunFiles, milliseconds
from croncord.errors import CronCordError, Forbidden
from croncord.node.host.shutdown_watch import ShutdownWatch
from croncord.node.process import orphaned_attempt
from croncord.node.process.artifacts import Kept, keep_files, pack_files
from croncord.node.process.diagnosis import LogEnd, execution_of, found_line
from croncord.node.process.node_memory import NodeMemory
from croncord.node.process.outside_causes import with_oom_kill, with_shutdown, with_unseen_reboot
from croncord.node.process.shim_handle import ShimHandle
from croncord.node.shim import rundir
from croncord.node.shim.kill import boot_id
from croncord.node.shim.order import Order, read_order
from croncord.node.shim.output_record import INCOMPLETE, ITEMS_INCOMPLETE, MASKED, unmasked_output
from croncord.node.shim.spawn import fallback_note
from croncord.node.shim.usage import NODE_OUT_OF_MEMORY
from croncord.protocol.frame_mask import FrameMask, encode_frames
from croncord.protocol.log_frames import (
    END,
    GAP,
    HEADER_BYTES,
    STDERR,
    STDOUT,
    SYSTEM,
    Frame,
    decode_frames,
    encode_frame,
    gap_marker,
)
from croncord.protocol.ports import LogKey, OutputBehind, ProcessEnd, ScriptOutputs
from croncord.storage.memory_file import create_memory_file
from croncord.text.script_outputs import UNNAMED, with_annotation

READ_BYTES: Final = 256 * 1024
_STREAMS = frozenset({STDOUT, STDERR, SYSTEM, END})


class Spool:
    """The spool file of one attempt.

    The file stays open, so the log survives deletion of the run directory. Offsets match those in
    the log store, which holds frames of the same sizes.
    """

    def __init__(self, directory: Path) -> None:
        path = f"{directory}/{rundir.SPOOL}"
        try:
            self._descriptor = rundir.open_file(path, os.O_CREAT | os.O_RDWR)
        except rundir.NotAFile:  # the log is lost, as if the script had deleted it
            self._descriptor = create_memory_file(rundir.SPOOL)
        self.result: bytes | None = None
        """Payload of the end frame, once it has been read."""
        self.frames: list[Frame] = []
        """The decoded frames of the last `read`."""
        self._end_frame: dict[int, bytes] = {}
        """The frames from `complete`, by offset. A full disk stores only part of them, or nothing."""

    def read(self, offset: int, end: int = sys.maxsize) -> bytes:
        """Return the next complete frames before `end`, or b"" if there are no valid ones yet."""
        # pread allocates the whole buffer first, which is slower than checking the file size.
        waiting = min(end, os.fstat(self._descriptor).st_size) - offset
        data = os.pread(self._descriptor, min(READ_BYTES, max(0, waiting)), offset)
        data = self._end_frame.get(offset, data)
        self.frames, _ = decode_frames(data)
        valid_bytes = 0
        for count, frame in enumerate(self.frames):
            if frame.stream not in _STREAMS:  # zeros after a power failure
                del self.frames[count:]
                break
            valid_bytes += frame.size
            if frame.stream == END:
                self.result = frame.payload
                del self.frames[count + 1 :]
                break
        return data[:valid_bytes]

    def ends_at(self, offset: int, result: bytes) -> bool:
        """Check whether the end frame with that payload ends at `offset`."""
        begin = offset - HEADER_BYTES - len(result)
        if begin < 0:
            return False
        frames, _ = decode_frames(os.pread(self._descriptor, offset - begin, begin))
        return len(frames) == 1 and frames[0].stream == END and frames[0].payload == result

    def complete(self, offset: int, result: bytes, marker: bytes) -> None:
        """Truncate the spool at `offset`, and write the end that the shim could not write.

        That is the `marker` of a gap, if any, and the end frame. If the store holds more than the
        spool retained, the file gets a hole. It is never read, because the store has those bytes.
        """
        frames = encode_frame(SYSTEM, marker, 0, GAP) if marker else b""
        frames += encode_frame(END, result, 0)
        try:
            os.ftruncate(self._descriptor, offset)
            os.pwrite(self._descriptor, frames, offset)
        except OSError as error:
            log.warning("cannot write the end of a run's log to its spool file: %s", error)
        self._end_frame = {offset: frames}

    def close(self) -> None:
        os.close(self._descriptor)


log = logging.getLogger(__name__)

STORE_SECONDS: Final = 30.0
"""How long a finished run's result is delayed while the store rejects its log."""
PACK_SECONDS: Final = 5.0
"""Interval of the check for a script that has ended while its log cannot be stored."""

_POLL_SECONDS = 0.05
_RETRY_SECONDS = 1.0
_NAMED_SURVIVORS = 10
_NAMED_OUTPUTS = 3
_STOPPED_DETAIL = "the run did not finish within the node's shutdown_wait_seconds"
_HOST_STOPPED_DETAIL = (
    "the host shut down, and the run did not finish within the node's host_shutdown_wait_seconds"
)
_DROPPED_DETAIL = "the node dropped the log and artifacts, because it held too many unreported ones"
_HELD_BACK_LOST = "the run's supervisor process ended before it had stored the end of the log"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

_NO_MESSAGES = Messages()

T = TypeVar("T")


class Conclusion(msgspec.Struct, frozen=True):
    """The end of an attempt whose log and artifacts are not stored yet."""

    end: ProcessEnd
    result: bytes = b""
    """The payload of the log's end frame; empty if there is no log."""
    prepared_ms: int = 0


class Supervision:
    """Supervises one attempt until it finishes."""

    def __init__(
        self,
        key: LogKey,
        directory: Path,
        logs: ScriptOutputs,
        memory: NodeMemory,
        host: ShutdownWatch,
        *,
        runtime_cli: Identity,
    ) -> None:
        self._runtime_cli = runtime_cli
        self.key = key
        self._memory = memory
        self._host = host
        self.directory = directory
        self._logs = logs
        self._spool: Spool | None = None
        self._messages = MessageReader()
        self._log_end = LogEnd()
        self._mask = FrameMask()
        self._log = LogInfo()
        self._terminated_for = ""
        self._result: bytes | None = None
        """Set once the shim has exited and its leftovers are gone."""
        self._concluding = asyncio.Lock()
        self.shim = ShimHandle(key, directory)
        self.order = cast("Order", {})
        """Set by the executor, or read from the directory of an adopted attempt."""

    @property
    def progress(self) -> float | None:
        """The last progress that the script reported, in percent."""
        return self._messages.messages.progress

    def open_spool(self) -> Spool:
        """Open the spool if needed. Call this before the script starts, since it may delete it."""
        if self._spool is None:
            self._spool = Spool(self.directory)
        return self._spool

    def note_shutdown(self) -> None:
        """Record that a kill is due to a shutdown, also for the node's next start."""
        self._terminated_for = _HOST_STOPPED_DETAIL if self._host.is_stopping else _STOPPED_DETAIL
        try:
            rundir.write_json(str(self.directory), rundir.STOPPED, {"detail": self._terminated_for})
        except OSError as error:
            log.warning("cannot record why run %s is terminated: %s", self.key.run_id, error)

    async def supervise(self) -> ProcessEnd:
        """Store and finalize the log, then return the attempt's result.

        Raises OSError. The caller must always call `close` afterwards.
        """
        spool = self.open_spool()
        self.order = self.order or read_order(str(self.directory))
        note = await self._store(spool)
        end = await self._end(spool, self._logs, note, is_log_read=not note)
        return _with_log_warning(end) if note else end

    def has_ended(self) -> bool:
        """Check whether the launched script has ended, even if its log is not stored."""
        with suppress(OSError):  # out of file descriptors, so it is not known
            if self._result is None and self.shim.process() is None:
                self._result = self._written_result()
        return self._result is not None

    async def conclude(self) -> Conclusion:
        """Do the part of `supervise` that needs no log store, after the shim has exited."""
        spool = self.open_spool()
        self.order = self.order or read_order(str(self.directory))
        await self._replay(spool, sys.maxsize)
        result = await self._ensure_result(spool, None)
        end = await self._end(spool, None, "", is_log_read=True)
        return Conclusion(end, result, self.order.get("prepared_ms", 0))

    async def deliver(self, conclusion: Conclusion) -> ProcessEnd:
        """Do the rest of `supervise`."""
        end = conclusion.end
        self._result = conclusion.result
        self.order = cast("Order", {"prepared_ms": conclusion.prepared_ms})
        note = ""
        try:
            if conclusion.result:
                note = await self._store(self.open_spool())
        except OSError as error:
            note = f"{LOGS_NOT_STORED}: {error.strerror}"
        kept = await self._deliver_files(end.files)
        notes = (end.detail, note, "" if kept.note in end.detail else kept.note)
        end = msgspec.structs.replace(
            end,
            key=self.key,
            log=self._log,
            files=kept.files,
            fault=end.fault or kept.fault,
            detail="; ".join(filter(None, notes)),
        )
        return _with_log_warning(end) if note else end

    async def _deliver_files(self, packed: RunFiles) -> Kept:
        if (self.directory / rundir.DROPPED).exists():
            files = RunFiles(left_out=packed.count + packed.left_out)
            return Kept(files, _DROPPED_DETAIL, is_lost=bool(packed.count))
        if (self.directory / rundir.PACKED).exists():
            return await keep_files(self._logs, self.key, self.directory, self.order)
        return Kept(packed)

    async def _store(self, spool: Spool) -> str:
        """Store the log, or return why that failed."""
        note = ""
        try:
            await self._follow_and_pack(spool)
        except Forbidden as error:  # a worker's result was committed just before it was killed
            note = f"{LOGS_NOT_STORED}: {error.message}"
            log.info("the cluster no longer accepts logs for run %s", self.key.run_id)
        except CronCordError as error:  # the result matters more than the log
            log.exception("could not store the logs of run %s", self.key.run_id)
            note = f"{LOGS_NOT_STORED}: {error.message}"
        return note

    async def _end(
        self, spool: Spool, logs: ScriptOutputs | None, note: str, *, is_log_read: bool
    ) -> ProcessEnd:
        text = spool.result or self._written_result() or await self._ensure_result(spool, None)
        await self._host.look(self.order.get("prepared_ms", 0))
        result = self._with_cause(json.loads(text))
        kept = await keep_files(logs, self.key, self.directory, self.order)
        messages, unmasked = await self._final_messages(spool, result, is_log_read=is_log_read)
        messages = _with_warnings(self._with_log_gap(messages, result), result)
        note = "; ".join(filter(None, (note, kept.note, _rejected_note(messages))))
        # The cause of any other end, such as a timeout, is not in the log.
        failure_line = found_line(result, "failure") if result["outcome"] == "exited" else ""
        return msgspec.structs.replace(
            process_end(self.key, result, note, messages),
            log=self._log,
            excerpt=self._log_end.excerpt(),
            error=failure_line or await self._error(result),
            has_failure_text=bool(failure_line),
            execution=execution_of(self.order, result),
            fault=kept.fault or self._search_fault(result),
            files=kept.files,
            unmasked_outputs=unmasked,
        )

    async def _error(self, result: dict[str, Any]) -> str:
        if result["outcome"] == "node_stopped":
            return "the node shut down"
        if result["outcome"] == "limit_memory" and NODE_OUT_OF_MEMORY in result["detail"]:
            return NODE_OUT_OF_MEMORY
        if (result["outcome"], result["exit_code"]) == ("exited", 0):
            return ""
        return await asyncio.to_thread(self._log_end.error, result)

    def _search_fault(self, result: dict[str, Any]) -> Fault | None:
        error = self._search_error(result, "failure")
        return Fault(reason=Reason.LOG_NOT_SEARCHED, error=error) if error else None

    def _search_error(self, result: dict[str, Any], kind: str) -> str:
        """Return why a line with one of the job's texts of that kind may have been missed."""
        cause = result.get("log_gap") or result.get("search_error")
        if not cause or kind not in self.order.get("log_texts", ()):
            return ""
        return f"the log was not fully searched for the job's {kind} texts: {cause}"

    def _with_log_gap(self, messages: Messages, result: dict[str, Any]) -> Messages:
        """Distrust what the script printed if the shim has not read all of it."""
        if warning := self._search_error(result, "warning"):
            warnings = with_annotation(messages.warnings, warning)
            messages = msgspec.structs.replace(messages, warnings=warnings)
        cause = result.get("log_gap") or result.get("outputs_error")
        if not cause:
            return messages
        rejected = messages.rejected_outputs | {UNNAMED: cause}
        return msgspec.structs.replace(
            messages, items=(), items_error=cause, rejected_outputs=rejected
        )

    def _with_cause(self, result: dict[str, Any]) -> dict[str, Any]:
        """Add what the shim cannot know about the script's end."""
        if "home_errno" in result and "directory" in self.order:  # from the compiled shim
            result |= {"detail": fallback_note(self.order, result["home_errno"])}
        if self.shim.forced_at is not None and result["outcome"] == "exited":
            # The shim kept running while the daemon killed the script.
            result |= {"outcome": "killed", "signalled_ms": milliseconds(self.shim.forced_at)}
        if (stopped := rundir.read_json(str(self.directory), rundir.STOPPED)) is not None:
            self._terminated_for = str(stopped.get("detail", _STOPPED_DETAIL))  # it can be missing
        meta = self.shim.meta or rundir.read_json(str(self.directory), rundir.META) or {}
        has_rebooted = meta.get("boot", boot_id()) != boot_id()
        result = with_shutdown(
            result,
            terminated_for=self._terminated_for,
            is_host_stopping=self._host.is_stopping,
            has_rebooted=has_rebooted,
        )
        result = result | {"is_host_shutdown": has_rebooted or self._host.is_stopping}
        if has_rebooted:
            return with_unseen_reboot(result, self.order)
        return with_oom_kill(result, self.order, self._memory)

    async def _final_messages(
        self, spool: Spool, result: dict[str, Any], *, is_log_read: bool
    ) -> tuple[Messages, dict[str, str]]:
        """Return the messages and the unmasked outputs. The shim's record overrides the log."""
        if not is_log_read:  # the store rejected the log, so reading stopped early
            self._mask = FrameMask()
            self._messages = MessageReader()
            self._log_end = LogEnd()
            await self._replay(spool, sys.maxsize)
        messages = self._messages.end()
        if record := rundir.read_json(str(self.directory), rundir.OUTPUTS):
            recorded = {"outputs": record["outputs"], "rejected_outputs": record["rejected"]}
            if "items" in record:
                recorded |= {"items": tuple(record["items"]), "items_error": record["items_error"]}
            if warnings := record.get("warnings"):
                recorded["warnings"] = tuple(warnings)
            return msgspec.structs.replace(messages, **recorded), record["unmasked"]
        if result.get("outputs_lost"):
            messages = msgspec.structs.replace(messages, items=(), items_error=ITEMS_INCOMPLETE)
            return msgspec.structs.replace(messages, outputs={}, rejected_outputs=INCOMPLETE), {}
        if self.order.get("has_secrets", True):  # a stored order can lack the key
            return messages, {}
        literal = {name: value for name, value in messages.outputs.items() if MASKED in value}
        return messages, {name: unmasked_output({name: value}) for name, value in literal.items()}

    def close(self) -> None:
        if self._spool is not None:
            self._spool.close()
            self._spool = None
        self.shim.close()

    async def _follow_and_pack(self, spool: Spool) -> None:
        """Store the log. If it has to wait for the cluster, make the artifacts safe from a reboot."""
        following = asyncio.create_task(self._follow(spool))
        try:
            while not following.done():
                await asyncio.wait([following], timeout=PACK_SECONDS)
                if not following.done() and self.shim.process() is None:
                    await self._ensure_result(spool, None)
                    with suppress(CronCordError, OSError):  # `keep_files` retries and reports it
                        await pack_files(self.directory, self.order)
                    break
            await following
        finally:
            if following.cancel():
                await asyncio.wait([following])

    async def _follow(self, spool: Spool) -> None:
        """Store and finalize the whole log. Raises the store's error if it persists."""
        while True:
            try:
                await self._store_log(spool)
            except OutputBehind:
                self._messages = MessageReader()
                self._log_end = LogEnd()
                self._mask = FrameMask()
            else:
                return

    async def _store_log(self, spool: Spool) -> None:
        started_at = _instant(self.order.get("prepared_ms", 0))
        opening = functools.partial(self._logs.open, self.key, started_at=started_at)
        at = await self._with_retries(opening)
        await self._replay(spool, at)
        spool.result = None
        result = self._written_result() if at else None
        if result is None or not spool.ends_at(at, result):
            await self._copy(spool, at)
        self._log = await self._with_retries(functools.partial(self._logs.close, self.key))

    async def _copy(self, spool: Spool, at: int) -> None:
        while True:
            # Check liveness before reading, so that a dead shim's spool is known to be complete.
            is_alive = self.shim.process() is not None
            link = await self.shim.link() if is_alive else None
            if link is not None:
                link.ask_for_news()
            while frames := spool.read(at):
                stored = self._parse_frames(spool)
                data = frames if stored == spool.frames else encode_frames(stored)
                appending = functools.partial(self._logs.append, self.key, at, data)
                at = await self._with_retries(appending)
            if spool.result is not None:
                return
            if not is_alive:
                await self._ensure_result(spool, at)
            elif link is not None:
                await link.news.wait()
            else:
                await asyncio.sleep(_POLL_SECONDS)

    async def _replay(self, spool: Spool, end: int) -> None:
        """Parse messages and the end of the log from the first `end` bytes of the spool."""
        at = 0
        while at < end and (frames := spool.read(at, end)):
            self._parse_frames(spool)
            at += len(frames)
            await asyncio.sleep(0)

    def _parse_frames(self, spool: Spool) -> list[Frame]:
        """Return the frames to store. Outputs are read before masking, for downstream runs."""
        stored = [self._mask.masked(it) for it in spool.frames]
        self._log_end.feed(stored)
        for frame in spool.frames:
            if frame.is_output:
                self._messages.feed(frame.stream, frame.payload)
            elif frame.is_gap:
                self._messages.drop_open_lines()
        return stored

    async def _with_retries(self, call: Callable[[], Awaitable[T]]) -> T:
        """Retry a store call while the shim is running, and for `STORE_SECONDS` after it exits."""
        give_up_at = None
        while True:
            try:
                return await call()
            except CronCordError as error:
                if isinstance(error, Forbidden) and self.shim.process() is None:
                    raise
                log.warning("cannot write the logs of run %s: %s", self.key.run_id, error)
                if give_up_at is None and self.shim.process() is None:
                    give_up_at = time.monotonic() + STORE_SECONDS
                if give_up_at is not None and time.monotonic() >= give_up_at:
                    raise
                await asyncio.sleep(_RETRY_SECONDS)

    async def _ensure_result(self, spool: Spool, at: int | None) -> bytes:
        """Return the result, creating it if missing. With `at`, also write the end frame."""
        async with self._concluding:
            self._result = self._written_result() or spool.result or await self._end_orphan()
        if at is not None:
            spool.complete(at, self._result, self._final_marker(json.loads(self._result)))
        return self._result

    def _final_marker(self, result: dict[str, Any]) -> bytes:
        """Return the marker for output that is missing at the end of the spool, if any."""
        if marker := result.get("unwritten_marker"):
            return str(marker).encode()
        return gap_marker(None, _HELD_BACK_LOST) if self._log_end.is_held_back else b""

    async def _end_orphan(self) -> bytes:
        shim = self.shim
        found = await orphaned_attempt.conclude(
            self.directory, self.key, shim.meta, shim.forced_at, self._runtime_cli
        )
        try:
            rundir.write_json(str(self.directory), rundir.RESULT, found)
        except OSError as error:  # the disk is full, or the run directory was deleted
            log.warning("cannot write the result file of run %s: %s", self.key.run_id, error)
        return json.dumps(found).encode()

    def _written_result(self) -> bytes | None:
        found = rundir.read_json(str(self.directory), rundir.RESULT)
        return self._result if found is None else json.dumps(found).encode()


def process_end(
    key: LogKey, result: dict[str, Any], note: str = "", messages: Messages = _NO_MESSAGES
) -> ProcessEnd:
    """Convert a shim's result to a `ProcessEnd`."""
    started_ms = result["started_ms"]
    signalled_ms = result["signalled_ms"]
    unseen = result.get("unseen", "")  # a stored result can lack the key
    notes = (_survivors_note(result), result["detail"], unseen, note)
    return ProcessEnd(
        key=key,
        outcome=result["outcome"],
        started_at=None if started_ms is None else _instant(started_ms),
        finished_at=_instant(result["finished_ms"]),
        exit_code=result["exit_code"],
        signal=result["signal"],
        cpu_seconds=result["cpu_seconds"],
        max_rss_bytes=result["max_rss_bytes"],
        signalled_at=None if signalled_ms is None else _instant(signalled_ms),
        survivors=tuple(result["survivors"]),
        messages=messages,
        image_digest=result.get("image_digest", ""),
        kill_proof=result.get("kill_proof", "none" if unseen else "tree"),
        detail="; ".join(part for part in notes if part),
        is_host_shutdown=result.get("is_host_shutdown", False),
    )


def _with_warnings(messages: Messages, result: dict[str, Any]) -> Messages:
    """Add the line with a text of `warn_on_text`. The node's own warning is a last resort."""
    warnings = messages.warnings
    if line := found_line(result, "warning"):
        warnings = with_annotation(warnings, line)
    if not warnings and (warning := result.get("warning")):
        warnings = (warning,)
    return msgspec.structs.replace(messages, warnings=warnings)


def _with_log_warning(end: ProcessEnd) -> ProcessEnd:
    warnings = with_annotation(end.messages.warnings, LOGS_NOT_STORED)
    messages = msgspec.structs.replace(end.messages, warnings=warnings)
    return msgspec.structs.replace(end, messages=messages)


def _rejected_note(messages: Messages) -> str:
    rejected = [f"{name}: {cause}" for name, cause in messages.rejected_outputs.items()]
    more = " and more" if len(rejected) > _NAMED_OUTPUTS else ""
    return f"rejected outputs ({'; '.join(rejected[:_NAMED_OUTPUTS])}{more})" if rejected else ""


def _survivors_note(result: dict[str, Any]) -> str:
    """List the survivors of a timeout or limit. Those of a kill are in the run's `kill` field."""
    pids = result["survivors"]
    if not pids or result["outcome"] == "killed":
        return ""
    named = ", ".join(map(str, pids[:_NAMED_SURVIVORS]))
    return (
        f"still running after SIGKILL: pid {named}{' and more' if pids[_NAMED_SURVIVORS:] else ''}"
    )


def _instant(since_1970_ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=since_1970_ms)

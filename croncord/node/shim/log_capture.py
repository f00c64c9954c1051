"""The shim's capture of a script's stdout and stderr: masks, searches and writes them.

No failure here reaches the supervisor, because the script must not depend on its log. A part that
fails is not used again, and the result says what is missing.

Imported by the shim: standard library and `croncord.protocol.log_frames` only.
Stdout and stderr are separate pipes, so the order of lines is kept only within each stream.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from croncord.node.shim import rundir
from croncord.node.shim.credential_masks import LogMask, host_credentials, log_mask
from croncord.node.shim.log_search import LogSearch
from croncord.node.shim.order import Order, node_of
from croncord.node.shim.output_record import OutputRecorder
from croncord.node.shim.spool_writer import SpoolWriter
from croncord.protocol.log_frames import STDERR, STDOUT
from croncord.text.credentials import Credential

__all__ = ["STDERR", "STDOUT", "Capture"]


class Capture:
    """The search and the recorder receive everything that the script prints, also what is dropped."""

    def __init__(
        self,
        spool: int,
        order: Order,
        secrets: Sequence[str] = (),
        host_variables: Mapping[str, str] | None = None,
    ) -> None:
        """`spool` is an open descriptor. The host's credentials are masked too."""
        self._spool = spool
        self._order = order
        self._secrets = secrets
        self._of_job = [Credential(*it) for it in order.get("credentials", ())]
        self._writer = SpoolWriter(spool, order)
        self._masks: dict[int, LogMask] = {}
        self._search: LogSearch | None = None
        self._recorder: OutputRecorder | None = None
        self._is_recorder_behind = False
        """Whether it has yet to read what the compiled shim has written."""
        self._discarded_bytes = 0
        self._failure = ""
        self._fields: dict[str, Any] = {}
        with self._guard(self._give_up):
            of_host = host_credentials(host_variables or {})
            credentials = [*self._of_job, *of_host]
            self._masks = {it: log_mask(secrets, credentials) for it in (STDOUT, STDERR)}
            external = {it: order["environment"][it] for it in order.get("external_secrets", ())}
            item = order["environment"].get("CRONCORD_ITEM", "")
            self._recorder = OutputRecorder(secrets, external, of_host, self._of_job, item)
            if texts := order.get("log_texts"):
                self._search = LogSearch(texts, log_mask(secrets, credentials))

    def go_on(self, handoff: Mapping[str, Any]) -> None:
        """Continue the log of the compiled shim."""
        self._writer.go_on(
            started=handoff["capture_started"],
            size=handoff["spool_size"],
            room=handoff["room"],
            missing=handoff["missing"],
            open_lines=[it for it in (STDOUT, STDERR) if handoff["open_lines"] & it],
        )
        # Reading a long spool now would delay the kill that is probably due.
        self._is_recorder_behind = True

    @property
    def is_over_limit(self) -> bool:
        """Whether the script has printed more than the log limit."""
        return self._writer.printed_bytes + self._discarded_bytes > self._order["log_bytes"]

    @property
    def preview_due_at(self) -> float | None:
        """Monotonic time at which the next preview is due."""
        return None if self._failure else self._writer.preview_due_at

    def take(self, stream: int, data: bytes, *, is_searched: bool = True) -> None:
        """Capture data from one of the script's pipes."""
        if self._failure:
            self._discarded_bytes += len(data)
            return
        if len(data) > self._writer.room:
            self._catch_up()
        self._record(lambda it: it.feed_raw(stream, data))
        with self._guard(self._give_up):
            self._keep(stream, self._masks[stream].feed(data), is_searched=is_searched)

    def note(self, message: bytes) -> None:
        """Log a message of the node."""
        with self._guard(self._give_up):
            self._writer.note(self.masked(message))

    def masked(self, message: bytes) -> bytes:
        """Return a whole message without the secrets, or nothing if that fails."""
        with self._guard(self._give_up):
            mask = log_mask(self._secrets, self._of_job)
            return mask.feed(message) + mask.end()
        return b""

    def mark_gap(self, cause: str) -> None:
        """Mark that some output has not reached the pipes."""
        with self._guard(self._give_up):
            self._writer.mark_unknown_gap(cause)

    def glimpse(self) -> bool:
        """Write a preview of the held-back data if one is due; return whether it was written."""
        with self._guard(self._give_up):
            return not self._failure and self._writer.write_preview()
        return True  # the marker of the failure

    def finish(self) -> dict[str, Any]:
        """Store all that is left after the script has ended. Return the fields for its result."""
        with self._guard(self._give_up):
            for stream, mask in self._masks.items():
                self._keep(stream, mask.end())
        with self._guard(self._stop_searching):
            if self._search is not None:
                self._fields["found_lines"] = self._search.end()
        if not self._writer.has_everything:
            self._catch_up()
        self._record(self._write_outputs)  # before the log's end, which may fill the disk
        with self._guard(self._give_up):
            if not self._failure:
                self._writer.finish()
        if marker := self._writer.unwritten_marker:
            self._fields["unwritten_marker"] = marker.decode()
        return self._fields

    @property
    def notes(self) -> list[str]:
        """What the run's detail says about the log."""
        notes = [self._failure] if self._failure else []
        if dropped := self._writer.dropped_bytes:
            notes.append(f"{dropped} bytes of logs were dropped")
        return notes

    def end(self, result: bytes) -> None:
        """Write the end frame."""
        self._writer.end(result)

    def _keep(self, stream: int, masked: bytes, *, is_searched: bool = True) -> None:
        self._record(lambda it: it.feed_masked(stream, masked))
        if self._search is not None and is_searched:
            with self._guard(self._stop_searching):
                self._search.feed(stream, masked)
        self._writer.write(stream, masked)

    # Outputs

    def _record(self, step: Callable[[OutputRecorder], None]) -> None:
        if self._recorder is not None and not self._is_recorder_behind:
            with self._guard(self._stop_recording):
                step(self._recorder)

    def _catch_up(self) -> None:
        if self._is_recorder_behind:
            self._is_recorder_behind = False
            is_complete = not self._writer.dropped_bytes
            self._record(lambda it: it.catch_up(self._spool, is_complete=is_complete))

    def _write_outputs(self, recorder: OutputRecorder) -> None:
        """Write the outputs unless the log has them unchanged."""
        is_log_complete = self._writer.has_everything and not self._failure
        record = recorder.record(is_log_complete=is_log_complete)
        if record is None:
            return
        with suppress(OSError):
            rundir.write_json(".", rundir.OUTPUTS, record)
        if rundir.read_json(".", rundir.OUTPUTS) is None:  # a full disk can also truncate the file
            self._fields["outputs_lost"] = True

    # Failures

    @contextmanager
    def _guard(self, on_failure: Callable[[str], None]) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001  whatever it is, the script goes on
            on_failure(f"failed on node {node_of(self._order)} ({_describe(error)})")

    def _stop_searching(self, failed: str) -> None:
        self._search = None
        self._fields["search_error"] = f"the search {failed}"

    def _stop_recording(self, failed: str) -> None:
        self._recorder = None
        self._fields["outputs_error"] = f"reading the outputs {failed}"

    def _give_up(self, failed: str) -> None:
        """Discard all further output, because it might be stored unmasked."""
        if self._failure:
            return
        self._failure = f"capturing the log {failed}"
        self._fields |= {"log_gap": self._failure, "warning": self._failure}
        self._masks = {}
        with suppress(Exception):  # the marker below covers what this cannot write
            self._writer.finish()
        with suppress(OSError):  # the daemon then writes the marker
            self._writer.mark_unknown_gap(self._failure)


def _describe(error: Exception) -> str:
    """Name an exception and its place, without its text, which may quote a secret."""
    trace = error.__traceback__
    assert trace is not None
    while trace.tb_next is not None:
        trace = trace.tb_next
    file = trace.tb_frame.f_code.co_filename.rpartition("/")[2]
    return f"{type(error).__name__} in {file}, line {trace.tb_lineno}"

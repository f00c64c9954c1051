"""A member's automatic backups: daily, after changes, and before the feature level rises."""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock, next_step
from croncord.clock.changes import wait_at_most
from croncord.domain.backup_format import Header
from croncord.errors import NoLeader, StoreError
from croncord.features.backups.files import DAILY, BackupFile, automatic_backups, has_jobs
from croncord.features.backups.rotation import own_backups, rotate, write_backup
from croncord.features.backups.state_copy import StateCopy
from croncord.protocol.vitals import NodeProblem
from croncord.state.command import Command
from croncord.state.notifications.cluster_problems import problem_of_node
from croncord.state.port import Replica
from croncord.state.state import Outcome
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

DAY_SECONDS: Final = 86_400.0
DELAY_SECONDS: Final = 10.0
"""After a start or a change, so that one backup covers a series of changes."""
BYTES_PER_SECOND: Final = 10_000
"""A large state waits longer, which limits the average rate of writes: one second per 10 kB."""
RETRY_SECONDS: Final = 60.0
HUNG_SECONDS: Final = 300.0
LEVEL_WAIT_SECONDS: Final = 30.0
CHECK_SECONDS: Final = 60.0
STOP_WAIT_SECONDS: Final = 5.0
_ROUTINE_ACTIONS: Final = ("job.run", "job.try", "run.", "session.", "link.")
"""Audited actions that change no definition."""


class AutomaticBackups:
    """Checks every minute that its newest backup still exists, and otherwise writes one."""

    def __init__(
        self,
        directory: Path,
        *,
        replica: Replica,
        clock: Clock,
        ages: Clock,
        copy: Callable[[], StateCopy],
        in_thread: Callable[[Callable[[], None]], asyncio.Future[None]],
        restore_steps: Callable[[BackupFile], str],
    ) -> None:
        self._restore_steps = restore_steps
        self._in_thread = in_thread
        self._directory = directory
        self._replica = replica
        self._clock = clock
        self._ages = ages
        self._copy = copy
        self._due = 0.0
        self._size = 0
        self._wakeup = asyncio.Event()
        self._level = 0
        self._before_rise: dict[str, StateCopy] = {}
        """By kind. They cannot be made again, so they stay here until a write succeeds."""
        self._was_tried = asyncio.Event()
        self.newest_at: datetime | None = None
        self._newest: Path | None = None
        self._changes = self._saved_changes = 0
        self._disk_call: asyncio.Future[None] | None = None
        self._former: Path | None = None
        self._way_back: str | None = None
        """How to restore this node's former cluster; empty if it had none, None until known."""
        self._failure: str | None = None
        """Why the last attempt failed; None before the first."""
        self._keeps_failing = False

    def problems(self) -> dict[str, NodeProblem]:
        """Return the value of `Vitals.problems`. A restart alone does not end an open problem."""
        found = {}
        if detail := self._failure_detail():
            found["backup"] = NodeProblem(
                name="the automatic backups", summary="are failing", detail=detail
            )
        detail = self._stored_detail("empty_cluster") if self._way_back is None else self._way_back
        if detail and self._is_cluster_empty:
            found["empty_cluster"] = NodeProblem(
                name="the cluster",
                summary="is empty, but backups of an earlier cluster contain jobs",
                detail=detail,
            )
        return found

    def _failure_detail(self) -> str:
        if self._keeps_failing:
            return (
                f"Cannot write to {self._directory}: {self._failure}. Free up disk space, let the "
                "node's user write there, or change backup_dir. The node retries every minute."
            )
        return "" if self._failure == "" else self._stored_detail("backup")

    def _stored_detail(self, kind: str) -> str:
        stored = problem_of_node(self._replica.state, kind, self._replica.status().name)
        return stored.detail if stored else ""

    @property
    def _is_cluster_empty(self) -> bool:
        return not (self._replica.state.jobs or self._replica.state.versions)

    async def run(self) -> None:
        """Take backups until cancelled."""
        self._due = self._clock.monotonic() + (0 if self._before_rise else DELAY_SECONDS)
        with contextlib.ExitStack() as subscriptions:
            subscriptions.callback(self._replica.subscribe(self._on_applied))
            subscriptions.callback(self._replica.on_restored(self._on_change))
            while True:
                until = self._due
                if self._newest and not self._failure:
                    until = min(until, next_step(self._clock, CHECK_SECONDS))
                self._wakeup.clear()
                if (left := until - self._clock.monotonic()) > 0:
                    await wait_at_most(self._clock, self._wakeup, left)
                if self._clock.monotonic() >= self._due:
                    self._due = self._clock.monotonic() + DAY_SECONDS
                    await self.back_up()
                elif not self._wakeup.is_set():
                    await self._on_disk(self._check_files)
                    if self._newest is None or self._failure:
                        self._schedule(0)

    async def finish(self) -> None:
        """Back up the last changes of a member that had caught up. Cancel `run` first.

        This needs no quorum. The node waits at most `STOP_WAIT_SECONDS` for it.
        """
        if self._changes == self._saved_changes:
            return
        saving = asyncio.create_task(self._save_last_changes())
        await self._wait_for(saving, STOP_WAIT_SECONDS)
        if saving.done():
            saving.result()
        else:
            saving.cancel()
            self._fail("it took too long, and the node is stopping")

    async def _save_last_changes(self) -> None:
        try:
            if self._disk_call:
                await asyncio.wait([self._disk_call])
            copy = self._copy()
            header = replace(copy.header, local=not self._replica.status().has_quorum)
            await self._save(copy._replace(header=header), DAILY)
        except (OSError, StoreError) as error:
            self._fail(os_error_text(error))

    async def before_rise(self) -> None:
        """Back up the state at its feature level. A broken disk delays the rise by at most 30 s."""
        state = self._replica.state
        if state.level == self._level or not (state.jobs or state.users or state.secrets):
            return
        self._level = state.level
        self._before_rise[f"level-{state.level}"] = self._copy()
        self._was_tried = asyncio.Event()
        self._schedule(0)
        await wait_at_most(self._clock, self._was_tried, LEVEL_WAIT_SECONDS)

    async def back_up(self) -> None:
        """Take the backups that are due, and schedule a retry if that fails."""
        was_tried = self._was_tried
        try:
            for kind, copy in list(self._before_rise.items()):
                await self._save(copy, kind)
                del self._before_rise[kind]
            await self._replica.barrier()  # a member that is catching up has an old state
            if self._replica.state.cluster_id:
                changes = self._changes
                await self._save(self._copy(), DAILY)
                self._saved_changes = changes
        except NoLeader:
            self._schedule(DELAY_SECONDS)
        except (OSError, StoreError) as error:
            self._fail(os_error_text(error))
            self._schedule(RETRY_SECONDS)
        finally:
            was_tried.set()

    def _on_applied(self, _index: int, _command: Command, outcome: Outcome) -> None:
        for entry in outcome.audit_entries:
            if outcome.refusal is None and not entry.action.startswith(_ROUTINE_ACTIONS):
                self._on_change()
                return

    def _on_change(self) -> None:
        self._changes += 1
        self._schedule(DELAY_SECONDS + self._size / BYTES_PER_SECOND)

    def _schedule(self, seconds: float) -> None:
        due = self._clock.monotonic() + seconds
        if due < self._due:
            self._due = due
            self._wakeup.set()

    async def _wait_for(self, work: asyncio.Future[None], seconds: float) -> None:
        ended = asyncio.Event()
        work.add_done_callback(lambda _: ended.set())
        await wait_at_most(self._clock, ended, seconds)

    async def _on_disk(self, call: Callable[[], None]) -> None:
        self._disk_call = self._in_thread(call)
        await self._wait_for(self._disk_call, HUNG_SECONDS)
        if not self._disk_call.done():
            self._fail("the disk does not respond")
            self._keeps_failing = True
        await asyncio.shield(self._disk_call)  # `finish` must not write beside its thread

    def _check_files(self) -> None:
        """Forget the newest backup if a file is gone. The next backup reports any error."""
        if not all(map(os.path.exists, filter(None, (self._newest, self._former)))):
            self._newest = self.newest_at = None

    def _find_former_cluster(self, header: Header) -> None:
        files = [] if header.jobs else automatic_backups(self._directory)
        own = (it for it in files if it.node == header.node and it.cluster_id != header.cluster_id)
        found = next((it for it in own if os.access(it.path, os.R_OK) and has_jobs(it)), None)
        if found is None:
            self._former = None
            self._way_back = ""
            return
        self._former = found.path
        self._way_back = (
            f"On {found.node}: {self._restore_steps(found)} To keep the empty cluster, create a "
            f"job, or move the earlier backups out of {self._directory}."
        )

    async def _save(self, copy: StateCopy, kind: str) -> None:
        await self._on_disk(partial(self._write, copy, kind, self._ages.now()))
        if self._failure:
            log.info("backups to %s work again", self._directory)
        self._failure = ""
        self._keeps_failing = False

    def _write(self, copy: StateCopy, kind: str, now: datetime) -> None:
        earlier = own_backups(self._directory, copy.header.node, copy.header.cluster_id)
        self.newest_at = earlier[0].at if earlier else None
        self._find_former_cluster(copy.header)
        path = self._newest = write_backup(self._directory, copy, kind)
        self.newest_at = copy.header.at
        self._size = path.stat().st_size
        log.log(logging.DEBUG if kind == DAILY else logging.INFO, "wrote the backup %s", path)
        rotate(self._directory, copy.header, now)

    def _fail(self, reason: str) -> None:
        if reason != self._failure:
            log.warning("cannot write a backup to %s: %s", self._directory, reason)
        self._failure, self._keeps_failing = reason, bool(self._failure)

"""A member's automatic backups: daily, after changes, and before the feature level rises."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Final

from croncord.clock import Clock
from croncord.clock.changes import wait_at_most
from croncord.errors import NoLeader, StoreError
from croncord.features.backups.files import DAILY
from croncord.features.backups.rotation import own_backups, rotate, write_backup
from croncord.features.backups.state_copy import StateCopy
from croncord.protocol.vitals import NodeProblem
from croncord.state.command import Command
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.port import Replica
from croncord.state.state import Outcome
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

DAY_SECONDS: Final = 86_400.0
DELAY_SECONDS: Final = 10.0
"""After a start or a change, so that one backup covers a series of changes."""
BYTES_PER_SECOND: Final = 10_000
"""A large state waits longer, which limits the average rate of writes."""
RETRY_SECONDS: Final = 60.0
HUNG_SECONDS: Final = 300.0
LEVEL_WAIT_SECONDS: Final = 30.0
_KIND: Final = "backup"
_ROUTINE_ACTIONS: Final = ("job.run", "job.try", "run.", "session.", "link.")
"""Audited actions that change no definition."""


class AutomaticBackups:
    def __init__(
        self,
        directory: Path,
        *,
        replica: Replica,
        clock: Clock,
        ages: Clock,
        copy: Callable[[], StateCopy],
        in_thread: Callable[[Callable[[], None]], asyncio.Future[None]],
    ) -> None:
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
        self._failure: str | None = None
        """Why the last attempt failed; None before the first."""
        self._keeps_failing = False

    def problems(self) -> dict[str, NodeProblem]:
        """Return the value of `Vitals.problems`. A restart alone does not end an open problem."""
        alert = CLUSTER_ALERTS.of(self._replica.state).get(_KIND)
        stored = alert.cluster_problem if alert else None
        if self._keeps_failing:
            detail = (
                f"Cannot write to {self._directory}: {self._failure}. Free up disk space, let the "
                "node's user write there, or change backup_dir. The node retries every minute."
            )
        elif self._failure != "" and stored and self._replica.status().name in stored.subjects:
            detail = stored.detail
        else:
            return {}
        return {
            _KIND: NodeProblem(name="the automatic backups", summary="are failing", detail=detail)
        }

    async def run(self) -> None:
        """Take backups until cancelled."""
        self._due = self._clock.monotonic() + (0 if self._before_rise else DELAY_SECONDS)
        with contextlib.ExitStack() as subscriptions:
            subscriptions.callback(self._replica.subscribe(self._on_applied))
            subscriptions.callback(self._replica.on_restored(self._on_change))
            while True:
                while (left := self._due - self._clock.monotonic()) > 0:
                    self._wakeup.clear()
                    await wait_at_most(self._clock, self._wakeup, left)
                self._due = self._clock.monotonic() + DAY_SECONDS
                await self.back_up()

    async def before_rise(self) -> None:
        """Back up the state at its feature level. A broken disk delays the rise only briefly."""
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
                await self._save(self._copy(), DAILY)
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
        self._schedule(DELAY_SECONDS + self._size / BYTES_PER_SECOND)

    def _schedule(self, seconds: float) -> None:
        due = self._clock.monotonic() + seconds
        if due < self._due:
            self._due = due
            self._wakeup.set()

    async def _save(self, copy: StateCopy, kind: str) -> None:
        writing = self._in_thread(partial(self._write, copy, kind, self._ages.now()))
        ended = asyncio.Event()
        writing.add_done_callback(lambda _: ended.set())
        await wait_at_most(self._clock, ended, HUNG_SECONDS)
        if not writing.done():
            self._fail("the disk does not respond")
            self._keeps_failing = True
        await writing
        if self._failure:
            log.info("backups to %s work again", self._directory)
        self._failure, self._keeps_failing = "", False

    def _write(self, copy: StateCopy, kind: str, now: datetime) -> None:
        earlier = own_backups(self._directory, copy.header.node, copy.header.cluster_id)
        self.newest_at = earlier[0].at if earlier else None
        path = write_backup(self._directory, copy, kind)
        self.newest_at, self._size = copy.header.at, path.stat().st_size
        log.log(logging.DEBUG if kind == DAILY else logging.INFO, "wrote the backup %s", path)
        rotate(self._directory, copy.header, now)

    def _fail(self, reason: str) -> None:
        if reason != self._failure:
            log.warning("cannot write a backup to %s: %s", self._directory, reason)
        self._failure, self._keeps_failing = reason, bool(self._failure)

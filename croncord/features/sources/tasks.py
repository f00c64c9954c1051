"""The leader's polling of git sources, with one task for each source that is due."""

import asyncio
import logging
import math
from typing import Final, NamedTuple

from croncord.config.settings import Settings
from croncord.domain.source_model import Source
from croncord.errors import CronCordError, NotFound, VersionChanged
from croncord.features.sources.git import GitError
from croncord.features.sources.sync import SourceSync
from croncord.service import Services
from croncord.service.supervisor import Tasks, report_failure
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus
from croncord.state.sources.table import SOURCES

log = logging.getLogger(__name__)

_STARTS_PER_STEP: Final = 3
"""Spreads the git processes of a new leader, for which all sources are due."""
_RETRY_SECONDS: Final = 5
_CLEANUP_SECONDS: Final = 300


def tasks(services: Services, settings: Settings) -> Tasks:
    services.get(SourceSync).use_cache(settings.data_dir / "sources")
    yield "git-sources", SourcePoller(services).run


class _Poll(NamedTuple):
    source: Source
    task: asyncio.Task[float]
    """Returns the monotonic time of the next poll."""


class SourcePoller(LeaderTask):
    interval_seconds = 0.5
    needs_quorum = True

    def __init__(self, services: Services) -> None:
        super().__init__(services.replica, services.clock)
        self._sync = services.get(SourceSync)
        self._tasks = asyncio.TaskGroup()
        self._polls: dict[str, _Poll] = {}
        """The latest poll by source name."""
        self._cached_ids: set[str] = set()
        self._cleanup_at = -math.inf
        self._may_have_caches = True
        """False once a later cleanup has also deleted the caches that were still in use."""

    async def run(self) -> None:
        self._tasks = asyncio.TaskGroup()
        self._polls = {}
        async with self._tasks:
            await super().run()

    async def run_once(self) -> None:
        """On every member, also delete the caches of deleted sources; one in use is deleted later."""
        await super().run_once()
        ids = {it.id for it in SOURCES.of(self._replica.state).values()}
        now = self._clock.monotonic()
        if ids != self._cached_ids or now >= self._cleanup_at:
            self._may_have_caches = bool(ids or self._cached_ids)
            self._cached_ids = ids
            self._cleanup_at = now + _CLEANUP_SECONDS
            await self._sync.keep_only(ids)

    def is_idle(self) -> bool:
        return not (self._may_have_caches or self._polls or SOURCES.of(self._replica.state))

    async def step(self, _status: ReplicaStatus) -> None:
        sources = SOURCES.of(self._replica.state)
        for name, poll in list(self._polls.items()):
            if name not in sources or _settings(sources[name]) != _settings(poll.source):
                self._polls.pop(name).task.cancel()
        for source in sorted(sources.values(), key=self._due_at)[:_STARTS_PER_STEP]:
            if self._due_at(source) <= self._clock.monotonic():
                task = self._tasks.create_task(self._poll(source), name=source.actor)
                self._polls[source.name] = _Poll(source, task)

    def stand_by(self) -> None:
        for poll in self._polls.values():
            poll.task.cancel()
        self._polls.clear()

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not sync a source: %s", error, extra={"action": "source"})

    def _due_at(self, source: Source) -> float:
        poll = self._polls.get(source.name)
        if poll is None:
            return -math.inf
        return poll.task.result() if poll.task.done() else math.inf

    async def _poll(self, source: Source) -> float:
        seconds = source.spec.every_seconds
        try:
            await self._poll_or_report(source)
        except (VersionChanged, NotFound):
            seconds = 1  # another change came first
        except CronCordError as error:
            self.log_failure(error)
            seconds = min(seconds, _RETRY_SECONDS)
        return self._clock.monotonic() + seconds

    async def _poll_or_report(self, source: Source) -> None:
        try:
            await self._sync.poll(source.name)
        except CronCordError:
            raise
        except Exception as bug:  # noqa: BLE001 - a restart would delay the other sources
            report_failure(f"syncing source {source.name}", bug)
            error = GitError("the sync failed with an internal error", "See the node's daemon log.")
            await self._sync.results.record_failure(source, error)


def _settings(source: Source) -> object:
    return source.id, source.spec, source.credential, source.updated_at

"""The loop of periodic background work that only the leader does."""

from abc import ABC, abstractmethod
from typing import ClassVar

from croncord.clock import Clock
from croncord.clock.changes import next_change
from croncord.errors import CronCordError
from croncord.state.port import ReplicaStatus, ReplicatedState


class LeaderTask(ABC):
    """Runs on every member and calls `step` while that member is the leader.

    Leadership can end during a step, so its commands must carry the term or be safe to repeat.
    """

    interval_seconds: ClassVar[float]
    """The pause between steps, also after a failure."""
    needs_quorum: ClassVar[bool] = False
    """Set this if a step contacts other systems, which a deposed leader must not do."""

    def __init__(self, replica: ReplicatedState, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock

    async def run(self) -> None:
        """Repeat until cancelled. The supervisor handles errors other than CronCordError."""
        while True:
            try:
                await self.run_once()
            except CronCordError as error:
                self.log_failure(error)
            await self._clock.sleep(self.interval_seconds)
            if self.is_idle():
                await next_change(self._replica)

    def is_idle(self) -> bool:
        """Whether there is nothing to do, in any role, until the replicated state changes."""
        return False

    async def run_once(self) -> None:
        status = self._replica.status()
        if status.role == "leader" and (not self.needs_quorum or status.has_quorum):
            await self.step(status)
        else:
            self.stand_by()

    @abstractmethod
    async def step(self, status: ReplicaStatus) -> None: ...

    @abstractmethod
    def log_failure(self, error: CronCordError) -> None:
        """Log a failed step. The daemon's log handler limits repeated warnings."""

    def stand_by(self) -> None:  # noqa: B027 - optional
        """Take the place of `step` on the other members."""

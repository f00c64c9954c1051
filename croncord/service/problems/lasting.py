"""Opens a problem for a check that keeps failing, and ends it when the check keeps passing.

The times are counted in the leader's memory. A new leader starts them again, which can delay a
problem or its end, but causes neither.

The leader runs the checks every five seconds, and compares the members once a minute.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.health import HealthCheck
from croncord.domain.notifications.model import ClusterProblem, Notification
from croncord.operations.check_table import LASTING_BY_KIND, Lasting
from croncord.service import Services
from croncord.service.cluster.consistency import ConsistencyService
from croncord.service.cluster.job_checks import jobs_without_node
from croncord.service.problems.faults import Faults
from croncord.service.problems.kinds import end_summary
from croncord.state.notifications.cluster_problems import (
    BEFORE_UPGRADE,
    CHECKED_SINCE,
    CLUSTER_ALERTS,
    is_from_before_upgrade,
)
from croncord.state.state import ClusterState

COMPARE_SECONDS: Final = 60.0
"""How often the members' states are compared, which takes a request to each."""
GAP_SECONDS: Final = 15.0
"""At most this much of the time between two looks counts as observed."""
DETAIL_AGE: Final = timedelta(minutes=10)
"""A detail such as "96 % full" is not stored again sooner. That sends no message."""
FIRST_LOOK_WITHIN: Final = timedelta(minutes=2)
"""What the leader finds this soon after an upgrade was there before it."""

Change = tuple[ClusterProblem, bool]
"""A problem, and whether it has ended."""


def is_lasting(key: str) -> bool:
    return key.partition("/")[0] in LASTING_BY_KIND


def _rule_of(key: str) -> Lasting:
    return LASTING_BY_KIND[key.partition("/")[0]]


class LastingChecks:
    """Belongs to one term of a leader."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._clock = services.clock
        self._looked_at = self._clock.now(), self._clock.monotonic()
        self._failing_for: dict[str, timedelta] = {}
        self._passing_for: dict[str, timedelta] = {}
        self._consistency: tuple[float, Sequence[HealthCheck]] | None = None
        self._without_node: tuple[object, dict[str, str]] = None, {}

    async def changes(self) -> list[Change]:
        """Run the checks, and return what differs from the stored problems."""
        consistency = await self._compare_members()
        without_node = await self._scan_jobs()
        state = self._services.replica.state
        now = self._clock.now()
        without_node = {key: it for key, it in without_node.items() if key in state.jobs}
        faults = Faults(state, self._services.cluster.facts(), consistency, without_node)
        elapsed, observed = self._time_since_last_look()
        return [
            *((it, False) for it in self._open(state, faults, now, elapsed, observed)),
            *((it, True) for it in self._ended(state, faults, now, elapsed)),
        ]

    def _time_since_last_look(self) -> tuple[timedelta, timedelta]:
        then, monotonic_then = self._looked_at
        now = self._clock.now()
        monotonic = self._clock.monotonic()
        self._looked_at = now, monotonic
        observed = timedelta(seconds=min(monotonic - monotonic_then, GAP_SECONDS))
        return max(now - then, observed), observed

    def _open(
        self,
        state: ClusterState,
        faults: Faults,
        now: datetime,
        elapsed: timedelta,
        observed: timedelta,
    ) -> list[ClusterProblem]:
        before, self._failing_for, due = self._failing_for, {}, []
        for key, problem in faults.found.items():
            if alert := CLUSTER_ALERTS.of(state).get(key):
                current = _as_old(problem) if is_from_before_upgrade(alert) else problem
                if _is_outdated(alert, current, now):
                    due.append(current)
                continue
            if _predates_upgrade(state, problem, now):
                due.append(_as_old(problem))
                continue
            rule = _rule_of(key)
            passed = elapsed if rule.counts_gaps else observed
            self._failing_for[key] = before[key] + passed if key in before else timedelta()
            if self._failing_for[key] >= rule.after:
                due.append(problem)
        return due

    def _ended(
        self, state: ClusterState, faults: Faults, now: datetime, elapsed: timedelta
    ) -> list[ClusterProblem]:
        before, self._passing_for, due = self._passing_for, {}, []
        for key, alert in CLUSTER_ALERTS.of(state).items():
            problem = alert.cluster_problem
            if problem is None or not is_lasting(key) or faults.may_remain(problem):
                continue
            self._passing_for[key] = before[key] + elapsed if key in before else timedelta()
            if self._passing_for[key] >= _rule_of(key).calm:
                due.append(replace(problem, summary=end_summary(key, now)))
        return due

    async def _compare_members(self) -> Sequence[HealthCheck]:
        now = self._clock.monotonic()
        if self._consistency is None or now - self._consistency[0] >= COMPARE_SECONDS:
            self._consistency = now, await self._services.get(ConsistencyService).checks()
        return self._consistency[1]

    async def _scan_jobs(self) -> dict[str, str]:
        """Return the result of `jobs_without_node`, which reads every job, only after a change."""
        state = self._services.replica.state
        tables = state.nodes, state.secrets, state.delegations
        stamp = state.definitions_stamp, [it.digest for it in tables]
        if stamp != self._without_node[0]:
            self._without_node = stamp, await jobs_without_node(state)
        return self._without_node[1]


def _predates_upgrade(state: ClusterState, problem: ClusterProblem, now: datetime) -> bool:
    """Whether it is about an old job, of which a cluster can have many whose node is long gone."""
    since = CHECKED_SINCE.of(state).get("")
    rule = _rule_of(problem.key)
    if since is None or rule.scope != "job":
        return False
    if problem.job_id and state.jobs[problem.job_id].updated_at > since:
        return False
    # A job moves up from the problem that the jobs beyond the limit share.
    shared = CLUSTER_ALERTS.of(state).get(rule.kind)
    return abs(now - since) <= FIRST_LOOK_WITHIN or bool(shared and is_from_before_upgrade(shared))


def _as_old(problem: ClusterProblem) -> ClusterProblem:
    return replace(problem, stage=BEFORE_UPGRADE)


def _is_outdated(alert: Notification, problem: ClusterProblem, now: datetime) -> bool:
    stored = alert.cluster_problem
    if stored is None or stored != replace(problem, detail=stored.detail):
        return True
    return stored.detail != problem.detail and abs(now - alert.at) >= DETAIL_AGE

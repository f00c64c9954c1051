"""Cluster metrics for `/metrics`, as seen by this node. Never waits for other nodes."""

from collections import Counter
from collections.abc import Iterator

from croncord import __version__
from croncord.clock.pacing import checkpoint
from croncord.domain.health import Health
from croncord.domain.notifications.delay_alert import LATE_START_SECONDS, WINDOW_MINUTES
from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.metrics import Family, gauge, gauges
from croncord.operations.nodes import NodeView
from croncord.protocol.ports import RunHistory
from croncord.service.adoption_status import adoption_metrics
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, visible_job_ids
from croncord.service.cluster.feature_level import level_view
from croncord.service.cluster.service import ClusterService
from croncord.service.lookup import open_runs_of
from croncord.service.metrics.jobs import JobMetrics
from croncord.service.metrics.problems import problems_by_subject
from croncord.service.metrics.runs import RunTally
from croncord.service.problems.summary import problem_metrics
from croncord.service.source_status import source_metrics, source_statuses
from croncord.service.state_client import StateClient


class MetricsService:
    """Collects metrics from the replicated state, the Raft status and node reports."""

    def __init__(
        self, state_client: StateClient, cluster: ClusterService, run_history: RunHistory, name: str
    ) -> None:
        self._state_client = state_client
        self._cluster = cluster
        self._name = name
        self._tally = RunTally(state_client.replica)
        self._jobs = JobMetrics(run_history, state_client.cache)

    async def families(self, caller: Caller) -> list[Family]:
        """Return all metrics, restricted to the jobs that the caller can see.

        Run results are counted across all jobs, so limited callers do not get them.
        """
        found = [*self._raft(), *self._work(caller)]
        if sees_all(caller):
            found += self._tally.families()
        await checkpoint()
        found += _node_metrics(self._cluster.node_views())
        await checkpoint()
        await self._state_client.problem_index.refresh()
        problems = self._state_client.problem_index.visible(caller)
        found += [problem_metrics(problems), *_health(self._cluster.health(caller))]
        found += await problems_by_subject(self._state_client.state, problems)
        found += source_metrics(await source_statuses(self._state_client.state, caller))
        found.append(adoption_metrics(self._state_client.state, caller))
        return found + [it async for it in self._jobs.families(self._state_client.state, caller)]

    def _raft(self) -> Iterator[Family]:
        status = self._state_client.replica.status()
        freshness = self._cluster.freshness()
        voters = set(status.members) or {self._name}
        reached = len(voters & {*status.reachable, self._name})
        yield gauge(
            "croncord_info",
            "Version and name of this node",
            1,
            {"version": __version__, "node": self._name},
        )
        yield gauge(
            "croncord_is_leader", "1 if this node is the leader", status.leader == self._name
        )
        yield gauge(
            "croncord_has_leader",
            "1 if this node knows which node is the current leader",
            freshness.has_leader,
        )
        yield gauge(
            "croncord_stale_seconds",
            "Seconds since this node last heard from a leader",
            freshness.stale_seconds,
        )
        yield gauge("croncord_term", "Raft term", status.term)
        yield gauge(
            "croncord_commit_index",
            "Index of the latest Raft log entry that this node knows to be committed",
            status.commit_index,
        )
        yield gauge(
            "croncord_applied_index",
            "Index of the latest Raft log entry applied on this node",
            status.applied_index,
        )
        yield gauge(
            "croncord_apply_lag_entries",
            "Number of committed Raft log entries not yet applied on this node",
            max(0, status.commit_index - status.applied_index),
        )
        level = level_view(self._state_client.state)
        yield gauge("croncord_level", "Current cluster feature level", level.agreed)
        yield gauge(
            "croncord_level_newest",
            "Highest cluster feature level that this node supports",
            level.newest,
        )
        yield gauges(
            "croncord_level_waits_for",
            "1 for each node that must be upgraded before the cluster feature level can increase",
            [({"name": node.name}, 1) for node in level.nodes_below],
        )
        yield gauge("croncord_voters", "Number of voters in the cluster", len(voters))
        yield gauge(
            "croncord_voters_reachable",
            "Number of voters reachable from this node, including itself if it is a voter",
            reached,
        )
        yield gauge(
            "croncord_voters_spare",
            "Number of additional voters that can fail before the cluster loses quorum",
            reached - (len(voters) // 2 + 1),
        )

    def _work(self, caller: Caller) -> Iterator[Family]:
        state = self._state_client.state
        visible_ids = visible_job_ids(state, caller)
        open_runs = Counter(str(run.state) for run in open_runs_of(state, visible_ids))
        deliveries = state.deliveries.values()
        next_due = state.next_due()
        lag = 0.0
        if next_due is not None:
            lag = max(0.0, (self._state_client.now() - next_due).total_seconds())
        yield gauge(
            "croncord_paused", "1 if the cluster is paused and skips scheduled runs", state.paused
        )
        yield gauge(
            "croncord_jobs",
            "Number of jobs",
            len(state.jobs if visible_ids is None else visible_ids),
        )
        yield gauges(
            "croncord_open_runs",
            "Number of active (queued or running) runs, by state",
            [({"state": str(each)}, open_runs[each]) for each in sorted(OPEN_STATES)],
        )
        yield gauge(
            "croncord_notifications_pending",
            "Number of notifications waiting for delivery",
            sum(visible_ids is None or it.notice.job_id in visible_ids for it in deliveries),
        )
        yield gauge(
            "croncord_scheduling_lag_seconds",
            "Scheduling lag: how long the oldest overdue scheduled run has been waiting for the leader to process it, in seconds",
            lag,
        )
        yield gauge(
            "croncord_delayed_ratio",
            f"Share of the last {WINDOW_MINUTES} minutes in which the cluster's own delay skipped a scheduled run or started one more than {LATE_START_SECONDS} seconds late",
            len(self._state_client.state.cluster_delays.recent(self._state_client.now()))
            / WINDOW_MINUTES,
        )


def _health(health: Health) -> Iterator[Family]:
    found = Counter({it.check: 0 for it in health.checks})
    found.update(it.check for it in health.problems)
    yield gauge(
        "croncord_healthy",
        "1 if all cluster health checks pass and no problem is open, not even an acknowledged one",
        health.verdict == "ok",
    )
    yield gauges(
        "croncord_checks_failed",
        "Number of problems found, by health check; run `croncord doctor` for details",
        [({"check": check}, count) for check, count in found.items()],
    )


_UP = ("up", "draining")


def _node_metrics(nodes: list[NodeView]) -> Iterator[Family]:
    listed = (node for node in nodes if node.state in _UP or not node.ephemeral_seconds)
    names = [(node, {"name": node.name}) for node in listed]
    yield gauges(
        "croncord_node_up",
        "1 if the node is up or draining; an ephemeral worker is listed only while it is",
        [(name, node.state in _UP) for node, name in names],
    )
    yield gauges(
        "croncord_node_draining",
        "1 if the node is draining and accepts no new runs",
        [(name, node.state == "draining") for node, name in names],
    )
    yield gauges(
        "croncord_node_clock_offset_seconds",
        "Offset of the node's clock from the leader's clock; positive if the node is ahead",
        [
            (name, None if node.clock_offset_ms is None else node.clock_offset_ms / 1000)
            for node, name in names
        ],
    )
    yield gauges(
        "croncord_node_disk_free_bytes",
        "Free space on the disk that holds the node's data directory",
        [
            (name, None if node.disk is None else node.disk.total_bytes - node.disk.used_bytes)
            for node, name in names
        ],
    )
    yield gauges(
        "croncord_node_disk_size_bytes",
        "Total size of the disk that holds the node's data directory",
        [(name, None if node.disk is None else node.disk.total_bytes) for node, name in names],
    )
    yield gauges(
        "croncord_node_running_runs",
        "Number of runs currently running on the node",
        [(name, node.running_runs) for node, name in names],
    )

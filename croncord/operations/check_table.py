"""Every check of `croncord doctor`, and whether it becomes an open problem.

A new check needs a row here and in docs/reference/doctor.md. One that can fail must become a
problem, unless only the client sees it or nothing can be stored.
"""

from collections.abc import Mapping
from datetime import timedelta
from enum import Enum
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from croncord.domain.health import DROPPING_LOGS, HealthCheck

CALM: Final = timedelta(minutes=5)
"""How long a measurement has to pass before its problem ends. It also outlasts a node's start."""
AWAITED: Final = "awaited nodes"
"""The check for the nodes that have not returned since a restore or `cluster recover`."""
_MINUTE: Final = timedelta(minutes=1)


class Exempt(Enum):
    """Why the leader stores no problem for a check."""

    LISTED = "it shows a kind of problem that has its own rule"
    CLIENT = "only the client can see it"
    NO_QUORUM = "nothing can be stored without a quorum"
    ADVICE = "it is advice on the configuration or on a past event, and all work is done"
    OTHER_PROBLEM = "if it stops any work, a failure or another kind of problem reports that"


class Lasting(NamedTuple):
    """A check that becomes a problem when it keeps failing. The texts are those of `Problem`."""

    kind: str
    after: timedelta
    label: str
    name: str
    summary: str
    ended: str
    scope: Literal["node", "cluster", "job"] = "node"
    """What has one problem. `name` and `advice` have a `{}` for a node's or a job's name."""
    advice: str = "croncord doctor"
    warning: str | None = None
    """Warnings that contain this text count as failures."""
    explained_by: tuple[str, ...] = ()
    """It opens no problem while one of these checks fails, on the same node if it has one."""
    calm: timedelta = CALM
    counts_gaps: bool = False
    """Whether a suspend or a step of the clock counts toward `after`. Those can cause the others."""
    is_private: bool = False
    """Whether the check's message can name jobs or paths, so that the problem omits it."""
    is_about_jobs: bool = False
    """Whether only those who can see the jobs see the problem."""

    def fails(self, result: HealthCheck) -> bool:
        if result.verdict == "warning" and self.warning is not None:
            return self.warning in result.message
        return result.verdict == "bad"


LASTING: Final[Mapping[str, Lasting]] = MappingProxyType(
    {
        "pause": Lasting(
            kind="cluster_pause",
            after=timedelta(hours=1),
            label="Cluster paused",
            name="the cluster",
            summary="is paused without an end time",
            ended="was resumed, or its pause got an end time",
            scope="cluster",
            advice="croncord cluster resume",
            warning="",
            calm=timedelta(),
            counts_gaps=True,
        ),
        "consistency": Lasting(
            kind="consistency",
            after=5 * _MINUTE,
            label="Consistency",
            name="the cluster",
            summary="has nodes that disagree about its state",
            ended="no longer has nodes that disagree about its state",
            scope="cluster",
        ),
        "disks": Lasting(
            kind="disk",
            after=5 * _MINUTE,
            label="Disk",
            name="the disk of {}",
            summary="is full or cannot be written",
            ended="is no longer reported as full or unwritable",
            warning=DROPPING_LOGS,
            counts_gaps=True,
        ),
        # Any other node that is down has the kind `nodes`.
        "nodes": Lasting(
            kind="drained_node",
            after=timedelta(days=1),
            label="Drained node",
            name="the drained node {}",
            summary="has been down for more than a day",
            ended="came back or left the cluster",
            advice="croncord node list",
            calm=timedelta(),
            counts_gaps=True,
        ),
        AWAITED: Lasting(
            kind="awaited_nodes",
            after=timedelta(),
            label="Not returned",
            name="{}",
            summary="not returned",
            ended="returned or got removed",
            scope="cluster",
            advice="croncord node list",
            calm=timedelta(),
        ),
        "clocks": Lasting(
            kind="clock_skew",
            after=5 * _MINUTE,
            label="Clock",
            name="the clock of {}",
            summary="is so far off that the node gets no runs",
            ended="no longer keeps runs from the node",
        ),
        "copies of the state": Lasting(
            kind="lag",
            after=10 * _MINUTE,
            label="Replication lag",
            name="node {}",
            summary="lags behind the replicated state",
            ended="no longer lags behind the replicated state",
            explained_by=("disks",),
        ),
        "mounts": Lasting(
            kind="mounts",
            after=15 * _MINUTE,
            label="Mounts",
            name="node {}",
            summary="starts no runs, because it waits for its host's mounts",
            ended="no longer waits for its host's mounts",
            warning="",
            is_private=True,
        ),
        "tasks": Lasting(
            kind="task",
            after=15 * _MINUTE,
            label="Background task",
            name="a background task of {}",
            summary="keeps failing",
            ended="no longer fails",
            warning="",
            explained_by=("disks",),
        ),
        "ticks": Lasting(
            kind="scheduler",
            after=5 * _MINUTE,
            label="Scheduler",
            name="the leader",
            summary="is late in creating scheduled runs",
            ended="creates scheduled runs on time again",
            scope="cluster",
            explained_by=("delay",),
            is_about_jobs=True,
        ),
        "runs": Lasting(
            kind="overdue_runs",
            after=10 * _MINUTE,
            label="Overdue runs",
            name="the cluster",
            summary="has overdue runs that no node starts",
            ended="no longer has overdue runs",
            scope="cluster",
            is_private=True,
            is_about_jobs=True,
        ),
        "logs": Lasting(
            kind="logs",
            after=10 * _MINUTE,
            label="Missing logs",
            name="the cluster",
            summary="is missing the logs of runs",
            ended="has found the missing logs, or has lost no more for a day",
            scope="cluster",
            explained_by=("nodes", "disks"),
        ),
        "job targets": Lasting(
            kind="no_node",
            after=15 * _MINUTE,
            label="No node",
            name="{}",
            summary="cannot run on any node",
            ended="has a node again, or was paused or deleted",
            scope="job",
            advice="croncord job why {}",
            is_about_jobs=True,
            calm=timedelta(),
            counts_gaps=True,
        ),
    }
)

CHECKS: Final[Mapping[str, Lasting | Exempt]] = MappingProxyType(
    {
        **LASTING,
        "delay": Exempt.LISTED,
        "jobs": Exempt.LISTED,
        "automatic pauses": Exempt.LISTED,
        "deadlines": Exempt.LISTED,
        "late jobs": Exempt.LISTED,
        "long runs": Exempt.LISTED,
        "channels": Exempt.LISTED,
        "sources": Exempt.LISTED,
        "calendars": Exempt.LISTED,
        "adoptions": Exempt.LISTED,
        "backups": Exempt.LISTED,
        "empty cluster": Exempt.LISTED,
        "stored secrets": Exempt.LISTED,
        "TLS": Exempt.LISTED,
        "certificates": Exempt.LISTED,
        "CA": Exempt.LISTED,
        "API tokens": Exempt.LISTED,
        "Opsgenie": Exempt.LISTED,
        "port": Exempt.CLIENT,
        "answer": Exempt.CLIENT,
        "own node": Exempt.CLIENT,
        "service": Exempt.CLIENT,
        "quorum": Exempt.NO_QUORUM,
        "backup age": Exempt.OTHER_PROBLEM,
        "container runtime": Exempt.OTHER_PROBLEM,
        "container volumes": Exempt.OTHER_PROBLEM,
        "job users": Exempt.OTHER_PROBLEM,
        "rollouts": Exempt.OTHER_PROBLEM,
        "secret commands": Exempt.OTHER_PROBLEM,
        "vault": Exempt.OTHER_PROBLEM,
        "vault leases": Exempt.OTHER_PROBLEM,
        "worker keys": Exempt.OTHER_PROBLEM,
        "adopted code": Exempt.ADVICE,
        "alerts": Exempt.ADVICE,
        "autonomy": Exempt.ADVICE,
        "container scripts": Exempt.ADVICE,
        "duplicate-node": Exempt.ADVICE,
        "grants": Exempt.ADVICE,
        "limits": Exempt.ADVICE,
        "open files": Exempt.ADVICE,
        "scripts": Exempt.ADVICE,
        "spare": Exempt.ADVICE,
        "systemd unit": Exempt.ADVICE,
        "unrecorded runs": Exempt.ADVICE,
        "versions": Exempt.ADVICE,
        "worker labels": Exempt.ADVICE,
    }
)
LASTING_BY_KIND: Final[Mapping[str, Lasting]] = MappingProxyType(
    {it.kind: it for it in LASTING.values()}
)

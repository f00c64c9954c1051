# Replicated state: CONTRIBUTING.md says how to change it.
"""The cluster's default retention, and the limits that result for a job."""

from typing import Final

from msgspec.structs import asdict

from croncord.domain.model import Retention
from croncord.domain.retention import RetentionLimits
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, FeatureTable, Outcome

DEFAULT_RETENTION = FeatureTable("default_retention", Retention)
_KEY: Final = "cluster"
_UNSET: Final = Retention()


def default_retention(state: ClusterState) -> Retention:
    return DEFAULT_RETENTION.of(state).get(_KEY, _UNSET)


def retention_limits(state: ClusterState, job_id: str = "") -> RetentionLimits:
    """Return a job's limits: its own, else the cluster's, else the built-in ones.

    A deleted job keeps them while it can be restored. Without a job, return the cluster's limits,
    with no exemptions.
    """
    job = state.job_or_deleted(job_id)
    exempts = job is not None
    built_in = RetentionLimits(has_age_exemptions=exempts, exempts_open_failures=exempts)
    return built_in.of(default_retention(state)).of(job.spec.retention if job else None)


class SetDefaultRetention(Command[None], frozen=True, kw_only=True, tag="SetDefaultRetention"):
    """Replace the limits for the jobs that do not set their own."""

    retention: Retention

    def apply(self, state: ClusterState) -> Outcome[None]:
        if self.retention == _UNSET:
            DEFAULT_RETENTION.of(state).pop(_KEY, None)
        else:
            DEFAULT_RETENTION.of(state)[_KEY] = self.retention
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        limits = asdict(self.retention).items()
        detail = ", ".join(f"{name} {value}" for name, value in limits if value is not None)
        return AuditText("cluster.retention", "cluster", detail or "built-in limits")

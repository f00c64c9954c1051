"""Cluster-wide settings: the default retention, and concurrency limits by label."""

from croncord.errors import FieldError, Invalid
from croncord.operations import ReadInput
from croncord.operations.cluster import (
    GET_LABEL_LIMITS,
    GET_RETENTION,
    SET_LABEL_LIMITS,
    SET_RETENTION,
    DefaultRetention,
    DefaultRetentionChange,
    LabelLimits,
    LabelLimitsChange,
    RetentionValues,
)
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.cluster.retention import (
    SetDefaultRetention,
    default_retention,
    retention_limits,
)
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.state import ClusterState

LABELS_MAX = 100
LABEL_LIMIT_MAX = 1_000_000


class ClusterSettingsService:
    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client

    @implements(GET_RETENTION)
    async def retention(self, caller: Caller, given: ReadInput) -> DefaultRetention:
        caller.require("viewer")
        return _retention_view(await self._state_client.read(stale=bool(given.stale)))

    @implements(SET_RETENTION)
    async def set_retention(
        self, caller: Caller, given: DefaultRetentionChange
    ) -> DefaultRetention:
        caller.require("admin")
        await self._state_client.propose(
            lambda at: SetDefaultRetention(at=at, by=caller.name, retention=given.body)
        )
        return _retention_view(self._state_client.state)

    @implements(GET_LABEL_LIMITS)
    async def label_limits(self, caller: Caller, given: ReadInput) -> LabelLimits:
        """Return the concurrency limits by label, each shared by all nodes with that label."""
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(given.stale))
        return LabelLimits(limits=state.label_limits.copy_entries())

    @implements(SET_LABEL_LIMITS)
    async def set_label_limits(self, caller: Caller, given: LabelLimitsChange) -> LabelLimits:
        """Replace the concurrency limits by label. Raises Invalid."""
        caller.require("admin")
        limits = {
            "=".join(map(str.strip, k.split("=", 1))): limit
            for k, limit in given.body.limits.items()
        }
        errors = [
            FieldError(
                f"limits.{label[:64]}",
                "the label must have the form `key=value`, and the limit must be an integer from 0 to "
                f"{LABEL_LIMIT_MAX}",
            )
            for label, limit in limits.items()
            if not all(label.partition("=")) or not 0 <= limit <= LABEL_LIMIT_MAX
        ]
        if len(limits) > LABELS_MAX:
            errors = [FieldError("limits", f"must have at most {LABELS_MAX} entries")]
        if errors:
            raise Invalid(errors)
        value = await self._state_client.propose(
            lambda at: SetLabelLimits(at=at, by=caller.name, limits=limits)
        )
        return LabelLimits(limits=value)


def _retention_view(state: ClusterState) -> DefaultRetention:
    return DefaultRetention(
        configured=RetentionValues.of(default_retention(state)),
        effective=RetentionValues(**retention_limits(state).by_field()),
    )

# Replicated state: CONTRIBUTING.md says how to change it.
"""The notification tables of the replicated state."""

from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import AlertState, Channel, NotifySettings
from croncord.domain.runs.external import ExternalRuns
from croncord.state.tables.delivery_table import DeliveryTable
from croncord.state.tables.table import Table

NOTIFY_KEY = "cluster"


class NotifyTables:
    """Mixed into `croncord.state.state.ClusterState`."""

    def __init__(self) -> None:
        self.channels = Table(Channel)
        self.notify_settings = Table(NotifySettings)
        """At most one entry, named `cluster`; see `notify_rule`."""
        self.watches = Table(AlertState)
        """Alert state of the jobs that have an open alert or must succeed within an interval."""
        self.external_runs = Table(ExternalRuns)
        """Heartbeat monitoring, by the ID of the ping URL."""
        self.delays = Table(Delays)
        """At most one entry, named `cluster`; see `cluster_delays`."""
        self.deliveries = DeliveryTable()
        """Queued deliveries, oldest first."""
        self.delivered = DeliveryTable()
        """The most recent completed or dropped deliveries."""

    @property
    def cluster_delays(self) -> Delays:
        return self.delays.get(NOTIFY_KEY) or Delays()

    @property
    def notify_rule(self) -> NotifySettings:
        """The cluster's notification settings."""
        return self.notify_settings.get(NOTIFY_KEY) or NotifySettings()

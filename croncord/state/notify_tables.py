# Replicated state: CONTRIBUTING.md says how to change it.
"""The agreed tables about notifications: a part of the cluster's state."""

from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import Channel, Delivery, NotifySettings, Watch
from croncord.domain.runs.external import ExternalRuns
from croncord.state.table import Table

NOTIFY_KEY = "cluster"


class NotifyTables:
    """Mixed into `croncord.state.state.ClusterState`."""

    def __init__(self) -> None:
        self.channels: Table[Channel] = Table()
        self.notify_settings: Table[NotifySettings] = Table()
        """At most one entry, named `cluster`; see `notify_rule`."""
        self.watches: Table[Watch] = Table()
        """Of the jobs that are in trouble, or must succeed within some time."""
        self.external_runs: Table[ExternalRuns] = Table()
        """Heartbeat monitoring, by the ID of the ping URL. Since feature level 4."""
        self.delays: Table[Delays] = Table()
        """At most one entry, named `cluster`; see `cluster_delays`. Since feature level 4."""
        self.deliveries: Table[Delivery] = Table()
        """Notices that no channel has taken yet, oldest first."""
        self.delivered: Table[Delivery] = Table()
        """The last ones that were taken, or dropped."""

    @property
    def cluster_delays(self) -> Delays:
        """The cluster's own recent delays."""
        return self.delays.get(NOTIFY_KEY) or Delays()

    @property
    def notify_rule(self) -> NotifySettings:
        """The cluster's own settings for notifications."""
        return self.notify_settings.get(NOTIFY_KEY) or NotifySettings()

"""Notification delivery, alert checks and the cluster heartbeat for external monitoring."""

from croncord.protocol.cli_noun import Noun

NOUNS = {
    "notification": Noun(
        "croncord.features.notifications.cli", "manage alerts and notification channels"
    )
}
VERBS = {"doctor": "croncord.features.notifications.doctor"}

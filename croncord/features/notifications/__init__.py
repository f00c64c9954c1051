"""Notification delivery, alert checks and the dead man's switch for external monitoring."""

from croncord.protocol.cli_noun import Extension, Noun

NOUNS = {
    "notification": Noun(
        "croncord.features.notifications.cli", "manage alerts and notification channels"
    )
}
VERBS = {"doctor": Extension("croncord.features.notifications.doctor")}

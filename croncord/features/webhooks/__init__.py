"""Webhooks that trigger jobs, including GitHub and GitLab events."""

from croncord.protocol.cli_noun import Noun

NOUNS = {
    "webhook": Noun(
        "croncord.features.webhooks.cli",
        "manage webhooks that start jobs, and ping URLs for heartbeat jobs",
    )
}

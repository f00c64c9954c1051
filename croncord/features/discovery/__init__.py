"""Finding the cron jobs and timers of all nodes, and moving them to CronCord and back."""

from croncord.protocol.cli_noun import Extension, Noun

NOUNS = {
    "discover": Noun(
        "croncord.features.discovery.cli",
        "find the cron jobs and timers of all nodes, and adopt them",
    )
}
VERBS = {"doctor": Extension("croncord.features.discovery.changes.doctor")}

"""Workflows (DAGs) and their runs in the API, the web UI and the CLI."""

from croncord.protocol.cli_noun import Extension, Noun

NOUNS = {
    "workflow": Noun(
        "croncord.features.workflows.cli_listing", "list workflows (DAGs) and their steps"
    )
}
VERBS = {"run": Extension("croncord.features.workflows.cli", ("workflow", "continue", "rerun"))}

"""Workflows (DAGs) and their runs in the API, the web UI and the CLI."""

from croncord.protocol.cli_noun import Noun

NOUNS = {
    "workflow": Noun(
        "croncord.features.workflows.cli_listing", "list workflows (DAGs) and their steps"
    )
}
VERBS = {"run": "croncord.features.workflows.cli"}

"""Workflows (DAGs) and their runs in the API, the web UI and the CLI."""

from croncord.cli.noun import Noun

NOUNS = {
    "workflow": Noun(
        "croncord.features.workflows.cli_listing", "list workflows (DAGs) and their steps"
    )
}
VERBS = {"run": "croncord.features.workflows.cli"}

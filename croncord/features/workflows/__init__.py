"""Workflow (DAG) runs in the API, the web UI and the CLI."""

VERBS = {"run": "croncord.features.workflows.cli"}

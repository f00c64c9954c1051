"""Runs that wait for other jobs or for files: releasing them, and reading older results."""

VERBS = {"run": "croncord.features.waiting.cli"}

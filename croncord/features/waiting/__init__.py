"""Runs that wait for other jobs or for files: releasing them, and reading older results."""

from croncord.protocol.cli_noun import Extension

VERBS = {"run": Extension("croncord.features.waiting.cli", ("release",))}

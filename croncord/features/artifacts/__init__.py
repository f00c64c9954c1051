"""Listing and download of artifacts."""

from croncord.protocol.cli_noun import Extension

VERBS = {"run": Extension("croncord.features.artifacts.cli", ("artifacts",))}

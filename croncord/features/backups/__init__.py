"""Cluster backups."""

from croncord.protocol.cli_noun import Extension

VERBS = {"cluster": Extension("croncord.features.backups.cli", ("backup",))}

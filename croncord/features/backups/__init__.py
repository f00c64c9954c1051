"""Cluster backups."""

VERBS = {"cluster": "croncord.features.backups.cli"}

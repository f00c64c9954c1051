"""Backfills: runs for scheduled times in the past."""

VERBS = {"job": "croncord.features.backfills.cli"}

"""Backfills: runs for scheduled times in the past."""

from croncord.protocol.cli_noun import Extension

VERBS = {"job": Extension("croncord.features.backfills.cli", ("backfill",))}

"""Backfills: runs for scheduled times in the past."""

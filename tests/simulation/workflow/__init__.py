"""Workflows with locks, backfills, reruns and pauses."""

"""Deleting jobs, and restoring or purging deleted ones."""

VERBS = {"job": "croncord.features.deleted_jobs.cli"}

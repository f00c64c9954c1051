"""Rollouts, joins, waits, backfills and business dates."""
